"""The whole product in one process on virtual time: voters, workers, hosts and a transcript."""

import json
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

from fencepost.cluster.errors import FailStop
from fencepost.cluster.ports import Identity
from fencepost.cluster.snapshot.compaction import Bounds
from fencepost.cluster.storage.disk_identity import create_disk
from fencepost.cluster.storage.disk_space import unlimited_space
from fencepost.worker.protocol import Claim, CommandTarget
from tests.explore.raft_faults.disk import Disk
from tests.explore.raft_faults.recording import History
from tests.explore.simulate.adoption.kubernetes import ELSEWHERE, Kubernetes
from tests.explore.simulate.backups import Backups
from tests.explore.simulate.bank.commands import CommandBank
from tests.explore.simulate.bursts.plans import BURST
from tests.explore.simulate.checker import Checker
from tests.explore.simulate.conditions import ConditionChecker
from tests.explore.simulate.coverage import Coverage
from tests.explore.simulate.engine import Behaviour, Machine, Work, draw_behaviour
from tests.explore.simulate.generations import Generations
from tests.explore.simulate.hosts import EPOCH_MS, HostClock, Killed
from tests.explore.simulate.loop import Lifetime, Loop, close_tasks
from tests.explore.simulate.network import Host, Network
from tests.explore.simulate.operators import FRESH
from tests.explore.simulate.plain_disk import PlainDisk
from tests.explore.simulate.plan import Plan
from tests.explore.simulate.receivers import Receivers
from tests.explore.simulate.refusals import Refusals
from tests.explore.simulate.tenants import principals
from tests.explore.simulate.timings import TIMINGS
from tests.explore.simulate.upgrades import Releases
from tests.explore.simulate.voter import IO_ERROR, Voter
from tests.explore.simulate.when import StateTrigger
from tests.explore.simulate.worker_process import WorkerProcess

CLUSTER_ID = "00000000-0000-4000-8000-000000000001"


@dataclass
class World:
    """Owns the simulated hosts, network and checkers, and starts and kills processes."""

    plan: Plan
    home: Path
    loop: Loop = field(default_factory=Loop)
    transcript: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.random = Random(f"{self.plan.seed} world")
        self.network = Network(self.loop, Random(f"{self.plan.seed} network"))
        self.checker = Checker(self)
        self.bank = CommandBank(self)
        self.backups = Backups(self)
        self.coverage = Coverage()
        self.receivers = Receivers(self)
        self.generations = Generations(self)
        self.timing = TIMINGS
        self.bounds = Bounds(every_entries=150, keep_entries=60, keep_bytes=60_000, stall_s=2.0)
        self._lifetimes: Counter[str] = Counter()
        self.voters = [f"node{rank}" for rank in range(1, self.plan.voters + 1)]
        self.workers = [f"worker{rank}" for rank in range(1, self.plan.workers + 1)]
        self.urls = [f"http://{name}" for name in self.voters]
        self.principals = {each.name: each for each in principals(self.workers, tenants=self.plan.tenants)}
        self.tokens = {name: f"{name:-<20}".encode() for name in self.principals}
        self.credentials = [(each, self.tokens[name]) for name, each in self.principals.items()]
        self.releases = Releases(self.plan.seed, self.voters, self.plan.version)
        self.live_voters: dict[str, Voter] = {}
        self.live_workers: dict[str, WorkerProcess] = {}
        self.dead: list[Lifetime] = []
        self.pause_s = 0.0  # extension of the fault phase
        self.outage_until_s = 0.0  # no process starts before this
        self.free = dict.fromkeys(self.voters, unlimited_space())
        self.network.reply_lost = self.checker.crashes.reply_lost
        self.network.matters = self.checker.crashes.matters
        self.disks_stall = self.plan.power  # until the faults end
        self.state_triggers: list[StateTrigger] = []
        self._make_hosts()
        self._make_disks()
        self.conditions = ConditionChecker(self)
        self.refusals = Refusals(self)

    def _make_hosts(self) -> None:
        hosts = [*self.voters, *self.workers, *(f"{name}b" for name in self.workers), "desk"]
        self.clocks = {
            name: HostClock(self.loop, self.random.uniform(0, 500), self.random.uniform(-0.5, 0.5)) for name in hosts
        }
        for name in hosts:
            self.network.hosts[name] = Host(name)
        self.machines = {name: Machine(self, name) for name in hosts if name.startswith("worker")}
        self.clocks[ELSEWHERE], self.machines[ELSEWHERE] = self.clocks["desk"], Machine(self, ELSEWHERE)
        self.kubernetes = Kubernetes(self, self.machines[ELSEWHERE])

    def _make_disks(self) -> None:
        members = {name: f"{rank:032x}" for rank, name in enumerate(self.voters, start=1)}
        self.history = History()
        self._disk_random = Random(f"{self.plan.seed} disks")
        self.disks: dict[str, Disk | PlainDisk] = {name: self.new_disk(name, name) for name in self.voters}
        for name in self.voters:
            create_disk(self.disks[name].folder, Identity(CLUSTER_ID, 1, name, members[name], members))

    def new_disk(self, name: str, folder: str) -> Disk | PlainDisk:
        """Return an empty disk for a voter."""
        if self.plan.power:
            return Disk(self.home / folder, name, self._disk_random, self.history)
        return PlainDisk(self.home / folder, name)

    # ---- helpers

    def next_incarnation(self, name: str) -> int:
        """Increment and return a host's start counter, which seeds the new process's randomness."""
        self._lifetimes[name] += 1
        return self._lifetimes[name]

    def draw_power_loss(self) -> bool:
        """Draw whether a crash is a power loss; never unless the plan allows it."""
        return self.plan.power and self.random.random() < 0.4

    def behaviour_of(self, claim: Claim) -> Behaviour:
        """Return the seeded behaviour of a claim's job. The schedule `FRESH` always succeeds."""
        if claim.schedule == FRESH:
            return Behaviour()
        binding = claim.binding
        if claim.schedule == BURST:
            lasts_s = Random(binding.run_id).choices((0.001, 0.03, 0.3), (58, 40, 2))[0]
            return Behaviour(submit_s=0.0, lasts_s=lasts_s, dies_with_worker=True)
        what = f"{self.plan.seed} {claim.schedule} {binding.occurrence.partition('/')[0]} {binding.attempt}"
        leftovers = self.plan.bank and isinstance(claim.target, CommandTarget)
        return draw_behaviour(Random(what), wild=self.plan.wild, leftovers=leftovers)

    def scope_of(self, name: str) -> frozenset[str] | None:
        """Return the namespaces that a credential is bound to; None for all."""
        return self.principals[name].namespaces

    def note(self, what: str, **about: Any) -> None:
        """Add a line to the transcript."""
        words = " ".join(f"{key}={_text(value)}" for key, value in about.items())
        self.transcript.append(f"{self.loop.now_s - 1000:8.3f} {what} {words}".rstrip())

    def start(self, name: str) -> None:
        """Start a host's process, unless it is running or an outage is in progress."""
        if (
            self.loop.now_s >= self.outage_until_s
            and name in self.network.hosts
            and name not in {**self.live_voters, **self.live_workers}
        ):
            self._start_voter(name) if name in self.voters else self._start_worker(name)

    def kill(self, name: str, *, power: bool = False) -> None:
        """Kill a host's process, if running. `power` makes it a power loss."""
        self.kill_voter(name, power=power)
        self.kill_worker(name, power=power)

    def synchronize_clocks(self) -> None:
        """Set all wall clocks to within 0.3 s of the latest clock or committed time."""
        reached_s = (self.checker.rows.head.get("now_ms", 0) - EPOCH_MS) / 1000 - self.loop.now_s
        latest_s = max(reached_s, *(clock.skew_s for clock in self.clocks.values()))
        for clock in dict.fromkeys(self.clocks.values()):
            clock.skew_s = latest_s + self.random.uniform(-0.3, 0.3)

    # ---- voters

    def _start_voter(self, name: str) -> None:
        voter = self.live_voters[name] = Voter(self, name)
        self.note("start", host=name, version=voter.version)
        try:
            voter.start()
        except Killed:
            return
        except (FailStop, Exception) as fault:  # noqa: BLE001 - a voter that cannot start is a finding
            self.checker.report(f"{name} cannot start: {fault!r}")

    def kill_voter(self, name: str, *, power: bool) -> None:
        """Kill a voter, if running, and apply the crash to its disk and connections."""
        voter = self.live_voters.pop(name, None)
        if voter is None or not voter.lifetime.alive:
            return
        self.note("power lost" if power else "killed", host=name)
        voter.lifetime.alive = False
        host = self.network.hosts[name]
        host.powered, host.serve = not power, None
        self.disks[name].die(power=power)
        self.network.died(host, voter.lifetime, power=power)
        self.dead.append(voter.lifetime)
        if isinstance(self.disks[name], Disk):
            self.loop.after(0.0, None, _close_stores, voter)

    def voter_ended(self, voter: Voter, why: str) -> None:
        """Kill a voter whose component exited, and report a violation unless an injected disk error caused it."""
        if not voter.lifetime.alive:
            return
        self.note("voter ends", host=voter.name, why=why)
        if voter.fuse.disk_error_countdown is None or IO_ERROR not in why:
            self.checker.report(f"{voter.name} ended: {why}")
        self.kill_voter(voter.name, power=False)

    # ---- workers

    def folder_of(self, host_name: str) -> Path:
        """Return where a worker's host keeps its ledger."""
        return self.home / f"{host_name}-data"

    def _start_worker(self, host_name: str) -> None:
        self.note("start", host=host_name)
        process = WorkerProcess(self, host_name, host_name.removesuffix("b"), self.folder_of(host_name))
        self.live_workers[host_name] = process

    def has_stopped(self, key: tuple[str, int], incarnation: str) -> bool:
        """Return whether an attempt's job is not running and its worker incarnation can no longer launch it."""
        work = self.work_of(key)
        if (work is not None and work.alive) or self.kubernetes.may_start(key):
            return False
        for process in self.live_workers.values():
            if process.worker.incarnation == incarnation:
                row = process.ledger.row(*key)
                return row is not None and row.state.value not in {"reserved", "consumed"}
        return True

    def kill_worker(self, host_name: str, *, power: bool) -> None:
        """Kill a worker, if running, apply the crash to its connections and jobs, and notify the checker."""
        process = self.live_workers.pop(host_name, None)
        if process is None or not process.lifetime.alive:
            return
        self.note("power lost" if power else "killed", host=host_name)
        process.lifetime.alive = False
        host = self.network.hosts[host_name]
        host.powered = not power
        self.network.died(host, process.lifetime, power=power)
        process.machine.worker_died(process.lifetime, power=power)
        self.checker.crashes.worker_died(process, process.open_ledger_rows())
        self.dead.append(process.lifetime)
        self.loop.after(0.0, None, process.close, process.disk.files_after_power_loss() if power else {})

    def attempt_moved(self, state: str, worker: str) -> None:
        """Schedule and remove the state triggers that match an attempt's new state and worker."""
        due = [when for when in self.state_triggers if when.state == state and when.worker in {"", worker}]
        for when in due:
            self.state_triggers.remove(when)
            self.loop.after(when.delay_s, None, when.act)

    def running_jobs(self) -> list[Work]:
        """Return the jobs that are running on any host."""
        return [work for machine in self.machines.values() for work in machine.works.values() if work.alive]

    def work_of(self, key: tuple[str, int]) -> Work | None:
        """Return an attempt's job, or None if it never started."""
        found = (machine.works.get(key) for machine in self.machines.values())
        return next((work for work in found if work is not None), None)

    # ---- the end

    def close(self) -> None:
        """Kill every process, and close all files, tasks and the loop."""
        self.refusals.end()
        for name in list(self.live_voters):
            self.kill_voter(name, power=False)
        for name in list(self.live_workers):
            self.kill_worker(name, power=False)
        self.loop.run_until_complete(_run_ready_callbacks())
        self.backups.close()
        for lifetime in self.dead:
            close_tasks(lifetime)
        self.loop.close()


async def _run_ready_callbacks() -> None:
    """Return immediately; running this lets the loop execute the callbacks that are already due."""


def _close_stores(voter: Voter) -> None:
    log, checkpoint = voter.log, voter.checkpoint
    if log is not None:
        checkpoint.stop_scan()
        for file in (log._wal_flush, log._db, log._mark, checkpoint._db):
            file.close()


def _text(value: object) -> str:
    """Format a value for the transcript."""
    if isinstance(value, tuple):
        return ".".join(map(str, value))
    return value if isinstance(value, str) and " " not in value else json.dumps(value, default=str)
