"""Counts the Unknown runs that killing a worker leaves, while its slots are busy with trivial tasks."""

import sys
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random
from typing import Final

from bench.support import clients, noop_tasks, runners
from bench.support.builds import Build
from bench.support.delays import THREE_ZONES
from bench.support.effects import Effects
from bench.support.processes import Failed
from bench.support.product import POLL_S, Product
from bench.support.table import table

KILLS: Final = 12
SLOTS: Final = 8
JOBS_PER_KILL: Final = 200
WARM_UP_JOBS: Final = 5 * SLOTS
SPREAD_S: Final = 0.1
"""Each kill is delayed by up to this long, so that it can fall on any step of a launch."""


def run(folder: Path, builds: Sequence[Build]) -> None:
    """Print each build's counts. Raises `Failed` if a job ran twice, or a kill left more Unknown runs than slots."""
    rows = []
    for number, build in enumerate(builds):
        unknown = _measure(folder / f"worker-kills{number}", build)
        rows.append([build.title, str(sum(unknown)), ", ".join(map(str, unknown))])
        if number == 0 and max(unknown) > SLOTS:
            raise Failed(f"a kill left {max(unknown)} Unknown runs on {SLOTS} slots")
    table(["build", f"Unknown after {KILLS} kills on {SLOTS} slots at {THREE_ZONES}", "by kill"], rows)


def _measure(folder: Path, build: Build) -> list[int]:
    """Return the number of Unknown runs that each kill added."""
    with runners.running(folder, runners.Setup(build, tls=True, delayed=True)) as voters:
        assert voters.delays is not None
        product = Product(voters, SLOTS, noop_tasks.WORKER, limit_pool=False)
        # Unknown runs keep their slots in the pool, which must not slow the later rounds.
        voters.post("/v1/apply", {"pools": [{"name": "default", "limit": KILLS * JOBS_PER_KILL}]})
        effects = Effects(folder)
        unknown: list[int] = []
        with voters.delays.applied(THREE_ZONES):
            for kill in range(KILLS):
                _kill_during_batch(voters, effects, kill)
                voters.processes.wait_for("the batch to finish", lambda: _is_idle(product), every_s=POLL_S)
                unknown.append(product.run_counts()["Unknown"] - sum(unknown))
        effects.check_none_ran_twice()
        return unknown


def _kill_during_batch(voters: runners.Runners, effects: Effects, kill: int) -> None:
    """Submit a batch, and kill and restart the worker once it is working through it."""
    processes = voters.processes
    before = effects.count()
    with clients.submitting(
        voters.default_client(), clients.Submission(JOBS_PER_KILL, first=kill * JOBS_PER_KILL)
    ) as submitted:
        processes.wait_for("the first jobs", lambda: effects.count() >= before + WARM_UP_JOBS)
        time.sleep(Random(kill).uniform(0, SPREAD_S))  # noqa: S311 - the same delays for every build
        processes.kill("worker")
        submitted.result()
    if effects.count() > before + JOBS_PER_KILL - SLOTS:
        raise Failed("the batch had run out before the kill, which would understate the count")
    processes.start("worker", [sys.executable, *noop_tasks.WORKER, str(voters.cluster / "worker.toml")])


def _is_idle(product: Product) -> bool:
    counts = product.run_counts()
    return counts["Pending"] + counts["Active"] == 0
