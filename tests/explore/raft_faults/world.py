"""A whole cluster in one thread on virtual time: real replicas, real files, seeded faults, and an oracle."""

import math
import sqlite3
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from random import Random

from fencepost.cluster.entry import COMPARE, RAISE
from fencepost.cluster.errors import Applied, FailStop, NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.cluster.messages import Digests, Piece, VoterStatus, decode_frame
from fencepost.cluster.ports import Identity, Timing
from fencepost.cluster.raft.proposals import Outcome, OutcomeCallback
from fencepost.cluster.snapshot.compaction import DEFAULT_BOUNDS, Bounds
from fencepost.cluster.storage.disk_identity import Tables, create_disk, replacement_identity
from fencepost.cluster.storage.disk_space import unlimited_space
from tests import promises
from tests.explore.raft_faults.disk import Disk
from tests.explore.raft_faults.network import Network
from tests.explore.raft_faults.order import DurabilityChecker
from tests.explore.raft_faults.process import IO_ERROR, Killed, Process
from tests.explore.raft_faults.reads import Reads
from tests.explore.raft_faults.recording import Answered, Event, History, Sent
from tests.support.state_machine import AppendMachine, appended, last_position


def tables(home: Path) -> Tables:
    """Return initial tables for a restored cluster, with no commands applied."""
    path = home / "tables.db"
    if not path.exists():
        home.mkdir(exist_ok=True)
        with closing(sqlite3.connect(path)) as db:
            AppendMachine().create(db)
    return Tables(path, 1)


class World:
    """Voters, network, clients and invariant checks.

    Voters tick when due, as in production. With `extra_ticks` they also tick at every step. Those extra ticks must have
    no effect; otherwise the voter failed to schedule a wake-up.
    """

    def __init__(
        self,
        home: Path,
        seed: int,
        voters: int,
        bounds: Bounds = DEFAULT_BOUNDS,
        *,
        extra_ticks: bool = False,
        restored: bool = False,
    ) -> None:
        self.random, self.bounds, self.extra_ticks = Random(seed), bounds, extra_ticks
        self.installed = self.compacted = self.losses = self.replaced = self.rotten = 0
        self.damaged: set[str] = set()  # voters with unrepaired data loss
        self.cramped: set[str] = set()  # voters whose disks cannot hold a snapshot beside their tables
        self.now_s = 1000.0
        self.timing = Timing()
        self.names = [f"node{rank}" for rank in range(1, voters + 1)]
        members = {name: f"{rank:032x}" for rank, name in enumerate(self.names, start=1)}
        self.identities = {
            name: Identity("00000000-0000-4000-8000-000000000001", 1, name, members[name], members)
            for name in self.names
        }
        self.offsets = {name: self.random.uniform(0, 500) for name in self.names}
        self.steps_s = dict.fromkeys(self.names, 0.0)  # how far each host's wall clock has been set off
        self.home, self.prepared = home, 0
        self.history = History()
        self.order = DurabilityChecker(self.names)
        self.history.listeners.append(self.order.take)
        self.disks = {name: Disk(home / name, name, self.random, self.history) for name in self.names}
        for name in self.names:
            create_disk(self.disks[name].folder, self.identities[name], tables(home) if restored else None)
            self.disks[name].disk_id = members[name]
        self.versions = dict.fromkeys(self.names, 1)  # of the program that each starts next
        self.without_busy_window: set[str] = set()  # voters that run a release before 0.8.0
        self.free = dict.fromkeys(self.names, unlimited_space())
        self.live: dict[str, Process] = {}
        self.network = Network(self.random, self.live, self.history)  # type: ignore[arg-type]  # a dict is invariant
        self.violations = self.order.violations
        self.entries: dict[int, tuple[int, bytes]] = {}
        self.digests = self.order.digests
        self.leaders: dict[int, Process] = {}
        self.answers: dict[str, list[Outcome]] = {}
        self.answered = 0
        self.proposed_to: dict[str, Process] = {}
        self.acknowledged: set[str] = set()
        self.reads = Reads(self)
        self.refusals: list[tuple[float, Process, str]] = []  # (time, process, peer) of pending refused connections

    # ---- processes

    def start(self, name: str) -> None:
        """Start a voter without linking it. A failure other than an injected crash is a violation."""
        try:
            self.live[name] = Process(self, name)
        except Killed as death:
            self.disks[name].die(power=self._is_power_loss(death))
        except (FailStop, Exception) as error:  # noqa: BLE001 - any startup failure is a violation
            self.violations.append(f"{name} cannot start: {error!r}")

    def _is_power_loss(self, death: Killed) -> bool:
        """Return whether a crash is a power loss, drawing at random if it does not specify."""
        return self.random.random() < 0.5 if death.power is None else death.power

    def kill(self, name: str, *, power: bool = False) -> None:
        """Kill a voter immediately, apply the crash to its disk and close its links.

        Its host's kernel refuses later connections; after a power loss no kernel is left to refuse them.
        """
        process = self.live.pop(name)
        self.disks[name].die(power=power)
        log, checkpoint = process.log, process.checkpoint
        checkpoint.stop_scan()
        for store in (log, checkpoint):
            store.restart_guard.release()
        for file in (log._wal_flush, log._db, log._mark, checkpoint._db):
            file.close()
        for other in self.names:
            self.network.disconnect(name, other)
            if other in self.live and not power:
                self.refuse(other, name)

    def refuse(self, name: str, peer: str) -> None:
        """Schedule a notification to the voter `name` that `peer` refuses connections."""
        self.refusals.append((self.now_s + 0.05 * self.random.random(), self.live[name], peer))

    def swap_in_empty_disk(self, name: str) -> Disk:
        """Power off a voter and give it an empty replacement disk; return the old disk."""
        if name in self.live:
            self.kill(name, power=True)
        self.prepared += 1
        lost = self.disks[name]
        disk = self.disks[name] = Disk(self.home / f"{name}-{self.prepared}", name, self.random, self.history)
        cluster_id = self.identities[name].cluster_id
        identity = replacement_identity(
            cluster_id=cluster_id, name=name, disk_id=f"{1000 + self.prepared:032x}", members=self.names
        )
        create_disk(disk.folder, identity)
        disk.disk_id = identity.disk_id
        return lost

    def replace(self, asked: str, name: str, accepted: Callable[[], object] = lambda: None) -> list[Outcome]:
        """Ask voter `asked` to accept the current disk of `name`; return the list that receives the outcome."""
        answers: list[Outcome] = []

        def answer(outcome: Outcome) -> None:
            """Record the outcome, call `accepted` if it was applied, and report a repeated answer."""
            answers.append(outcome)
            if isinstance(outcome, Applied):
                accepted()
            if len(answers) > 1:
                self.violations.append(f"a wish to replace {name} was answered {len(answers)} times")

        try:
            self.live[asked].replica.replace(name, self.live[name].disk_id, answer)
        except NotApplied as error:
            answers.append(error)
        return answers

    def connect(self, one: str, two: str) -> None:
        """Link two voters if both are live and unlinked, and record their handshakes."""
        points = {name: process.point for name, process in self.live.items()}
        if self.network.connect(one, two, points):
            for name, peer in ((one, two), (two, one)):
                self.history.record(Sent(name, peer, self.live[name].replica.hello(bytes(16))))

    def connect_all(self) -> None:
        for rank, one in enumerate(self.names):
            for two in self.names[rank + 1 :]:
                self.connect(one, two)

    # ---- time

    def step(self, duration_s: float = 0.02) -> None:
        """Advance time, deliver due refusals and frames, and tick each live voter that is not stalled."""
        self.now_s += duration_s
        self.network.now_s = self.now_s
        due = [refusal for refusal in self.refusals if refusal[0] <= self.now_s]
        self.refusals = [refusal for refusal in self.refusals if refusal[0] > self.now_s]
        for _, process, peer in due:
            process.replica.on_connection_refused(peer)
        for name in self.names:
            process = self.live.get(name)
            if process is not None and process.stalled_until_s <= self.now_s:
                self.network.deliver_due(name)
                self.tick(process)

    def run(self, seconds: float) -> None:
        end_s = self.now_s + seconds
        while self.now_s < end_s:
            self.step()

    def run_until(self, condition: Callable[[], bool], seconds: float) -> bool:
        """Step until the condition holds or `seconds` pass; return whether it holds."""
        end_s = self.now_s + seconds
        while self.now_s < end_s and not condition():
            self.step()
        return condition()

    def tick(self, process: Process) -> None:
        """Perhaps run an executor job, then run a voter's due ticks and check it. Kill it on a crash or `FailStop`."""
        installed, first = process.replica._maintenance.snapshots_installed, process.log.first_index
        try:
            if not process.flushing:
                process.finish_flush_if_due()
            if process.executor.waiting and self.now_s >= process.disk_stalled_until_s and self.random.random() < 0.3:
                process.work()
            if self.extra_ticks and not process.due:
                self._tick_early(process)
            for _ in range(3):
                if not process.due or process.stalled_until_s > self.now_s:
                    break
                process.tick()
                if process.flushing:
                    break
                self.check(process)
        except Killed as death:
            self.kill(process.name, power=self._is_power_loss(death))
        except FailStop as error:
            if process.disk_error_countdown is None or IO_ERROR not in str(error):
                self.violations.append(f"{process.name} stopped: {error}")
            self.kill(process.name)
        else:
            if not process.flushing:
                self.check(process)
            self.installed += process.replica._maintenance.snapshots_installed - installed
            self.compacted += process.log.first_index > first

    def _tick_early(self, process: Process) -> None:
        """Tick a voter that is not due, and check that it had no work waiting.

        It may react to a finished thread or a change in disk space, and do opportunistic work: send its status or
        snapshot chunks, or raise the cluster version.
        """
        events: list[Event] = []
        replica, answered = process.replica, self.answered
        before = replica.leadership, replica.leader, process.dice.getstate()
        found, process.worked, last = (process.worked, replica._disk_space.full), False, process.log.last_index
        self.history.listeners.append(events.append)
        process.tick()
        self.history.listeners.remove(events.append)
        messages = [decode_frame(event.frame).message for event in events if isinstance(event, Sent)]
        early = [message for message in messages if not isinstance(message, VoterStatus | Digests | Piece)]
        raised = process.log.last_index > last and process.log.entries[-1].command[:1] in {RAISE, COMPARE}
        same = (replica.leadership, replica.leader, process.dice.getstate()) == before and self.answered == answered
        if (early or not same) and found == (False, replica._disk_space.full) and not raised:
            self.violations.append(f"{process.name} would have overslept: {early or 'it decided something'}")

    def free_disk_space(self, name: str) -> None:
        """Give a voter's disk its space back."""
        self.free[name] = unlimited_space()

    def leader(self) -> Process | None:
        """Return the live leader with the highest term, if any."""
        leaders = [process for process in self.live.values() if process.replica.leadership.role == "leader"]
        return max(leaders, key=lambda process: process.replica.leadership.term, default=None)

    # ---- clients

    def propose(
        self,
        name: str,
        size: int = 0,
        kind: str = "",
        within_s: float = math.inf,
        version: int = 1,
        then: OutcomeCallback = lambda _: None,
    ) -> str:
        """Propose a new command, prefixed with `kind` and padded by `size`; return its text, the key in `answers`."""
        op = f"{kind}op{len(self.answers) + 1}{'x' * size}"
        self.answers[op] = []
        process = self.live.get(name)
        if process is None:
            self.answers[op].append(NotApplied(NotAppliedReason.CLOSED, "the process is down"))
            return op
        self.proposed_to[op] = process
        try:
            process.replica.propose(op.encode(), partial(self._answer, op, then), within_s, version)
        except NotApplied as error:
            self._answer(op, then, error)
        return op

    def _answer(self, op: str, then: OutcomeCallback, outcome: Outcome) -> None:
        """Record a proposal's outcome, add an acknowledgement to the history, and pass the outcome to `then`."""
        self.answers[op].append(outcome)
        self.answered += 1
        if isinstance(outcome, Applied):
            self.acknowledged.add(op)
            self.history.record(Answered(self.proposed_to[op].name, outcome))
        then(outcome)

    # ---- invariants

    def check(self, process: Process) -> None:
        """Record violations by a voter after a tick: divergent entries or digests, stale reads or invalid leadership."""
        name, applied = process.name, process.checkpoint.applied_index
        if process.log.may_vote and process.log.corruption is None:
            self.damaged.discard(name)
        if process.checkpoint.is_placeholder:  # the voter has marked its tables invalid
            if not self.disks[name].changed and name not in self.cramped:
                self.violations.append(f"{name} does not believe its tables, and nobody has changed them")
            return
        for index in range(max(process.checked, process.log.first_index) + 1, applied + 1):
            entry = process.log.entry(index)
            mine = (entry.term, entry.command)
            if self.entries.setdefault(index, mine) != mine:
                self.violations.append(f"{name} applied {mine} at {index}, others {self.entries[index]}")
        process.checked = applied
        self.violations += promises.check_digests(self.digests, name, applied, process.checkpoint.digest)
        if not process.checkpoint.entries_in_trial:  # a trial batch blocks reads
            with process.faults_suspended():
                self._read(process)
        leadership = process.replica.leadership
        if leadership.role == "leader" and self.leaders.setdefault(leadership.term, process) is not process:
            self.violations.append(f"term {leadership.term} has two leaders, {name} is one")
        if leadership.role == "leader" and not process.replica._rights.may_vote:
            self.violations.append(f"{name} leads from a disk that nobody has accepted")

    def _read(self, process: Process) -> None:
        """Perform and check the confirmed reads, and check the state machine's committed position."""
        self.reads.finish_confirmed(process)
        readers_see = process.checkpoint.read(last_position)
        if process.machine.disagrees_with(readers_see):
            self.violations.append(
                f"{process.name} tells of {process.machine.committed_position}, readers see {readers_see}"
            )

    def converged(self) -> bool:
        """Ask voters to catch up; return whether there is a leader and all are up and have applied equally long logs."""
        for process in self.live.values():
            process.replica.catch_up()
        ends = {process.log.last_index for process in self.live.values()}
        applied = {process.checkpoint.applied_index for process in self.live.values()}
        return self.leader() is not None and len(self.live) == len(self.names) and ends == applied and len(ends) == 1

    def check_at_end(self) -> None:
        """After healing, record violations: unequal states, lost or repeated commands, missing or repeated answers."""
        states = {name: process.replica.read(appended) for name, process in self.live.items()}
        state = states[min(states)]
        if len({process.checkpoint.cluster_version for process in self.live.values()}) != 1:
            self.violations.append("cluster versions differ")
        named = "SELECT name, disk_id, since FROM cluster_disk ORDER BY name, since"
        if (
            len(
                {tuple(process.replica.read(lambda db: db.execute(named).fetchall())) for process in self.live.values()}
            )
            > 1
        ):
            self.violations.append("voters remember different disks")
        if any(other != state for other in states.values()):
            self.violations.append("states differ")
        if len(set(state)) != len(state):
            self.violations.append("a command was applied twice")
        for op, outcomes in self.answers.items():
            self._check_answers(op, outcomes, state)
        self.reads.check_at_end(state)

    def _check_answers(self, op: str, outcomes: list[Outcome], state: list[str]) -> None:
        """Check that a command was answered once, unless its voter died, and that the answer matches `state`."""
        process = self.proposed_to.get(op)
        died = process is not None and self.live.get(process.name) is not process
        if len(outcomes) > 1 or (not outcomes and not died):
            self.violations.append(f"{op[:9]} was answered {len(outcomes)} times")
        for outcome in outcomes:
            match outcome:
                case Applied(result=[int(position), _]):
                    if state[position - 1 : position] != [op]:
                        self.violations.append(f"acknowledged {op[:9]} is lost")
                case NotApplied():
                    if op in state:
                        self.violations.append(f"denied {op[:9]} was applied")
                case OutcomeUnknown():
                    pass
                case _:
                    self.violations.append(f"{op[:9]} was answered {outcome!r}")


def cluster(home: Path, voters: int = 3, seed: int = 7, bounds: Bounds = DEFAULT_BOUNDS) -> tuple[World, Process]:
    """Start a cluster and run it until it converges; return the world and its leader."""
    world = World(home, seed, voters, bounds)
    for name in world.names:
        world.start(name)
    world.connect_all()
    assert world.run_until(lambda: world.leader() is not None and world.converged(), 5.0)
    leader = world.leader()
    assert leader is not None
    return world, leader


def others(world: World, process: Process) -> list[str]:
    return [name for name in world.names if name != process.name]


def heal(world: World) -> None:
    """Start and link all voters, and assert that they converge with no violations."""
    for name in world.names:
        if name not in world.live:
            world.start(name)
    world.connect_all()
    assert world.run_until(world.converged, 20.0)
    world.check_at_end()
    assert world.violations == []
