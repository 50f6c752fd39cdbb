"""The Unknown page: runs that need recovery, and the attestation form."""

import json
import re
import subprocess
from html import unescape
from pathlib import Path

import pytest

from fencepost.console.dialogs.attestation import STATEMENT
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.workers.registry import WorkerContact
from fencepost.worker.protocol import Accept
from tests.support import incident
from tests.support.browser import accessibility_violations, browser, page
from tests.support.console import Console, console
from tests.support.jobs import submit
from tests.support.management import OPERATOR, RECOVERY, TOKENS

ROOT = Path(__file__).parents[4]
GROUND = "its host is destroyed, or off and fenced"


@pytest.fixture
def scenario() -> incident.IncidentDriver:
    return incident.build_incident()


async def question(site: Console, run_id: str) -> dict[str, str]:
    """Open the question about a run as its page does; return the fields of its form."""
    text = await site.get(f"unknown?run={run_id}")
    button = re.search(r'hx-get="[^"]*?(act/attest\?[^"]+)"', text)
    assert button is not None, "the page offers no way to attest"
    form = await site.get(button[1].replace("&amp;", "&"))
    return dict(re.findall(r'<input type="hidden" name="([^"]+)" value="([^"]*)"', form))


def word(fields: dict[str, str], **more: str) -> dict[str, str]:
    attestation = {"ground": GROUND, "evidence": "power cut, OPS-9", "statement": STATEMENT, "attester": "Rita Meyer"}
    return {**fields, **attestation, **more}


async def answer(site: Console, fields: dict[str, str]) -> str:
    headers = {"Sec-Fetch-Site": "same-origin"}
    async with site.http.post(f"{site.url}act/attest", data=fields, headers=headers) as reply:
        return await reply.text()


def asked_for(site: Console) -> dict[str, object]:
    offer = next(each for each in reversed(site.voters.requests) if each.method == "POST")
    return {**json.loads(offer.body), "key": offer.headers["Idempotency-Key"]}


async def test_the_oldest_case_comes_first_with_evidence_and_advice(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        text = await site.get("unknown")
        ages = [scenario.runs[each] for each in ("unknown", "stuck")]
        places = [text.index(f"unknown?run={run_id}") for run_id in ages]
        assert places == sorted(places)
        assert f"FENCEPOST_RUN_ID={scenario.runs['unknown']}" in text
        assert f"FENCEPOST_RUN_ID={scenario.runs['stuck']}" in await site.get(f"unknown?run={scenario.runs['stuck']}")


async def test_the_process_search_command_reports_none_only_after_a_full_scan(
    scenario: incident.IncidentDriver, tmp_path: Path
) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        found = re.search(r"<pre>(LC_ALL.*?)</pre>", await site.get("unknown"))
    assert found is not None
    line, run_id = unescape(found[1]), scenario.runs["unknown"]
    assert line.replace(run_id, "$RUN") in (ROOT / "docs" / "incidents" / "worker-crashed.md").read_text()

    def run_check() -> str:
        here = line.replace("/proc/", f"{tmp_path}/")
        return subprocess.run(["sh", "-c", here], capture_output=True, text=True, check=False).stdout

    for name in ("11", "12", "13"):
        (tmp_path / name).mkdir()
    (tmp_path / "11" / "environ").write_bytes(b"HOME=/\0")
    (tmp_path / "12" / "environ").symlink_to("ended")
    (tmp_path / "1").mkdir()
    (tmp_path / "1" / "environ").symlink_to(
        "environ"
    )  # in a container nobody can read that of process 1, which is no run
    assert run_check() == "none\n"
    (tmp_path / "13" / "environ").symlink_to("environ")  # nobody can read that, not even root
    assert "environ" in run_check()
    assert "none" not in run_check()
    (tmp_path / "13" / "environ").unlink()
    (tmp_path / "13" / "environ").write_bytes(f"A=1\0FENCEPOST_RUN_ID={run_id}\0".encode())
    assert run_check() == f"{tmp_path}/13/environ\n"


async def test_worker_reports_are_described_newest_first(scenario: incident.IncidentDriver) -> None:
    lines = (
        "2026-12-17T02:41:07Z lose incarnation_replaced: the last poll heard, number 3 of incarnation 35f5, lists it as x",
        "2026-12-17T02:50:00Z lose cannot_tell by worker2/77d0 from its ledger: outcome_unknown: its keeper was killed",
        "2026-12-17T02:55:00Z finish Failed exit_code=1 by worker2/77d0 from another ledger",
    )
    scenario.db.execute("UPDATE attempts SET evidence = ?, worker = 'worker1'", ("\n".join(lines),))
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        todo = (await site.get("unknown")).partition('id="todo"')[2]
    assert todo.index("its keeper was killed") < todo.index("02:41")
    assert "outcome_unknown" not in todo


async def test_the_attest_statement_is_case_insensitive(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        form = await site.get(f"act/attest?run_id={scenario.runs['unknown']}&attempt=1&row_revision=1")
    pattern = re.search(r'name="statement" pattern="([^"]+)"', form)
    assert pattern is not None
    assert all(re.fullmatch(pattern[1], each) for each in (STATEMENT, "This run has stopped ", STATEMENT.upper()))
    assert re.fullmatch(pattern[1], "this run has not stopped") is None


async def test_an_attestation_binds_the_displayed_row_revision(scenario: incident.IncidentDriver) -> None:
    run_id = scenario.runs["unknown"]
    read = queries.attempts(scenario.db, run_id)[-1]
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in(RECOVERY)
        fields = await question(site, run_id)
        assert "Done." in await answer(site, word(fields))
        assert asked_for(site) == {
            "run_id": run_id,
            "attempt": read.n,
            "row_revision": read.revision,
            "attester": "Rita Meyer",
            "statement": STATEMENT,
            "evidence": f"{GROUND}: power cut, OPS-9",
            "key": fields["key"],
        }


async def test_an_attestation_always_names_its_attester(
    scenario: incident.IncidentDriver,
) -> None:
    run_id = scenario.runs["unknown"]
    scenario.attest(run_id, attester="Ann Op")
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        for path in ("", "changes", "schedules/ops/nightly-backup"):
            page_text = " ".join(re.sub(r"<[^>]+>", " ", await site.get(path)).split())
            assert "Ann Op (rita) attested" in page_text, path
        assert "by Ann Op (rita)" in await site.get(f"runs/{run_id}")


async def test_an_operator_supplies_a_recovery_credential_for_one_attestation(
    scenario: incident.IncidentDriver,
) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        fields, token = await question(site, scenario.runs["unknown"]), TOKENS[RECOVERY].decode()
        for credential in ({}, {"credential": "é no credential"}):
            assert "Not done." in await answer(site, word(fields, **credential) | {"key": site.site.keys.issue()})
        refused = await answer(site, word(fields, credential="somebody-else"))
        assert "Not done." in refused
        assert 'name="credential"' in refused
        kept = dict(re.findall(r'<input type="hidden" name="([^"]+)" value="([^"]*)"', refused))
        assert kept.pop("key") != fields["key"], "what was refused is asked anew"
        assert kept == {name: text for name, text in word(fields).items() if name != "key"}
        assert "Signed in as" in await site.get("unknown"), "a wrong credential signs nobody out"
        site.voters.losing_responses.update({"node1", "node2"})
        lost = await answer(site, word(fields, credential=token))
        assert "Outcome unknown." in lost
        assert token not in lost, "a page never holds a credential"
        assert 'name="credential"' in lost
        site.voters.losing_responses.clear()
        for mistyped in ("é no credential", "somebody-else"):
            assert "Outcome unknown." in await answer(site, word(fields, credential=mistyped))
        assert "Done." in await answer(site, word(fields, credential=token))
        assert asked_for(site)["key"] == fields["key"]


async def test_a_run_that_was_settled_meanwhile_says_so(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        assert "This run is Failed." in await site.get(f"unknown?run={scenario.runs['failed']}")


async def test_a_run_within_its_stop_deadline_is_neither_resolved_nor_attestable(
    scenario: incident.IncidentDriver,
) -> None:
    run_id = scenario.plan("billing/invoices", "17T03:12:38")
    scenario.launch(run_id)
    scenario.cancel(run_id)
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        assert f"unknown?run={run_id}" not in await site.get(f"runs/{run_id}")
        html = await site.get(f"unknown?run={run_id}")
        assert "This run is being stopped." in html
        assert "worker1 has not confirmed the stop yet." in html
        assert "is resolved" not in html
        scenario.lose(run_id, why="stop_deadline")
        assert f"unknown?run={run_id}" in await site.get(f"runs/{run_id}")
        assert "act/attest" in await site.get(f"unknown?run={run_id}")


async def test_an_open_page_stops_offering_attest_once_the_case_is_resolved(
    scenario: incident.IncidentDriver,
) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        text = await site.get("unknown")
        (top,) = re.findall(r"live=1&(?:amp;)?top=([^\"]+)", text)
        assert "act/attest" in text
        read = queries.attempts(scenario.db, scenario.runs["unknown"])[-1]
        scenario.attest(read.run_id, read.n)
        async with site.http.get(f"{site.url}unknown?live=1&top={top}") as stream:
            event = (await stream.content.readuntil(b"\n\n")).decode()
        assert "This run is Quiesced." in event
        assert "ops/nightly-backup next runs at" in event
        assert "act/attest" not in event, "the next case is not slipped under somebody's hand"
        for part in ("known", "todo", "word"):
            assert f'hx-target="#{part}"' in event, "what stood there before is gone"


@pytest.mark.host
async def test_attesting_in_a_browser_closes_the_case(scenario: incident.IncidentDriver) -> None:
    run_id = scenario.runs["unknown"]
    async with console(incident.voters(scenario.db)) as site, browser() as chromium, page(chromium, site.url) as window:
        await window.goto(f"{site.url}unknown?run={run_id}")
        await window.fill("input[name=token]", TOKENS[OPERATOR].decode())
        await window.click("text=Sign in >> nth=-1")
        await window.click("text=Confirm this run has stopped")
        await window.click("dialog >> button:has-text('Attest')")
        assert await window.is_visible("input[name=evidence]"), "an empty form is not sent"
        await window.check(f"input[value='{GROUND}']")
        await window.fill("input[name=evidence]", "power cut at the rack, OPS-9")
        await window.fill("input[name=statement]", STATEMENT)
        await window.fill("input[name=attester]", "Rita Meyer")
        await window.fill("input[name=credential]", TOKENS[RECOVERY].decode())
        assert await accessibility_violations(window) == []
        await window.click("dialog >> button:has-text('Attest')")
        await window.wait_for_selector("dialog h2:has-text('Done.')")
        assert asked_for(site)["run_id"] == run_id


@pytest.mark.parametrize(
    ("last_contact_s", "advice"), [(1.0, "worker2 is in contact"), (600.0, "Restart worker worker2")]
)
async def test_advice_depends_on_the_workers_last_contact(scenario, last_contact_s, advice):
    voters = incident.voters(scenario.db)
    voters[0].owner.workers = lambda: [WorkerContact("worker2", "9be203", last_contact_s)]
    async with console(voters) as site:
        await site.sign_in()
        assert advice in await site.get(f"unknown?run={scenario.runs['unknown']}")


@pytest.mark.parametrize(("generation", "warns"), [(1, False), (2, True)])
async def test_a_restored_cluster_warns_about_unlisted_jobs(scenario, generation, warns):
    scenario.db.execute("UPDATE head SET generation = ?", (generation,))
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        assert ("between the backup and the restore are not listed" in await site.get("unknown")) is warns


@pytest.mark.parametrize(
    ("execution_id", "is_isolated"),
    [("process 7", False), (None, False), ("3b0c5a52-6f0e-4c1d-9a57-0e2f6d1c8b44/71/905", True)],
)
async def test_only_an_isolated_task_gets_the_advice_for_commands(execution_id, is_isolated):
    driver = incident.IncidentDriver()
    run_id = submit(driver).detail["run_id"]
    driver.claim(run_id)
    driver.admit(run_id)
    if execution_id:
        driver.report(Accept, run_id, execution_id=execution_id, started_ms=driver.now_ms)
    driver.lose(run_id)
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in()
        text = await site.get("unknown")
        form = await site.get(re.search(r'act/attest\?[^"]+', text)[0].replace("&amp;", "&"))
    assert ("usually settles" in text, "/proc/" in text) == (is_isolated, is_isolated)
    assert ("container has exited, or its process and everything that it started" in text) is not is_isolated
    assert ("container has exited" in form) is (execution_id == "process 7")
