"""Nothing hides a problem: not its symptoms, a noisy task or schedule, or a search that stopped early."""

import re
from importlib import import_module

from msgspec import convert
from msgspec.structs import replace

from fencepost.cli.text import schedule_text
from fencepost.conditions import TYPES
from fencepost.conditions.definition import Condition, Finding, condition_of
from fencepost.console.panels.problems import fold_conditions
from fencepost.models.schedules import ScheduleForm
from fencepost.models.status.conditions import ConditionKey
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled, Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import Retry
from fencepost.worker.protocol import Interruption, Quiet
from tests.support import incident, payouts
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.console import console
from tests.support.jobs import submit
from tests.support.management import INSPECTOR, VIEWER, decoded
from tests.support.required import JOB, schedule, site_with


def section(page, name):
    inner = re.split("</section>|</header>", page.partition(f'id="{name}">')[2])[0]
    return " ".join(re.sub(r"<[^>]+>", "", inner).split())


def condition(name, subject, caused_by=None):
    return Condition(TYPES[condition_of(name)], Finding("", subject, problem=name), caused_by)


def fail_jobs(driver, count):
    driver.now_ms = incident.NOW_MS - 1_000
    for n in range(count):
        driver.now_ms += 1
        run_id = submit(driver, f"Refund-{n}").detail["run_id"]
        driver.finish(run_id, driver.launch(run_id), succeeded=False)


def test_every_condition_is_in_one_row_under_its_root_cause():
    worker = condition("worker_out_of_contact", "w1")
    stranded = condition("stranded", "pool/default", worker.key)
    overdue = condition("unhealthy_schedules", "settle", stranded.key)
    failed = condition("unhealthy_schedules", "settle")
    unlisted = condition("endpoint", "a", ConditionKey("frozen"))
    cyclic = condition("quota", "jobs", ConditionKey("quota", "", "jobs"))
    rows = fold_conditions([failed, overdue, stranded, worker, unlisted, cyclic])
    expected = [([worker], [overdue, stranded]), ([failed], []), ([unlisted], []), ([cyclic], [])]
    assert [(row.causes, row.symptoms) for row in rows] == expected
    many = fold_conditions([*(condition("task_failing", f"t{n}") for n in range(50)), failed])
    assert [len(row.causes) for row in many] == [*[1] * 10, 40, 1]


async def test_frequent_failures_do_not_hide_a_rare_one(monkeypatch):
    monkeypatch.setattr(import_module("fencepost.console.pages.now"), "ROWS", 4)
    driver = incident.IncidentDriver()
    driver.run_occurrence("ops/nightly-backup", "17T02:30:00", 5, succeeded=False)
    for minute in range(40, 46):
        driver.run_occurrence("ops/ping", f"17T02:{minute}:00", 5, succeeded=False)
    fail_jobs(driver, 12)
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in()
        page = await site.get()
    assert re.findall(r"Failed (\S+)", section(page, "causes")) == ["ops/ping", "ops/nightly-backup"]
    assert "12 jobs of task charge in demo failed" in section(page, "needs")


async def test_a_row_shows_the_common_error_beside_the_latest():
    driver = payouts.build_payouts(bad=False)
    for n, error in enumerate(["OSError: refused", "OSError: refused", "KeyError: iban"]):
        driver.now_ms += 1
        run_id = submit(driver, f"mail-{n}").detail["run_id"]
        driver.finish(run_id, driver.launch(run_id), succeeded=False, tail=error)
    async with console(payouts.voters(bad=False, driver=driver), now_ms=lambda: driver.now_ms) as site:
        await site.sign_in()
        row = (await site.get()).partition('id="needs">')[2].partition("</summary>")[0]
    assert ("OSError: refused" in row, "KeyError: iban" in row) == (True, True)


async def test_the_headline_counts_failed_jobs_below_the_alert_threshold():
    driver = payouts.build_payouts(bad=False)
    run_id = submit(driver).detail["run_id"]
    driver.launch(run_id)
    driver.finish(run_id, succeeded=False)
    async with console(payouts.voters(bad=False, driver=driver)) as site:
        page = await (await site.sign_in()).text()
    assert "No action needed" not in page
    assert "awaits a decision" in section(page, "verdict")
    assert "1 job of task charge in demo failed" in section(page, "needs")


async def test_every_listed_failure_has_its_error():
    driver = incident.IncidentDriver()
    driver.apply(*(spec(f"s{n}", schedule_id=f"s{n}") for n in range(8)))
    driver.now_ms = incident.NOW_MS - 1_000
    for n in range(8):
        run_id = driver.do(Trigger(driver.operation(), "demo", f"s{n}")).detail["run_id"]
        driver.finish(run_id, driver.launch(run_id), succeeded=False, tail="disk full")
    async with console(incident.voters(driver.db)) as site:
        assert section(await (await site.sign_in()).text(), "causes").count("disk full") == 8


async def test_an_inspector_is_denied_only_the_arguments():
    driver = incident.IncidentDriver()
    run_id = submit(driver).detail["run_id"]
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in(INSPECTOR)
        assert "Arguments may contain secrets" in await site.get(f"runs/{run_id}")


async def test_the_error_of_a_job_that_awaits_a_retry_is_on_the_overview_and_in_the_tasks():
    driver = payouts.build_payouts(bad=False)
    run_id = submit(driver, idempotent=True).detail["run_id"]
    driver.finish(run_id, driver.launch(run_id), succeeded=False, tail="OSError: <key> expired")
    async with console(payouts.voters(bad=False, driver=driver)) as site:
        page = await (await site.sign_in()).text()
        tasks = (await site.get("jobs")).partition('class="rows tasks"')[2].partition("</table>")[0]
    assert section(page, "verdict").startswith("Some work is failing")
    assert re.search("charge in demo is being retried.* OSError: &lt;key&gt;.* began", section(page, "needs"))
    assert "OSError: &lt;key&gt; expired" in tasks


async def test_one_interrupted_job_needs_action():
    driver = payouts.build_payouts(bad=False)
    async with console(payouts.voters(bad=False, driver=driver)) as site:
        assert "No action needed" in await (await site.sign_in()).text()
        run_id = submit(driver).detail["run_id"]
        driver.launch(run_id)
        (attempt,) = queries.attempts(driver.db, run_id)
        who = {"run_id": run_id, "attempt": 1, "incarnation": attempt.incarnation, "ledger": attempt.ledger}
        driver.do(ReportOp(attempt.worker, Quiet(**who, interrupted=Interruption("failed", driver.now_ms))))
        page = await site.get()
    assert "No action needed" not in page
    assert "was interrupted" in section(page, "needs")
    assert "Was the work done?" in section(page, "undecided")


async def test_a_pause_shows_its_own_author_and_reason():
    driver = incident.IncidentDriver()
    for who, because, more in [
        ("anna", "an earlier pause", {"enabled": False}),
        ("anna", None, {"enabled": True}),
        ("ben", "bank audit", {"enabled": False}),
        ("carl", None, {"enabled": False, "hold": True}),
    ]:
        driver.now_ms += 1
        driver.do(SetEnabled(replace(driver.operation(), principal=who, because=because), "ops", "ping", **more))
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in()
        for path, name in (("", "paused"), ("schedules", "schedules"), ("schedules/ops/ping", "verdict")):
            assert re.search("by ben [^:]+ ago: “bank audit”", section(await site.get(path), name)), path
        page = await (await site.sign_in(VIEWER)).text()
    assert ("Paused by ben" in section(page, "paused"), "bank audit" in page) == (True, False)


async def test_an_unfinished_search_is_not_shown_as_empty(monkeypatch):
    driver = incident.IncidentDriver()
    fail_jobs(driver, 5)
    monkeypatch.setattr("fencepost.runner.checkpoint.tables.runs.selection.MAX_EXAMINED", 1)
    monkeypatch.setattr("fencepost.runner.management.api.full_pages.MAX_SEARCHES", 1)
    monkeypatch.setattr("fencepost.runner.management.api.access.event_routes.SLICE_ROWS", 1)
    searches = ["jobs?host=x", "runs?host=x", "changes?schedule=ops/none", "act/rerun-all?host=x"]
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in()
        for limit, is_unfinished in ((1, True), (100, False)):
            monkeypatch.setattr("fencepost.console.context.MAX_PAGES", limit)
            monkeypatch.setattr("fencepost.console.dialogs.bulk_preview.MAX_COUNTED_PAGES", limit)
            for path in searches:
                page = await site.get(path)
                assert ("The search is unfinished" in page) == is_unfinished, path
                assert bool(re.search("No match|No changes", page)) != is_unfinished, path


async def test_markup_in_a_task_name_stays_text():
    driver = incident.IncidentDriver()
    fail_jobs(driver, 12)
    driver.db.execute("""UPDATE runs SET needs = '"><img src=x>'""")  # the API rejects such a name
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in()
        for path in ("", "jobs"):
            page = await site.get(path)
            assert ("<img" in page, "&lt;img src=x&gt;" in page) == (False, True)


async def test_a_schedule_whose_lost_run_is_retried_has_no_unknown_outcome():
    driver = owned_checkpoint(spec(idempotent=True, on_unknown="prove", retry=Retry(2)))
    driver.now_ms = incident.NOW_MS - 70_000
    run_id = driver.admitted(driver.now_ms // 1_000 * 1_000)
    driver.lose(run_id)
    driver.attest(run_id)
    voters = incident.voters(driver.db)
    rows = convert(decoded(await voters[0].ask("GET", "/v1/schedules")), list[ScheduleForm])
    assert "recovering; no success recorded" in str(schedule_text.schedules(rows))
    async with console(voters) as site:
        await site.sign_in()
        assert "Its run is no longer Unknown" in await site.get("schedules/demo/tick")


async def test_a_problem_is_dated_by_its_first_failure_and_not_by_its_due_time():
    work = await site_with(schedule(required=False))
    overdue = (await work.post("/v1/jobs", JOB))["run_id"]
    for minute in range(1, 7):
        work.fail(work.due(minute))
    work.fail(overdue)
    work.clock.now_ms += 8_000
    async with console((work.voter, work.follower), now_ms=lambda: work.clock.now_ms) as site:
        site.voters.unreachable.add("node2")  # its tables are empty
        needs = section(await (await site.sign_in()).text(), "needs")
    assert re.search("1 run began 8 s ago", needs), needs
    assert re.search("6 runs of demo/payout.* 1 schedule began 5 min 8 s ago", needs), needs
