"""The time from `submit` to the result on an idle cluster, and the idle CPU, against DBOS polling every 10 ms."""

import time
from collections.abc import Collection
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from typing import Final

from bench.peers import replicated
from bench.peers.procrastinate import WorkerConfig
from bench.peers.replicated import StartQueue
from bench.scenarios.submit_to_result import running_fencepost
from bench.support import clients, result_tasks
from bench.support.builds import Build
from bench.support.delays import THREE_ZONES
from bench.support.effects import Effects
from bench.support.figures import MS
from bench.support.job_queue import SETTLE_S
from bench.support.rounds import Figures, alternate, at_most, print_figures
from bench.support.table import print_line

MAX_JOBS: Final = 100
SLOTS: Final = 8
ARRIVALS_PER_S: Final = 2
"""At random times, so that the cluster is idle before most calls, and a poll can be in any phase."""
POLL_MS: Final = 10
IDLE_S: Final = 15.0
ROUND_TRIP: Final = "Median from submit to the result, ms"
IDLE_CPU: Final = "Idle CPU of servers and workers, ms per second"
TARGETS: Final = {ROUND_TRIP: at_most(0.8), IDLE_CPU: at_most(0.2)}


def run(folder: Path, rounds: int, build: Build, jobs: int, peer_names: Collection[str]) -> None:
    """Measure both systems in turn, and print their figures and ratios."""
    folders = (folder / f"round-trip{n}" for n in count())
    submission = clients.Submission(min(jobs, MAX_JOBS), per_call=1, jobs_per_s=ARRIVALS_PER_S)
    measure = partial(_measure, submission)
    ours = partial(running_fencepost, folders, build, SLOTS, result_tasks.WORKER)
    measurements = {f"Fencepost, {build.title}": partial(measure, ours, "bench.support.result_client")}
    with replicated.running(next(folders), {"dbos"}.intersection(peer_names)) as peers:
        if peers is not None:
            theirs = partial(peers.running_dbos, WorkerConfig(1, SLOTS), POLL_MS)
            title = f"DBOS, polling every {POLL_MS} ms"
            measurements[title] = partial(measure, theirs, "bench.peers.dbos_result_client")
        results = alternate(rounds, measurements)
    print_line(f"{submission.jobs} jobs, one at a time, at {THREE_ZONES}\n")
    print_figures(results, TARGETS)


def _measure(submission: clients.Submission, start: StartQueue, client_module: str) -> Figures:
    """Leave a new system idle, then submit each job and await its result. Raises `Failed` unless each ran once."""
    with start() as queue, queue.delays.applied(THREE_ZONES):
        effects = Effects(queue.workers.folder)
        time.sleep(SETTLE_S)
        cpu_before_s = queue.total_cpu_s()
        time.sleep(IDLE_S)
        idle_cpu_s = queue.total_cpu_s() - cpu_before_s
        timing = clients.submit(queue.client._replace(module=client_module), submission)
        effects.check_each_ran_once(submission.jobs)
    return {ROUND_TRIP: round(MS * median(timing.calls_s), 1), IDLE_CPU: round(MS * idle_cpu_s / IDLE_S, 1)}
