"""Scenarios whose results differ between cluster versions 10 and 11. As in `scenarios.py`, they assert nothing.

Release 0.10.0 runs them too, so they use only what it had.
"""

from fencepost.runner.checkpoint.ops.job_ops import CancelJob, PruneJobs
from tests.support.checkpoint import owned_checkpoint
from tests.support.jobs import submit

WEEK_S = 7 * 86_400


def removal_of_a_job_after_a_week():
    driver = owned_checkpoint()
    submit(driver, "a", delay_ms=1_000, retention_s=WEEK_S)
    driver.do(CancelJob(driver.operation(), "demo", "job:a"))
    driver.now_ms += WEEK_S * 1_000
    driver.do(PruneJobs(driver.now_ms, 1))


SCENARIOS = {
    removal_of_a_job_after_a_week: [()],
}
