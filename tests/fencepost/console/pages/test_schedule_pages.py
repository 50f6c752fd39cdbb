"""The schedule list, with unhealthy schedules first, and a schedule's past and upcoming occurrences."""

import re

import pytest

from fencepost.console.panels.run_rows import merge_skips, run_rows, upcoming_rows
from fencepost.console.panels.triggers import describe_cron, describe_trigger
from fencepost.models.runs import RangeForm
from fencepost.models.schedules import ExplainedForm, ScheduleForm
from tests.support import incident
from tests.support.console import Console, console
from tests.support.inserted_rows import insert_schedule, spec
from tests.support.management import TENANT, VIEWER, cluster
from tests.support.required import chain, schedule, site_with
from tests.support.responses import build

RULE = dict.fromkeys(("triggers", "after", "every_s", "at", "cron")) | {"timezone": "Europe/Berlin"}


@pytest.fixture(scope="module")
def scenario() -> incident.IncidentDriver:
    return incident.build_incident()


def text(page: str, part: str) -> str:
    found = re.search(rf'<(\w+) id="{part}">(.*?)</\1>', page, re.DOTALL)
    assert found is not None, part
    return " ".join(re.sub(r"<[^>]+>", " ", found[2]).split())


@pytest.mark.parametrize(
    ("expression", "words"),
    [
        ("* * * * *", "Every minute"),
        ("*/10 * * * *", "Every 10 min"),
        ("*/45 * * * *", "*/45 * * * *"),
        ("*/8 * * * 1-5", "*/8 * * * 1-5"),
        ("0 */7 * * *", "0 */7 * * *"),
        ("0 */5 * * *", "0 */5 * * *"),
        ("0 */8 * * *", "Every 8 h"),
        ("0 * * * *", "Every hour"),
        ("30 */4 * * *", "Every 4 h at :30"),
        ("0 2 * * *", "At 02:00"),
        ("15 2,8 * * *", "At 02:15 and 08:15"),
        ("13,16 0 * * *", "At 00:13 and 00:16"),
        ("0,30 * * * *", "Every hour at :00 and :30"),
        ("0,15,30 4,5 * * *", "0,15,30 4,5 * * *"),
        ("0 7 * * mon-fri", "Mon to Fri at 07:00"),
        ("0 5 * * 6,7", "Sat, Sun at 05:00"),
        ("*/5 * * * 1-5", "Every 5 min, Mon to Fri"),
        ("0 4 1 * *", "On day 1 of the month at 04:00"),
        ("0 2 L * *", "0 2 L * *"),
        ("5 4-8 * * *", "5 4-8 * * *"),
        ("0 0 1 1 *", "0 0 1 1 *"),
        ("30 0 2 * * *", "30 0 2 * * *"),
    ],
)
def test_a_cron_expression_is_described_or_shown_verbatim(expression: str, words: str) -> None:
    assert describe_cron(expression) == words


def test_a_trigger_shows_its_time_zone_when_relevant() -> None:
    assert describe_trigger(build(ScheduleForm, RULE | {"cron": "0 7 * * 1-5"})) == "Mon to Fri at 07:00, Berlin"
    assert describe_trigger(build(ScheduleForm, RULE | {"every_s": 5_400})) == "Every 1 h 30 min"
    assert describe_trigger(build(ScheduleForm, RULE | {"after": "job2", "timezone": "Europe/Berlin"})) == "After job2"


async def test_unhealthy_schedules_come_first(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        page = await site.get("schedules")
        assert text(page, "states") == "All 8 Unhealthy 3 Disabled 1"
        assert text(page, "troubled").index("invoices") < text(page, "troubled").index("nightly-backup")
        assert "blocked since 02:30" in text(page, "troubled")
        assert "At 02:00" in text(page, "troubled")
        assert "ping" not in text(page, "troubled")
        assert "disabled" in text(await site.get("schedules?match=reindex"), "schedules")


async def test_only_one_page_of_ten_thousand_schedules_is_fetched() -> None:
    voters = cluster()
    for n in range(250):
        insert_schedule(voters[0].db, spec("demo", f"job-{n:03}"))
    async with console(voters) as site:
        await site.sign_in()
        found, page = list[str](), await site.get("schedules")
        while True:
            found += re.findall(r'href="\./schedules/demo/(job-\d+)"', page)
            more = re.search(r'href="\./(schedules\?[^"]*after=[^"]*)"', page)
            if more is None:
                break
            page = await site.get(more[1].replace("&amp;", "&"))
        assert found == [f"job-{n:03}" for n in range(250)]
        assert text(page, "states").startswith("All 250")


async def test_the_schedule_page_explains_past_and_upcoming_skips(
    scenario: incident.IncidentDriver,
) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        ledger = text(await site.get("schedules/ops/ping"), "ledger")
        assert "03:12:30 Skipped 2 occurrences since 03:12 : the run of 03:11:30 had not finished overlap" in ledger
        backup = await site.get("schedules/ops/nightly-backup")
        assert "Blocked since 02:30 ." in text(backup, "verdict")
        assert "Will be skipped 10 occurrences until" in text(backup, "ledger")
        assert text(backup, "ledger").index("Now") > text(backup, "ledger").index("Will be skipped")
        assert "/opt/jobs/run nightly-backup" in text(backup, "definition")
        assert "alice created it" in text(backup, "edits")


async def test_an_unknown_run_is_not_described_as_held(scenario: incident.IncidentDriver) -> None:
    """The word is reserved for `disable --hold`."""
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        assert "Unknown runs <small>" in await site.get()
        for path in ("", "schedules", "schedules/ops/nightly-backup", "unknown", f"runs/{scenario.runs['unknown']}"):
            visible = re.sub(r"<[^>]+>", " ", await site.get(path))
            assert not re.search(r"\bheld\b", visible, re.IGNORECASE), path


async def test_an_attested_run_shows_an_unknown_result_and_unblocks_its_schedule() -> None:
    driver = incident.build_incident()
    driver.attest(driver.runs["unknown"])
    driver.launch(driver.plan("ops/nightly-backup", "18T02:30:00"))
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in()
        page = await site.get("schedules/ops/nightly-backup")
        assert "The result of its run of 02:30 is unknown, but it has stopped." in text(page, "verdict")
        assert 'class="mark failed"' not in page.partition('id="verdict"')[2].partition("</header>")[0]
        assert "02:30 Quiesced worker2 confirmed stopped; result unknown" in text(page, "ledger"), (
            "how long it took is not known either"
        )


async def test_a_viewer_sees_no_command_and_no_buttons(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in(VIEWER)
        page = await site.get("schedules/ops/nightly-backup")
        assert "/opt/jobs/run" not in page
        assert "act/" not in page
        await site.sign_in(TENANT)
        assert "cannot be shown" in await site.get("schedules/ops/nightly-backup")
        assert "ops" not in text(await site.get("schedules"), "schedules")


async def test_a_backfill_previews_its_runs(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        assert "Preview" in await site.get("act/backfill?schedule=ops/nightly-backup")
        span = "from=2026-12-15T12:00&to=2026-12-17T03:00&in=UTC"
        question = await site.get(f"act/backfill?schedule=ops/nightly-backup&{span}")
        assert "There is nothing to run" in question
        assert "2 are left alone" in question
        assert "swap them" in await site.get("act/backfill?schedule=ops/ping&from=2026-12-17T03:00&to=2026-12-17T02:00")


@pytest.mark.parametrize(
    ("act", "sent"),
    [("trigger", "/v1/trigger"), ("disable", "/v1/disable"), ("enable", "/v1/enable")],
)
async def test_a_schedule_is_changed_by_its_name_and_with_a_reason(
    scenario: incident.IncidentDriver, act: str, sent: str
) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        question = await site.get(f"act/{act}?schedule=ops/ping")
        key = re.search(r'name="key" value="([^"]+)"', question)
        assert key is not None
        assert "Done." in await post_action(site, act, schedule="ops/ping", key=key[1], because="quarter end")
        assert site.voters.requests[-1].target == f"{sent}?because=quarter+end"
        assert site.voters.requests[-1].body == b'{"namespace":"ops","name":"ping"}'


async def test_disable_all_confirms_the_number_of_matching_schedules(
    scenario: incident.IncidentDriver,
) -> None:
    voters = incident.voters(scenario.db)
    async with console(voters) as site:
        await site.sign_in()
        question = await site.get("act/disable-all?match=media/")
        assert "Disable all 2 schedules with “media/” in their names?" in question, "one of three is disabled already"
        fields = dict(re.findall(r'name="(schedule|key)" value="([^"]+)"', question))
        assert "All 2 done." in await post_action(site, "disable-all", **fields, because="no room")
        assert {op.name for op in voters[0].owner.ops} == {"thumbnails", "transcode"}
        assert "Enable 1 schedule?" in await site.get("act/enable-all?only=disabled")


async def test_disable_all_names_the_required_work_that_it_stops_once() -> None:
    work = await site_with(*chain(), schedule("tax"), schedule("other", required=False))
    async with console((work.voter, work.follower)) as site:
        await site.sign_in()
        fields = dict(re.findall(r'name="(schedule|key)" value="([^"]+)"', await site.get("act/disable-all")))
        page = await post_action(site, "disable-all", **fields)
    assert "All 5 done." in page
    assert re.findall(r"will not be outstanding: ([^.]+)", page) == ["demo/payout", "demo/tax"]


def test_adjacent_skips_with_one_reason_are_merged() -> None:
    def skipped(at: str, reason: str):
        named = {
            "namespace": "a",
            "schedule": "b",
            "timezone": "UTC",
            "run_id": None,
            "state": "Skipped",
            "attempts": [],
        }
        return build(
            RangeForm,
            {**named, "scheduled_for": at, "scheduled_until": at, "count": 1, "reason": reason, "blocked_by": None},
        )

    found = merge_skips(
        run_rows([skipped("3", "frozen"), skipped("2", "frozen"), skipped("1", "overlap"), skipped("0", "frozen")])
    )
    assert [(each.at, each.since, each.count) for each in found] == [("3", "2", 2), ("1", None, 1), ("0", None, 1)]


def test_upcoming_occurrences_with_one_skip_reason_are_merged() -> None:
    def planned(at: str, skipped: str | None = None, because: str | None = None):
        return ExplainedForm(at, at, None, skipped, because)

    runs = [planned(str(n)) for n in range(10)]
    assert [(each.at, each.count, each.until) for each in upcoming_rows(runs, 3)] == [
        ("3", 7, "9"),
        ("2", 1, None),
        ("1", 1, None),
        ("0", 1, None),
    ]
    assert len(upcoming_rows(runs, None)) == 10
    held = [planned(str(n), "blocked", "a run is in the way") for n in range(10)]
    (only,) = upcoming_rows(held, 3)
    assert (only.at, only.until, only.count, only.because) == ("0", "9", 10, "a run is in the way")


async def post_action(site: Console, act: str, **fields: str) -> str:
    headers = {"Sec-Fetch-Site": "same-origin"}
    async with site.http.post(f"{site.url}act/{act}", data=fields, headers=headers) as answer:
        return await answer.text()


async def test_the_duration_chart_scales_finished_runs_to_the_longest() -> None:
    scenario = incident.build_incident()
    scenario.attest(scenario.runs["unknown"])
    for day, seconds in ((18, 900), (19, 1_800), (20, 3_600)):
        scenario.run_occurrence("ops/nightly-backup", f"{day}T02:30:00", seconds, succeeded=day != 19)
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        page = await site.get("schedules/ops/nightly-backup")
    bars = re.findall(r'<rect( class="failure")? [^>]*height="([\d.]+)"><title>', page)
    assert [(bool(failed), float(height)) for failed, height in bars[-3:]] == [(False, 25), (True, 50), (False, 100)]
    assert "longest 1 h" in text(page, "trend")
    assert "Quiesced" not in text(page, "trend")
