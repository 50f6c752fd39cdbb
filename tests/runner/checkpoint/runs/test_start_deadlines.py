"""A claim that was made in time gets no permit after the run's deadline or catch-up window."""

import pytest

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.attempt_ops import FenceOp
from fencepost.runner.schedule_spec import Retry
from fencepost.worker.protocol import WebhookTarget
from tests.support.checkpoint import HOUR_MS, owned_checkpoint, spec, webhook_checkpoint
from tests.support.jobs import submit


def scheduled(driver, window_ms):
    return driver, driver.create_run(1_000), 1_000 + window_ms


def job(**target):
    driver = webhook_checkpoint()
    return driver, submit(driver, deadline_s=90, **target).detail["run_id"], driver.now_ms + 90_000


RUNS = {
    # a driver, a Pending run, and the last millisecond at which it may start
    "command": lambda: scheduled(owned_checkpoint(), HOUR_MS),
    "webhook": lambda: scheduled(webhook_checkpoint(), 24 * HOUR_MS),
    "task_job": job,
    "webhook_job": lambda: job(call=None, webhook=WebhookTarget("ledger", "{}")),
}


@pytest.mark.parametrize("kind", RUNS)
def test_a_permit_is_granted_at_the_deadline(kind):
    driver, run_id, deadline_ms = RUNS[kind]()
    driver.claim(run_id)
    driver.now_ms = deadline_ms
    assert driver.admit(run_id).kind == "granted"


@pytest.mark.parametrize("kind", RUNS)
def test_a_permit_is_denied_after_the_deadline(kind):
    driver, run_id, deadline_ms = RUNS[kind]()
    driver.claim(run_id)
    driver.now_ms = deadline_ms + 1
    assert driver.admit(run_id).reason == "window_passed"
    driver.do(FenceOp(run_id, 1, "worker_asked", worker="w1"))
    assert (driver.states(run_id), driver.run(run_id).reason) == (("Skipped", "NotLaunched"), "missed_window")


@pytest.mark.parametrize("kind", RUNS)
def test_cluster_version_3_checks_only_task_jobs(monkeypatch, kind):
    driver, run_id, deadline_ms = RUNS[kind]()
    driver.claim(run_id)
    driver.now_ms = deadline_ms + 1
    monkeypatch.setattr(ops, "VERSION", 3)
    assert driver.admit(run_id).kind == ("denied" if kind == "task_job" else "granted")


def test_the_window_does_not_limit_the_retry_of_a_command():
    driver = owned_checkpoint(spec(retry=Retry(attempts=2)))
    run_id = driver.admitted(1_000)
    driver.finish(run_id, succeeded=False)
    driver.now_ms = 2 * HOUR_MS
    driver.claim(run_id, 2)
    assert driver.admit(run_id, 2, "x2").kind == "granted"
