"""A job's cost to the owner and its start delay, beside other work and in a cluster without any."""

import re
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from typing import Final

from bench.support import noop_tasks, runners
from bench.support.figures import MS
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.product import TIMEOUT_S, Product, sleep_until, timestamp
from bench.support.rig import DEFAULT_SLOTS
from bench.support.rounds import Comparison, alternate, at_most, print_comparisons
from bench.support.submit import RATE_LIMIT
from fencepost.models.jobs import MAX_SUBMITTED, SUBMIT_JOBS

JOBS: Final = 50
JOBS_PER_S: Final = 25
DUE_TOGETHER: Final = 20
"""More than the slots, so that the owner has to find the rest among the waiting runs."""
RUNNING: Final = 4_000


class Site:
    """A cluster with an idle worker, and a busy one that alone has the task `bench.blocked`."""

    def __init__(self, voters: runners.Runners, slots: int) -> None:
        """Start both workers, and occupy the busy one."""
        self._voters, self._ids = voters, map(str, count())
        self.product, self._owner = Product(voters, slots, noop_tasks.WORKER), leader_of(voters)
        self._starts = voters.cluster.parent / noop_tasks.CANARY_LOG
        voters.post("/v1/apply", {"pools": [{"name": "default", "limit": 2 * RUNNING}]})
        config = voters.cluster / "worker2.toml"
        config.write_text(re.sub(r"(?m)^slots = \d+$", "slots = 1", config.read_text(encoding="utf-8")))
        worker = ("-m", "fencepost", "worker", "--tasks", "bench.support.busy_tasks", "--config", str(config))
        voters.processes.start("busy", [sys.executable, *worker])
        self.submit(1, "bench.blocked")
        self.wait_for(Active=1)

    def submit(self, jobs: int, task: str, namespace: str = "bench", **fields: object) -> None:
        for first in range(0, jobs, MAX_SUBMITTED):
            job = {"namespace": namespace, "call": {"task": task}, **fields}
            batch = [{"id": next(self._ids), **job} for _ in range(min(MAX_SUBMITTED, jobs - first))]
            self._voters.post(SUBMIT_JOBS.path, {"jobs": batch}, first=self._owner)

    def wait_for(self, **runs: int) -> None:
        """Wait until these states have exactly these numbers of runs."""
        counts = self.product.run_counts
        self._voters.processes.wait_for(f"{runs}", lambda: runs.items() <= counts().items(), TIMEOUT_S, 0.25)

    def owner_ms_per_job(self) -> float:
        """Return the owner's whole CPU time per job, for jobs that arrive one at a time."""
        term, self._owner = self._voters.term(), leader_of(self._voters)
        before, cpu_s = self.product.run_counts(), partial(self._voters.processes.cpu_s, self._owner)
        first_s, used_s = time.time(), cpu_s()
        for n in range(JOBS):
            self.submit(1, "bench.noop")
            sleep_until(first_s + (n + 1) / JOBS_PER_S)
        used_s = cpu_s() - used_s
        if self._voters.term() != term:
            raise Failed("the owner changed; repeat on a quiet machine")
        if self.product.run_counts()["Pending"] < before["Pending"]:
            raise Failed("the retries stopped waiting, as they do after a minute; request fewer --rounds")
        self.wait_for(Succeeded=before["Succeeded"] + JOBS)
        return MS * used_s / JOBS

    def start_delay_ms(self) -> float:
        """Return how late the last of `DUE_TOGETHER` jobs starts, as the median of five tries."""
        delays_s = []
        for _ in range(5):
            self._starts.write_bytes(b"")
            due_s = round(time.time() + 0.2, 3)
            self.submit(DUE_TOGETHER, "bench.canary", at=timestamp(due_s))
            self._voters.processes.wait_for("the jobs", lambda: self._starts.read_bytes().count(b"\n") == DUE_TOGETHER)
            delays_s.append(float(self._starts.read_bytes().split()[-1]) - due_s)
        return MS * median(delays_s)


def _backlogs(site: Site, namespaces: int = 11, jobs: int = 500) -> None:
    for n in range(namespaces):
        site.submit(jobs, "bench.blocked", f"team{n}" if n else "bench")
    site.wait_for(Pending=namespaces * jobs)


def _waiting_retries(site: Site) -> None:
    site.submit(400, "bench.fails_once", retry={"attempts": 2, "backoff_ms": 500})
    site.submit(1, "bench.noop")  # it starts after their first attempts
    site.wait_for(Succeeded=1, Pending=400)


def _idle_namespaces(site: Site) -> None:
    fields = {"name": "yearly", "cron": "0 0 1 1 *", "call": {"task": "bench.noop"}}
    site.product.apply_schedules([{"namespace": f"team{n}", **fields} for n in range(200)])


def _running_attempts(site: Site) -> None:
    site.submit(RUNNING, "bench.long")
    site.wait_for(Active=RUNNING + 1)


def run(folder: Path, rounds: int, backlog: int) -> None:
    """Start a cluster for each kind of other work, and measure it in turn with one that has none."""
    folders, rows = (folder / f"blocked-work{n}" for n in count()), []
    loads: dict[str, Callable[[Site], None]] = {
        "backlogs in 11 namespaces": _backlogs,
        "400 waiting retries": _waiting_retries,
        "200 idle namespaces": _idle_namespaces,
        f"{RUNNING:,} running attempts": _running_attempts,
    }
    with _running(next(folders)) as alone:
        for title, load in loads.items():
            with _running(next(folders), RUNNING if load is _running_attempts else 0) as site:
                load(site)
                site.owner_ms_per_job()  # warms it up
                found = alternate(rounds, {title: site.owner_ms_per_job, "alone": alone.owner_ms_per_job})
            rows.append(Comparison(f"Owner CPU per job, ms: {title}", found[title], found["alone"], at_most(1.5), 1))
        with _running(next(folders)) as site:
            _backlogs(site, 1, backlog)
            ours, theirs = alternate(rounds, {"backlog": site.start_delay_ms, "alone": alone.start_delay_ms}).values()
        rows.append(Comparison(f"Start delay, ms: {backlog:,} waiting jobs of another task", ours, theirs, at_most(2)))
    print_comparisons("beside it", "alone", rows)


@contextmanager
def _running(folder: Path, further_slots: int = 0) -> Iterator[Site]:
    with runners.running(folder, runners.Setup(workers=2, rate_limit=RATE_LIMIT)) as voters:
        yield Site(voters, DEFAULT_SLOTS + further_slots)
        voters.processes.kill("worker", "busy", *voters.ports)
