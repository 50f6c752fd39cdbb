"""A schedule whose Unknown run is being retried pages only if that retry goes wrong."""

import json

import pytest

from fencepost.runner.checkpoint.ops.management_ops import AttestOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import Retry
from fencepost.worker.protocol import Accept
from tests.support.clock import simulate
from tests.support.monitored import PAGER, monitored, rule, serve, status
from tests.support.runner import FakeWorker, operation, tick, trigger_run, voter


async def attest(one, run_id):
    (attempt,) = queries.attempts(one.log.db, run_id)
    statement = {"attester": "Rita", "statement": "gone", "evidence": "seen", "row_revision": attempt.revision}
    result = await one.runner.submit(AttestOp(operation=operation("attest"), run_id=run_id, attempt=1, **statement))
    assert result.kind == "done"


def retry_slowly(duration_s, *, unknown_s=150, succeeds=True, **settings):
    """Attest a lost run. Return the schedule's problem late in the retry, and the pages from the attestation on."""
    problems, pages = [], []

    async def scenario():
        one, retries = voter(), []

        async def start(claim):
            retries.append(claim)
            worker.hold(claim, "accepted")
            await worker.report(Accept(**worker._of(run_id, 2), execution_id="x", started_ms=one.clock.wall_ms()))

        async with monitored(one):
            report = tick(idempotent=True, on_unknown="prove", retry=Retry(2), **{"every_s": 86_400} | settings)
            await one.apply(report, rule(), endpoints=(PAGER,))
            worker = FakeWorker(one, slots=8, reserve=4)
            run_id = await trigger_run(one)
            lost = await worker.launched()
            await worker.report(worker.cannot_tell(lost))
            worker.drop(lost)
            assert "unknown outcome" in json.dumps(await serve(worker, unknown_s))
            await attest(one, run_id)
            bodies = await serve(worker, duration_s, start)
            (troubled,) = status(one).troubled
            assert (troubled.run_id, troubled.state) == (run_id, "Active")
            await worker.report(worker.finish(retries[0], succeeded=succeeds))
            bodies += await serve(worker, 90)
            problems.append(troubled.problem)
            pages.extend(json.dumps(each) for each in bodies if each["event_action"] == "trigger")

    simulate(scenario)
    return problems[0], pages


@pytest.mark.parametrize("settings", [{}, {"overlap": "allow"}, {"every_s": 60, "unknown_s": 600}], ids=str)
def test_a_healthy_retry_opens_no_alert(settings):
    assert retry_slowly(150, **settings) == ("recovering", [])


@pytest.mark.parametrize(
    ("duration_s", "settings", "problem"),
    [
        (150, {"succeeds": False}, "and then failed"),
        (150, {"expect_s": 200}, "overdue"),
        (750, {"every_s": 60}, "blocked"),
    ],
)
def test_a_retry_that_goes_wrong_pages_with_its_own_problem(duration_s, settings, problem):
    _, (page,) = retry_slowly(duration_s, **settings)
    assert problem in page
    assert "unknown outcome" not in page
