"""Times jobs from the first submission to the last recorded result. Fencepost and its peers share this procedure."""

import time
from collections.abc import Callable
from typing import Final, NamedTuple

from bench.support import clients
from bench.support.delays import Condition, Delays
from bench.support.effects import Effects
from bench.support.processes import Failed, Processes

SETTLE_S: Final = 1.5
"""Lets new workers open their connections. DBOS also takes up to a second to notice a queue."""
TIMEOUT_S: Final = 1_800.0
POLL_S: Final = 0.1
EARLY_SHARE: Final = 0.02
"""The share of the jobs that has run when tables that are still filling are first analyzed."""
CLOCK_ERROR_S: Final = 0.01


class JobQueue(NamedTuple):
    """A system without jobs, whose workers are running.

    Attributes:
        last_result_s: given a number of jobs, returns the stored Unix time of the last result, or None until that
            many have succeeded.
        analyze: updates the query planner's statistics, which were gathered on empty tables.
    """

    client: clients.Program
    workers: Processes
    delays: Delays
    last_result_s: Callable[[int], float | None]
    analyze: Callable[[], object] = lambda: None


class Result(NamedTuple):
    """The rate from the first submission to the last result, and the seconds until the last submission returned."""

    jobs_per_s: float
    submit_s: float


def measure(queue: JobQueue, submission: clients.Submission, condition: Condition) -> Result:
    """Submit and run the jobs. Raises `Failed` unless each takes effect once and is recorded as succeeded."""
    jobs = submission.jobs
    effects = Effects(queue.workers.folder)
    time.sleep(SETTLE_S)
    with queue.delays.applied(condition), clients.submitting(queue.client, submission) as submitted:
        queue.workers.wait_for(
            "the first jobs", lambda: submitted.done() or effects.count() > EARLY_SHARE * jobs, TIMEOUT_S
        )
        if not submitted.done():
            queue.analyze()
        timing = submitted.result()
        queue.analyze()
        # Status queries would slow the systems unequally, so there are none until every job has run.
        queue.workers.wait_for("the jobs to run", lambda: effects.count() >= jobs, TIMEOUT_S, POLL_S)
        finished_s = queue.workers.wait_for("the results", lambda: queue.last_result_s(jobs), every_s=POLL_S)
    effects.check_each_ran_once(jobs)
    if finished_s < effects.last_s() - CLOCK_ERROR_S:
        raise Failed("the stored time of the last result is before the last job ran, which would overstate the rate")
    return Result(round(jobs / (finished_s - timing.started_s), 1), round(timing.elapsed_s, 3))
