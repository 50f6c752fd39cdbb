"""What clients, the CLI and workers see when the voter that they list first fails."""

import json
import os
import signal
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from enum import Enum
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import Any, Final

from bench.support import failover_app
from bench.support.builds import Build
from bench.support.failover_site import CLIENT_CONFIG, CLIENTS, FENCEPOST, VOTERS, WORKERS, Site
from bench.support.processes import Failed
from bench.support.table import print_line, print_progress, table

MAX_TRIES: Final = 3
OUTAGE_S: Final = 6.0
LONG_OUTAGE_S: Final = 35.0
"""Longer than the silence after which an owner declares a worker's runs Unknown."""


class Fault(Enum):
    """How a voter fails."""

    NONE = "none"
    KILLED = "killed"
    RESTARTED = "restarted"
    SUSPENDED = "suspended"
    DROPS_PACKETS = "drops-packets"
    CUT_FROM_PEERS = "cut-from-peers"
    CUT_FROM_WORKERS = "cut-from-workers"
    NO_DNS_NAME = "no-dns-name"


ONLY_PEERS_REACH_IT: Final = frozenset({Fault.CUT_FROM_WORKERS, Fault.NO_DNS_NAME})


@dataclass(frozen=True, slots=True, kw_only=True)
class Observed:
    """The longest delays of one trial, and its errors. `role` is the voter's just before the fault."""

    role: str
    connected_s: float
    new_s: float
    command_s: float
    worker_start_s: float
    gap_s: float
    errors: int
    unknown_runs: int


def run(folder: Path, build: Build, faults: Sequence[Fault]) -> None:
    """Inject each fault into a follower and the owner, and print the delays."""
    if os.geteuid() != 0:
        print_line("Skipped: this scenario needs root, to create network namespaces.")
        return
    site = Site(folder / "failover", build)
    with site.running():
        normal = _observe_normal(site)
        rows = [["none", *_cells(normal, normal)]]
        for fault in faults:
            for role in ("follower", "owner"):
                rows.append([f"{role} {fault.value}", *_cells(_observe(site, role, fault), normal)])
                print_progress(" ".join(rows[-1]))
    delays = ["connected submit", "new client", "CLI", "worker start", "gap in starts"]
    table(["fault", *delays, "errors", "Unknown"], [*rows, ["target", "2", "2", "+2", "+2", "3", "0", "0"]])
    print_line(f"\nNormally, the CLI takes {normal.command_s:.1f} s, and a worker {normal.worker_start_s:.1f} s.")
    print_line("Where only its peers reach the owner, the target for every delay is 15 s.")


def _observe_normal(site: Site) -> Observed:
    """Return a trial without a fault, with the median start-up times of three, because they are noisy."""
    trials = [Trial(site, "follower", Fault.NONE, number).run() for number in range(3)]
    return replace(
        trials[-1],
        command_s=median(each.command_s for each in trials),
        worker_start_s=median(each.worker_start_s for each in trials),
    )


def _observe(site: Site, role: str, fault: Fault) -> Observed:
    for number in range(MAX_TRIES):
        seen = Trial(site, role, fault, number).run()
        if seen.role == role:
            return seen
        print_progress("an election came before the fault; repeating the trial")
    raise Failed("the owner keeps changing without a fault; use an idle machine")


def _cells(seen: Observed, normal: Observed) -> list[str]:
    return [
        f"{seen.connected_s:.1f}",
        f"{seen.new_s:.1f}",
        f"{seen.command_s - normal.command_s:+.1f}",
        f"{seen.worker_start_s - normal.worker_start_s:+.1f}",
        f"{seen.gap_s:.1f}",
        str(seen.errors),
        str(seen.unknown_runs),
    ]


class Trial:
    """One fault of one voter, with new clients and workers."""

    def __init__(self, site: Site, role: str, fault: Fault, number: int) -> None:
        owner = site.wait_until_healthy()
        self._site = site
        self._fault = fault
        self._voter = owner if role == "owner" else next(name for name in VOTERS if name != owner)
        self._name = f"{role}-{fault.value}-{number}"
        self._folder = site.folder / self._name
        self._outage_s = LONG_OUTAGE_S if role == "owner" and fault in ONLY_PEERS_REACH_IT else OUTAGE_S

    def run(self) -> Observed:
        """Measure the delays. Raises `Failed` unless every accepted job took effect exactly once."""
        site = self._site
        self._folder.mkdir()
        site.list_first(self._voter)
        self._start_worker("worker")
        program = (sys.executable, "-m", failover_app.__name__, CLIENT_CONFIG, self._name)
        with ThreadPoolExecutor() as pool:
            clients = pool.submit(site.run, CLIENTS, *program)
            try:
                site.processes.wait_for("the load", lambda: clients.done() or self._is_under_load())
                role = "owner" if site.wait_until_healthy() == self._voter else "follower"
                injected_s = time.monotonic()
                with self._outage():
                    began_s = time.monotonic()
                    self._start_worker("worker2")
                    commands_s = [self._time_command("trigger", f"bench/{self._name}"), self._time_command("status")]
                    self._wait_for_recovery(began_s)
                    ended_s = time.monotonic()
            finally:
                (self._folder / "stop").touch()
            clients.result()
        first_job_s = site.processes.wait_for("the new worker", lambda: self._read("first-job"))[0]
        site.processes.terminate("worker", "worker2")
        self._check_effects()
        starts_s = sorted(each for each in self._read("starts") if injected_s < each < ended_s)
        return Observed(
            role=role,
            connected_s=max(self._read("connected")),
            new_s=max(self._read("new")),
            command_s=max(commands_s),
            worker_start_s=first_job_s - began_s,
            gap_s=max(later - earlier for earlier, later in pairwise([injected_s, *starts_s, ended_s])),
            errors=len(self._read("errors")),
            unknown_runs=len(self._read("unknown")),
        )

    def _start_worker(self, name: str) -> None:
        options = ("--config", f"cluster/{name}.toml", "--tasks", failover_app.__name__)
        self._site.start(name, WORKERS, *FENCEPOST, "worker", *options)

    def _is_under_load(self) -> bool:
        return len(self._read("long-runs")) == failover_app.LONG_RUNS and bool(self._read("effects"))

    @contextmanager
    def _outage(self) -> Iterator[None]:
        site = self._site
        voter = self._voter
        peers = [name for name in VOTERS if name != voter]
        match self._fault:
            case Fault.KILLED:
                site.processes.kill(voter)
            case Fault.RESTARTED:
                site.processes.terminate(voter)
                site.start_voter(voter)
            case Fault.SUSPENDED:
                site.processes.signal(voter, signal.SIGSTOP)
            case Fault.DROPS_PACKETS:
                site.hosts.partition(voter, (*peers, WORKERS, CLIENTS))
            case Fault.CUT_FROM_PEERS:
                site.hosts.partition(voter, peers)
            case Fault.CUT_FROM_WORKERS:
                site.hosts.partition(voter, (WORKERS, CLIENTS))
            case Fault.NO_DNS_NAME:
                site.hosts.remove_name(voter)
            case Fault.NONE:
                pass
        yield
        site.hosts.repair()
        if self._fault is Fault.KILLED:
            site.start_voter(voter)
        site.processes.signal(voter, signal.SIGCONT)

    def _time_command(self, *arguments: str) -> float:
        started_s = time.monotonic()
        try:
            self._site.run(CLIENTS, *FENCEPOST, *arguments, "--config", CLIENT_CONFIG)
        except Failed as error:
            failover_app.record(str(self._folder), "errors", str(error))
        return time.monotonic() - started_s

    def _wait_for_recovery(self, began_s: float) -> None:
        """Let the outage last until both workers start jobs, so that the repair does not shorten their delays."""

        def is_over() -> bool:
            has_resumed = max(self._read("starts"), default=0) > began_s + self._outage_s
            has_recovered = has_resumed and bool(self._read("first-job"))
            return has_recovered or time.monotonic() > began_s + LONG_OUTAGE_S

        self._site.processes.wait_for("the end of the outage", is_over, every_s=failover_app.INTERVAL_S)

    def _check_effects(self) -> None:
        for error in self._read("errors"):
            print_progress(f"{self._name}: {error}")
        effects = Counter(self._read("effects"))
        for job_id in (*self._read("accepted"), *effects):
            if effects[job_id] != 1:
                raise Failed(f"job {job_id} took effect {effects[job_id]} times")

    def _read(self, name: str) -> list[Any]:
        """Return the values that the application has recorded under a name."""
        path = self._folder / name
        return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []
