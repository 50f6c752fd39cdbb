"""Times jobs from the first submission to the last recorded result. Fencepost and its peers share this procedure."""

import time
from collections.abc import Callable, Mapping
from statistics import median
from typing import Final, NamedTuple

from bench.support import clients
from bench.support.delays import Condition, Delays
from bench.support.effects import Effects
from bench.support.figures import MS
from bench.support.processes import Failed, Processes
from bench.support.rounds import Figures

SETTLE_S: Final = 1.5
"""Lets new workers open their connections. DBOS also takes up to a second to notice a queue."""
TIMEOUT_S: Final = 1_800.0
POLL_S: Final = 0.1
EARLY_SHARE: Final = 0.02
"""The share of the jobs that has run when tables that are still filling are first analyzed."""
CLOCK_ERROR_S: Final = 0.01
RATE: Final = "Jobs/s, submission to result"
LATENCY: Final = "Median call, ms"
WORKER_CPU: Final = "Workers' CPU per job, µs"
TOTAL_CPU: Final = "Servers' and workers' CPU per job, µs"
BUSIEST_CPU: Final = "Busiest process's CPU per job, µs"


class JobQueue(NamedTuple):
    """A system without jobs, whose workers are running.

    Attributes:
        total_cpu_s: of the workers and the servers, without the proxy that adds the network's delay.
        cpu_s_by_pid: the same for each of their processes.
        last_result_s: given a number of jobs, returns the stored Unix time of the last result, or None until that
            many have succeeded.
        analyze: updates the query planner's statistics, which were gathered on empty tables.
        own_figures: returns the figures that only this system has, after the last result.
    """

    client: clients.Program
    workers: Processes
    worker_cpu_s: Callable[[], float]
    total_cpu_s: Callable[[], float]
    cpu_s_by_pid: Callable[[], Mapping[int, float]]
    delays: Delays
    last_result_s: Callable[[int], float | None]
    analyze: Callable[[], object] = lambda: None
    own_figures: Callable[[], Figures] = dict


def measure(queue: JobQueue, submission: clients.Submission, condition: Condition) -> Figures:
    """Submit and run the jobs. Raises `Failed` unless each takes effect once and is recorded as succeeded."""
    jobs = submission.jobs
    effects = Effects(queue.workers.folder)
    time.sleep(SETTLE_S)
    worker_before_s, total_before_s, each_before_s = queue.worker_cpu_s(), queue.total_cpu_s(), queue.cpu_s_by_pid()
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
    busiest_s = max(used_s - each_before_s.get(pid, 0) for pid, used_s in queue.cpu_s_by_pid().items())
    figures = {
        RATE: jobs / (finished_s - timing.started_s),
        "Until all were submitted, ms": MS * timing.elapsed_s,
        LATENCY: MS * median(timing.calls_s),
        WORKER_CPU: 1e6 * (queue.worker_cpu_s() - worker_before_s) / jobs,
        TOTAL_CPU: 1e6 * (queue.total_cpu_s() - total_before_s) / jobs,
        BUSIEST_CPU: 1e6 * busiest_s / jobs,
        **queue.own_figures(),
    }
    return {title: round(figure, 1) for title, figure in figures.items()}
