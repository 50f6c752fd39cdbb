"""Scenarios whose results differ between cluster versions 9 and 10. As in `scenarios.py`, they assert nothing.

Release 0.9.0 runs them too, so they use only what it had.
"""

from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.resolution_ops import ResolveRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After, Retry
from fencepost.worker.protocol import ConfirmStopped
from tests.support.checkpoint import spec, webhook_checkpoint
from tests.upgrades.scenario_steps import launch


def stored_result_of_a_cancellation():
    driver = webhook_checkpoint(spec())
    driver.cancel(driver.admitted())


def edit_of_a_time_zone():
    driver = webhook_checkpoint(spec())
    driver.now_ms = 5_000
    driver.apply(spec(timezone="Europe/London"))


def bulk_rerun_before_an_edit_to_false():
    driver = webhook_checkpoint(spec(idempotent=True, retry=Retry(1)))
    run_id = driver.admitted()
    driver.finish(run_id, succeeded=False)
    driver.do(Rerun(driver.operation(), run_id, unless_resolved=True))
    driver.apply(spec(idempotent=False))
    launch(driver, run_id)


def resolution_of_a_waiting_dependant(is_rerun):
    driver = webhook_checkpoint(spec(retry=Retry(1)))
    driver.apply(spec("payout", schedule_id="id of payout", trigger=After("tick"), required=True))
    run_id = driver.admitted(1_000)
    if is_rerun:
        driver.finish(run_id, succeeded=False)
        driver.do(Rerun(driver.operation(), run_id))
    revision = queries.schedule_named(driver.db, "demo", "payout").definition_revision
    for outcome in ("done", "undo"):
        driver.do(ResolveRange(driver.operation(), "demo", "payout", outcome, 1_000, 1_000, revision, (1_000,)))


def confirmed_cancellation_of_a_lost_run():
    driver = webhook_checkpoint(spec())
    run_id = driver.admitted()
    driver.lose(run_id)
    driver.cancel(run_id)
    driver.report(ConfirmStopped, run_id, consumed=True, exit_code=None, ended_ms=driver.now_ms)


SCENARIOS = {
    confirmed_cancellation_of_a_lost_run: [()],
    bulk_rerun_before_an_edit_to_false: [()],
    resolution_of_a_waiting_dependant: [(False,), (True,)],
    edit_of_a_time_zone: [()],
    stored_result_of_a_cancellation: [()],
}
