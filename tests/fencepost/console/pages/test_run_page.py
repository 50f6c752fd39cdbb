"""The run page: timeline, evidence, unknown outcomes, output and access by role."""

import re
from collections.abc import Iterable
from html import unescape

import pytest
from msgspec.structs import replace

from fencepost.client.results import decode
from fencepost.console.dialogs.actions import ACTIONS
from fencepost.console.panels.timeline import timeline, typical_duration
from fencepost.models.runs import RunForm, RunMoved, ShowForm
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from tests.support import incident
from tests.support.console import console
from tests.support.management import VIEWER, decoded
from tests.support.responses import build

WROTE = b"".join(b"copied part %d\n" % n for n in range(300))


@pytest.fixture(scope="module")
def scenario() -> incident.IncidentDriver:
    return incident.build_incident()


async def steps(scenario: incident.IncidentDriver, run: str) -> list[tuple[str, bool]]:
    owner, _ = incident.voters(scenario.db)
    entries = timeline(decode(decoded(await owner.ask("GET", f"/v1/runs/{scenario.runs[run]}")), ShowForm))
    return [(" ".join(filter(None, (each.title, each.detail))), each.known) for each in entries]


async def test_a_run_is_shown_attempt_by_attempt(scenario: incident.IncidentDriver) -> None:
    found = await steps(scenario, "failed")
    assert [words for words, _ in found] == [
        "Due",
        "Attempt 1, worker1",
        "Started as 17687",
        "Failed exit 3",
        "Attempt 2, worker2 after a delay of 2 s",
        "Started as 17687",
        "Failed exit 3",
        "Attempt 3, worker2 after a delay of 4 s",
        "Started as 17687",
        "Failed exit 75",
    ]
    assert all(known for _, known in found)


@pytest.mark.parametrize(
    ("run", "last"),
    [
        ("unknown", "Unconfirmed whether it is still running, and its result"),
        ("stuck", "Unconfirmed whether it is still running, and its result"),
        ("waiting", "Waiting"),
    ],
)
async def test_unconfirmed_steps_are_set_apart_from_recorded_ones(
    scenario: incident.IncidentDriver, run: str, last: str
) -> None:
    found = await steps(scenario, run)
    assert found[-1] == (last, False)
    assert all(known for _, known in found[:-1])


async def test_an_unconfirmed_cancel_is_never_shown_as_stopped(scenario: incident.IncidentDriver) -> None:
    assert [words for words, _ in await steps(scenario, "stuck")][-3:-1] == [
        "Stop requested by alice",
        "Stop not confirmed its worker did not confirm the stop in time",
    ]


def test_a_cannot_tell_reason_is_quoted_without_its_code() -> None:
    lost = {"at": "2026-12-17T03:00:00Z", "op": "lose", "attempt": 1, "from": "Accepted", "to": "Unknown"}
    lost |= {"why": "cannot_tell", "evidence": "outcome_unknown: its keeper was killed"}
    lost |= {"fact": {"code": "lost", "reason": "cannot_tell", "message": "its keeper was killed"}}
    step, _ = timeline(build(ShowForm, {"events": [lost], "state": "Unknown"}))
    assert step.quote == "its keeper was killed"


def test_typical_duration_needs_several_runs_and_ignores_outliers() -> None:
    assert typical_duration(runs(60, 61, 62, 63)) is None
    assert typical_duration(runs(840, 850, 900, 1_020, 1_030, 3, 9_000)) == "14 to 17 min"
    assert typical_duration(runs(*[5] * 8)) == "5 s"
    assert typical_duration(runs(50, 50, 70, 130, 130)) == "50 s to 2 min"


def runs(*took_s: int) -> Iterable[RunForm]:
    ended = ((took // 3600, took // 60 % 60, took % 60) for took in took_s)
    at = "2026-12-17T00:00:00Z"
    return [
        build(RunForm, {"attempts": [{"started_at": at, "ended_at": f"2026-12-17T{h:02}:{m:02}:{s:02}Z"}]})
        for h, m, s in ended
    ]


async def test_a_failed_run_shows_its_cause_first(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        text = await site.get(f"runs/{scenario.runs['failed']}")
        lead = re.sub(r"<[^>]+>|\s+", " ", text.partition('<p class="lead">')[2].partition("</p>")[0])
        assert "after 3 attempts" in lead
        assert "exit 75" in lead
        assert "gave up" in lead
        assert "Cancel run" not in text


def test_the_cancel_message_does_not_go_stale() -> None:
    (cancel,) = [each for each in ACTIONS if each.name == "cancel"]
    description = cancel.describe(build(RunMoved, {"state": "Cancelling"}))
    assert "recorded" in description
    assert "yet" not in description, "the page behind it may say by then that it has stopped"


@pytest.mark.parametrize("act", ["rerun", "redeliver"])
async def test_a_failed_run_can_be_rerun_only_with_permission(scenario: incident.IncidentDriver, act: str) -> None:
    voters, run_id = incident.voters(scenario.db), scenario.runs["failed"]
    async with console(voters) as site:
        await site.sign_in()
        assert "act/rerun" in await site.get(f"runs/{run_id}")
        question = await site.get(f"act/{act}?run_id={run_id}")
        assert "billing/invoices of 02:00" in " ".join(re.sub("<[^>]+>", "", question).split())
        key = re.search(r'name="key" value="([^"]+)"', question)
        assert key is not None
        await site.post(f"act/{act}", run_id=run_id, key=key[1], because="the bank is back")
        assert voters[0].owner.ops[-1].operation.because == "the bank is back"
        await site.sign_in(VIEWER)
        assert "act/rerun" not in await site.get(f"runs/{run_id}")


async def test_an_attested_run_can_be_rerun() -> None:
    driver = incident.build_incident()
    run_id = driver.runs["unknown"]
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in()
        assert "act/rerun" not in await site.get(f"runs/{run_id}")
        driver.attest(run_id)
        assert "act/rerun" in await site.get(f"runs/{run_id}")


async def test_output_is_offered_only_with_permission(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in(VIEWER)
        text = await site.get(f"runs/{scenario.runs['waiting']}")
        assert "Permission denied." in text
        assert "Cancel run" not in text
        assert "gave up" not in await site.get(f"runs/{scenario.runs['failed']}")


async def test_the_last_lines_come_first_and_earlier_ones_on_demand(scenario: incident.IncidentDriver) -> None:
    voters, run_id = incident.voters(scenario.db), scenario.runs["failed"]
    voters[0].owner.written[run_id, "out"] = WROTE
    async with console(voters) as site:
        await site.sign_in()
        text = await site.get(f"runs/{run_id}/output?stream=out&attempt=3")
        assert "copied part 299" in text
        assert "copied part 259\n" not in text
        earlier = re.search(r"&before=(\d+)", text)
        assert earlier is not None
        assert "copied part 259\n" in await site.get(f"runs/{run_id}/output?stream=out&attempt=3&before={earlier[1]}")
        async with site.http.get(f"{site.url}runs/{run_id}/raw?attempt=3&stream=out") as answer:
            assert await answer.read() == WROTE
            assert answer.headers["Content-Disposition"] == f'attachment; filename="{run_id}-3-out.txt"'


@pytest.mark.parametrize("may_grow", [False, True])
@pytest.mark.parametrize("stored", [b"", b"begun\n"])
async def test_lost_output_is_not_shown_as_no_output(scenario, monkeypatch, stored, may_grow):
    async def read_lost_output(*args, **options):
        return replace(await read_output(*args, **options), loss="the disk is <full>", may_grow=may_grow)

    voters, run_id = incident.voters(scenario.db), scenario.runs["failed"]
    voters[0].owner.written[run_id, "out"] = stored
    read_output = type(voters[0].owner).read_output
    monkeypatch.setattr(type(voters[0].owner), "read_output", read_lost_output)
    async with console(voters) as site:
        await site.sign_in()
        text = await site.get(f"runs/{run_id}/output?stream=out&attempt=3")
        assert (text.count("Incomplete: the disk is &lt;full&gt;."), "No output" in text) == (1, False)
        async with site.http.get(f"{site.url}runs/{run_id}/raw?attempt=3&stream=out") as answer:
            assert await answer.read() == stored + b"\n[fencepost: the disk is <full>]\n"


async def test_live_output_keeps_its_own_attempt_label() -> None:
    driver = incident.build_incident()
    run_id = driver.runs["failed"]
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in()
        text = await site.get(f"runs/{run_id}")
        assert f"runs/{run_id}/output?stream=out&amp;attempt=3" in text
        (live,) = re.findall(r'hx-sse:connect="\.\./([^"]+)"', text)
        driver.do(Rerun(driver.operation(), run_id))
        assert driver.launch(run_id) == 4
        async with site.http.get(site.url + unescape(live)) as stream:
            event = (await stream.content.readuntil(b"\n\n")).decode()
        assert "<small>attempt 3</small>" in event
        assert "Attempt 4 is newer: show its output" in event
        assert "<small>attempt 4</small>" in await site.get(f"runs/{run_id}")


async def test_earlier_lines_join_those_below_without_a_gap(scenario: incident.IncidentDriver) -> None:
    voters, run_id = incident.voters(scenario.db), scenario.runs["failed"]
    voters[0].owner.written[run_id, "out"] = WROTE
    async with console(voters) as site:
        await site.sign_in()
        text = await site.get(f"runs/{run_id}/output?stream=out&attempt=3")
        (button,) = re.findall(r"<button.*?</button>", text)
        before = re.search(r"&before=\d+", unescape(button))
        assert before is not None
        earlier = await site.get(f"runs/{run_id}/output?stream=out&attempt=3{before[0]}")
        shown = text.replace(button, earlier)  # as the browser puts it there
        lines = re.sub("<button.*?</button>|<[^>]+>", "", shown)
        assert lines.count("copied") > 40
        assert WROTE.endswith(lines.encode())


async def test_a_rerun_does_not_show_more_attempts_than_its_limit() -> None:
    driver = incident.build_incident()
    run_id = driver.run_occurrence(incident.LONG_NAME, "17T03:12:38", 1, succeeded=False, exit_code=1)
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in()
        assert "<small>1 of 1 attempt</small>" in await site.get(f"runs/{run_id}")
        driver.do(Rerun(driver.operation(), run_id))
        driver.launch(run_id)
        assert "<small>2 attempts</small>" in await site.get(f"runs/{run_id}")
        assert "for the audit log, required" in await site.get(f"act/cancel?run_id={run_id}")


async def test_unavailable_raw_output_is_an_error_not_an_empty_file(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        async with site.http.get(f"{site.url}runs/{scenario.runs['waiting']}/raw") as answer:
            assert answer.status == 503
            assert "Nothing of this run was launched" in await answer.text()


async def test_a_run_id_from_the_url_is_escaped_in_api_requests(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        await site.get("runs/x%3Fy=1&z%2F..%2F../output")
        asked = {each.target.partition("?")[0] for each in site.voters.requests if "/v1/runs/x" in each.target}
        assert asked == {"/v1/runs/x%3Fy%3D1%26z%2F..%2F..", "/v1/runs/x%3Fy%3D1%26z%2F..%2F../output"}


async def test_an_unknown_run_id_shows_an_error(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        text = await site.get("runs/no-such-run")
        assert "This run cannot be shown" in text


async def test_form_actions_work_under_a_proxy_path_prefix(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        run_id = scenario.runs["waiting"]
        question = f"act/cancel?run_id={run_id}"
        assert 'action="../act/cancel"' in await site.get(question, **{"Console-Root": "../"})
        assert 'action="./act/cancel"' in await site.get(question, **{"Console-Root": "./"})
        assert "evil" not in await site.get(question, **{"Console-Root": "//evil/"})
