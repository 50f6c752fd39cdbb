"""A worker crashes while a task that has finished waits for its thread."""

import pytest

from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.schedule_spec import Retry
from fencepost.worker.protocol import Accept, TaskTarget
from fencepost.worker.protocol.leftover_work import LEFTOVER_WORK, describe_wait
from tests.support.checkpoint import owned_checkpoint, spec
from tests.upgrades.scenario_steps import launch


def crash_after(result, **settings):
    driver = owned_checkpoint(spec(target=TaskTarget("mail"), retry=Retry(attempts=2), **settings))
    run_id = driver.create_run()
    launch(driver, run_id)
    driver.report(Accept, run_id, execution_id="process 1", started_ms=0)
    driver.report(Accept, run_id, execution_id=LEFTOVER_WORK, started_ms=0, evidence=describe_wait(result, "thread"))
    driver.lose(run_id)
    driver.attest(run_id)
    return driver, run_id


@pytest.mark.parametrize("settings", [{}, {"idempotent": False}])
@pytest.mark.parametrize(("result", "needs_override"), [("returned 1", True), ("raised KeyError", False)])
def test_it_is_not_retried_and_only_a_success_guards_its_rerun(settings, result, needs_override):
    driver, run_id = crash_after(result, **settings)
    assert launch(driver, run_id) is None
    refusal = driver.do(Rerun(driver.operation(), run_id, succeeded=False, despite=None)).reason
    assert (refusal == "has_succeeded") == needs_override
    driver.do(Rerun(driver.operation(), run_id, succeeded=True, despite=None))
    assert launch(driver, run_id) == 2


def test_idempotent_work_is_retried_because_its_thread_was_cut_off():
    assert launch(*crash_after("returned 1", idempotent=True)) == 2
