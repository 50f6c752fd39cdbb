"""Submits one-off jobs to an in-memory checkpoint."""

from random import Random

from msgspec.structs import replace

from fencepost.models.jobs import JobBody
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.ids import uuid7
from fencepost.runner.management.definitions.job import job_spec
from fencepost.worker.protocol import TaskTarget

CHARGE = TaskTarget("charge", {"order": 42, "currency": "EUR"})


def submission(driver, job_id="Order-42", delay_ms=0, *, bounded=False, **fields):
    """Build, without applying it, a `SubmitJob` with a new idempotency key dated at the driver's current time."""
    body = JobBody(**{"namespace": "demo", "id": job_id, "call": CHARGE, "retention_s": 3_600, **fields})
    key = uuid7(driver.now_ms, Random(driver.keys))
    return SubmitJob(driver.operation(key), replace(job_spec(body, 0), schedule_id=key), delay_ms, bounded)


def succeed_with(driver, returned, job_id="Order-42", **fields):
    """Submit a job, and report its success with this value."""
    run_id = submit(driver, job_id, **fields).detail["run_id"]
    driver.claim(run_id)
    driver.admit(run_id)
    driver.finish(run_id, exit_code=None, returned=returned)


def submit(driver, *args, **fields):
    """Apply a `submission` with these arguments and return its result."""
    return driver.do(submission(driver, *args, **fields))
