"""Work that is retried after an error is listed at once, and pages once if it keeps failing."""

import pytest
from msgspec import structs

from fencepost.cli.output import plain
from fencepost.cli.text.status_text import headline
from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import CancelOp, Rerun
from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.status import retrying
from fencepost.runner.checkpoint.tables.status.failures import Failures
from fencepost.runner.management.api.status import work_account
from fencepost.runner.schedule_spec import At, Retry
from fencepost.worker.protocol import Accept, TaskTarget, WebhookTarget
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.costs import counting
from tests.support.monitored import OPERATOR, PAGER, alerts, monitored, names, rule, serve, severities, status
from tests.support.rows import spec
from tests.support.runner import FakeWorker, operation, tick, trigger_run, voter

ALERT = "demo/failing/charge"
LISTED, PAGING = ("failing", "info"), ("failing", "warning")
EVERY_2_MINUTES = Retry(100, 120_000, 1_000)
HOURLY = Retry(100, 3_600_000, 1_000, 3_600_000)


def run(scenario):
    """Run a scenario with an owner, a PagerDuty rule for conditions and one worker."""

    async def main():
        one = voter()
        async with monitored(one):
            await one.apply(rule(), endpoints=(PAGER,), key="rule")
            await scenario(one, FakeWorker(one, tasks=[TaskForm("charge")], slots=64, reserve=4))

    simulate(main)


async def submit(one, count, prefix="j", retry=EVERY_2_MINUTES):
    fields = {"target": TaskTarget("charge"), "deadline_s": 86_400, "retry": retry, "on_unknown": "hold"}
    jobs = [spec(f"job:{prefix}{n}", At((0,)), **fields) for n in range(count)]
    results = await one.runner.submit_all([SubmitJob(operation(each.name), each, 0, bounded=False) for each in jobs])
    return [each.detail["run_id"] for each in results]


def failing(worker, **fields):
    def fail(claim):
        report = worker.finish(claim, succeeded=False, tail="Traceback\nOSError: `s3cret` expired")
        return worker.report(structs.replace(report, **fields))

    return fail


def text(page):
    return page["payload"]["custom_details"]["text"]


def test_an_outage_is_listed_at_once_pages_once_and_ends_with_a_success():
    async def scenario(one, worker):
        await submit(one, 10)
        await serve(worker, 1, failing(worker))
        _, problem, error = plain(headline(status(one))).splitlines()
        assert ("10 jobs of task charge in demo are being retried" in problem, "s3cret" in error) == (True, True)
        assert "s3cret" not in str(status(one, Principal("vic", "viewer")))
        assert status(one, Principal("other", "operator", frozenset({"dem"}))).retrying == []
        assert (await serve(worker, 285, failing(worker)), severities(one)) == ([], [LISTED])

        (page,) = await serve(worker, 60, failing(worker))
        assert (alerts([page]), page["payload"]["severity"]) == ([("trigger", ALERT)], "warning")
        assert "s3cret" not in str(page)
        assert "rerun" not in text(page)
        await submit(one, 10, "more")
        assert (await serve(worker, 400, failing(worker)), severities(one)) == ([], [PAGING])

        (end,) = await serve(worker, 240)
        assert alerts([end]) == [("resolve", ALERT)]
        assert "payload" not in end  # any other ending would be explained there
        assert plain(headline(status(one))).splitlines()[1:] == ["No action needed."]

    run(scenario)


@pytest.mark.parametrize(
    ("count", "report", "listed"),
    [
        (9, {}, [LISTED]),
        (10, {"retry_in_ms": 120_000}, []),
        (10, {"failure_kind": "retry_requested", "retry_request": "after_stop", "retry_after_ms": 0}, []),
    ],
    ids=["too few", "RetryLater", "shutdown"],
)
def test_other_retries_page_nobody(count, report, listed):
    async def scenario(one, worker):
        await submit(one, count)
        assert (await serve(worker, 350, failing(worker, **report)), severities(one)) == ([], listed)
        assert one.states() == ["Pending"] * count

    run(scenario)


def test_a_success_postpones_the_page():
    async def scenario(one, worker):
        await submit(one, 10)
        await serve(worker, 200, failing(worker))
        await submit(one, 1, "good")
        await serve(worker, 1)
        assert await serve(worker, 290, failing(worker)) == []
        assert alerts(await serve(worker, 60, failing(worker))) == [("trigger", ALERT)]

    run(scenario)


def test_jobs_that_wait_out_a_backoff_after_the_fix_do_not_page_again():
    async def scenario(one, worker):
        await submit(one, 10, retry=HOURLY)
        assert alerts(await serve(worker, 350, failing(worker))) == [("trigger", ALERT)]
        await submit(one, 1, "good")
        assert (alerts(await serve(worker, 400)), severities(one)) == ([("resolve", ALERT)], [LISTED])

    run(scenario)


@pytest.mark.parametrize(("failing_s", "expected"), [(1, LISTED), (400, PAGING)])
def test_a_running_retry_counts_as_failing_only_up_to_its_last_error(failing_s, expected):
    async def scenario(one, worker):
        async def keep_running(claim):
            worker.hold(claim, "accepted")
            attempt = worker._of(claim.binding.run_id, claim.binding.attempt)
            await worker.report(Accept(**attempt, execution_id="e", started_ms=one.clock.wall_ms()))

        await submit(one, 10)
        await serve(worker, failing_s, failing(worker))
        await serve(worker, 350, keep_running)
        assert (one.states().count("Active"), severities(one)) == (10, [expected])

    run(scenario)


def test_cancelling_the_jobs_is_not_reported_as_a_fix_and_a_rerun_starts_afresh():
    async def scenario(one, worker):
        *others, last = await submit(one, 10, retry=HOURLY)
        await serve(worker, 350, failing(worker))
        await one.runner.submit_all([CancelOp(operation=operation(each), run_id=each) for each in others])
        assert await serve(worker, 90) == []
        await one.runner.submit(CancelOp(operation=operation(last), run_id=last))
        (end,) = await serve(worker, 30)
        assert text(end).startswith("Removed")
        await one.runner.submit(Rerun(operation("again"), last))
        assert (one.states().count("Pending"), status(one).retrying) == (1, [])

    run(scenario)


def test_jobs_that_use_up_their_attempts_are_not_reported_as_fixed():
    async def scenario(one, worker):
        await submit(one, 10, retry=Retry(4, 120_000, 1_000))
        pages = await serve(worker, 450, failing(worker))
        assert alerts(pages) == [("trigger", ALERT), ("trigger", f"{ALERT}#2"), ("resolve", ALERT)]
        assert text(pages[-1]).startswith("Expired")

    run(scenario)


def test_a_schedule_is_listed_but_no_webhook(monkeypatch):
    async def scenario(one, worker):
        await one.apply(tick(every_s=86_400, retry=HOURLY))
        await trigger_run(one)
        hook = spec("job:hook", At((0,)), target=WebhookTarget("pager", "{}"), deadline_s=86_400, retry=HOURLY)
        await one.runner.submit(SubmitJob(operation("hook"), hook, 0, bounded=False))
        assert await serve(worker, 1, failing(worker), http_status=503) == [{}]
        (found,) = status(one).conditions
        assert found.cause.startswith("1 run of demo/tick is being retried.")
        monkeypatch.setattr(work_account, "MAX_LISTED", 0)
        assert names(one) == ["more_problems"]

    run(scenario)


def test_the_cost_is_flat_in_the_number_of_waiting_jobs(monkeypatch):
    monkeypatch.setattr(retrying, "MAX_COUNTED", 10)

    async def scenario(one, worker):
        costs = []
        for count in (12, 120):
            await submit(one, count, f"failed{count}-", HOURLY)
            await serve(worker, 1, failing(worker))
            await submit(one, count, f"postponed{count}-")
            await serve(worker, 1, failing(worker, retry_in_ms=3_600_000))
            form, later_ms = structs.replace(status(one), retrying=[]), one.clock.wall_ms() + retrying.FAILING_FOR_MS
            with counting(one.log.db) as cost:
                retried = slices.complete(one.log.db, retrying.scan_tasks(later_ms))
                one.management.failures.found = Failures(retried=retried, by_urgency=list(retried))
                search = work_account.WorkAccount(one.management, OPERATOR, later_ms, False).scan_first(form)
                (found,) = slices.complete(one.log.db, search).retrying
            assert (found.count, found.has_more, found.keeps_failing) == (10, True, True)
            costs.append(cost)
        assert costs[1].ratio_to(costs[0]) < 1.2

    run(scenario)
