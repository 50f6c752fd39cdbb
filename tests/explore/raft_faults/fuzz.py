"""One seeded Raft simulation: inject faults, heal, then check the invariants.

Run one by hand: `PYTHONHASHSEED=0 .venv/bin/python -m tests.explore.raft_faults.fuzz SEED [LAST_SEED]`.
"""

import logging
import math
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random
from unittest.mock import patch

import structlog

from fencepost.cluster.ports import Identity
from fencepost.cluster.raft import progress
from fencepost.cluster.snapshot.compaction import Bounds
from fencepost.cluster.storage.disk_identity import read_identity
from fencepost.cluster.storage.disk_space import RESERVE_BYTES
from tests.explore.raft_faults.corruption import corrupt_byte, corrupt_entry, roll_back_log
from tests.explore.raft_faults.disk import Disk
from tests.explore.raft_faults.long_work import LongCommand
from tests.explore.raft_faults.losses import Losses
from tests.explore.raft_faults.recording import files_watched
from tests.explore.raft_faults.world import World
from tests.support.memory_disk import MEMORY_DISK

FAULTY_S = 8.0
TIGHT = Bounds(
    every_entries=6, keep_entries=4, keep_bytes=300, piece_bytes=1024, window_pieces=3, stall_s=2.0, resume_s=4.0
)
"""Compaction about once a second, and a snapshot for whoever misses more than a handful of entries."""
VOTERS = (3, 3, 3, 5, 3, 3, 1, 3)  # by seed


class Faults:
    """Injects random faults at each step and schedules their repair."""

    def __init__(self, world: World, *, mostly_stalls: bool = False) -> None:
        """With `mostly_stalls`, other faults are rare, so that a leader lasts long enough to get ahead of its disk."""
        self._world, self._random = world, world.random
        self._stall_chance, self._rarity = (0.02, 0.2) if mostly_stalls else (0.008, 1.0)
        self.losses = Losses(world)
        self._later: list[tuple[float, Callable[[], object]]] = []
        self._corruption_random = Random(
            repr(world.random.getstate())
        )  # separate stream, so other faults are unaffected
        self._stall_random = Random(f"stalls {world.random.getstate()}")
        self._transfer_random = Random(f"transfers {world.random.getstate()}")
        self._busy_random = Random(f"long work {world.random.getstate()}")
        self._read_random = Random(f"reads {world.random.getstate()}")
        self._long_work_chance = self._busy_random.choice((0.0, 0.02))
        older_share = self._busy_random.choice((0.0, 0.5))
        world.without_busy_window = {name for name in world.names if self._busy_random.random() < older_share}
        self._long_commands: list[LongCommand] = []

    def step(self) -> None:
        """Run due repairs, draw and inject this step's faults, and schedule the restart of dead voters."""
        world, random = self._world, self._random
        due = [act for at_s, act in self._later if at_s <= world.now_s]
        self._later = [(at_s, act) for at_s, act in self._later if at_s > world.now_s]
        for act in due:
            act()
        self.losses.step()
        for chance, fault in (
            (0.3, self._clients),
            (0.02, self._cut_one),
            (0.008, self._cut_leader_off),
            (0.01, self._slow),
            (0.01, self._stall),
            (0.01, self._slow_disk),
            (0.01, self._step_clock),
            (0.005, self._break_disk),
            (0.012, self._kill),
            (0.004, self._resign),
            (0.006, self._fill),
            (0.006, self._hand_over),
            (0.006, self._reject_leader),
            (0.006, self._silence_one),
            (0.006, self._roll_back_log),
            (0.005, self._lose_disk),
            (0.002, self._find_old_disk),
        ):
            if random.random() < chance * (1.0 if fault in {self._clients, self._slow_disk} else self._rarity):
                leader = world.leader()
                fault(leader.name if leader else None)
        if random.random() < 0.001:
            self._kill_all()
        if self._corruption_random.random() < 0.004 * self._rarity:
            self._corrupt(lambda disk, _: corrupt_entry(disk.folder, self._corruption_random))
        if self._corruption_random.random() < 0.01 * self._rarity:
            self._corrupt(lambda disk, identity: corrupt_byte(disk, identity, self._corruption_random))
        if self._stall_random.random() < self._stall_chance:
            self._stall_disk()
        if self._busy_random.random() < self._long_work_chance:
            self._begin_long_work()
        self._begin_reads()
        self._stall_checkpoint()
        self._interrupt_transfers()
        for name in world.names:
            if name not in world.live and not any(getattr(act, "name", "") == name for _, act in self._later):
                self._after(1.5, _Restart(world, name))

    def _after(self, at_most_s: float, act: Callable[[], object]) -> None:
        """Schedule a repair after a random delay of up to `at_most_s`."""
        self._later.append((self._world.now_s + self._random.random() * at_most_s, act))

    def _clients(self, leader: str | None) -> None:
        """Propose one command or a burst, mostly to the leader."""
        random = self._random
        for _ in range(1 if random.random() < 0.85 else random.randint(3, 25)):
            name = leader if leader and random.random() < 0.8 else random.choice(self._world.names)
            kind = random.choices(("", "rival", "poison"), (90, 8, 2))[0]
            within_s = 0.15 * random.random() if random.random() < 0.1 else math.inf
            self._world.propose(name, size=random.randint(0, 60), kind=kind, within_s=within_s)

    def _begin_reads(self) -> None:
        """Often read from each voter that takes itself for the leader, also if it is new or deposed; rarely from others."""
        for process in self._world.live.values():
            chance = 0.3 if process.replica.leadership.role == "leader" else 0.01
            while self._read_random.random() < chance:
                self._world.reads.begin(process)

    def _cut_one(self, _: str | None) -> None:
        """Close a random link and reconnect it later."""
        links = self._world.network.links()
        if links:
            one, two = self._random.choice(links)
            self._world.network.disconnect(one, two)
            self._after(2.0, lambda: self._world.connect(one, two))

    def _interrupt_transfers(self) -> None:
        """Sometimes close a link that is carrying a snapshot, mostly for a moment."""
        world, random, leader = self._world, self._transfer_random, self._world.leader()
        for name, transfer in leader.replica._maintenance._sender._transfers.items() if leader else ():
            if transfer.acked and random.random() < 0.05:
                world.network.disconnect(leader.name, name)
                delay_s = random.choice((0.0, 0.1, 0.1, 1.0, 5.0)) * random.random()
                self._later.append((world.now_s + delay_s, partial(world.connect, leader.name, name)))

    def _cut_leader_off(self, leader: str | None) -> None:
        """Temporarily isolate the leader by closing or silencing all its links."""
        others = [name for name in self._world.names if leader and name != leader]
        half_open = self._random.random() < 0.5
        both_ways = self._random.random() < 0.5
        for other in others:
            if half_open:
                self._world.network.silence(str(leader), other)
                if both_ways:
                    self._world.network.silence(other, str(leader))
            else:
                self._world.network.disconnect(str(leader), other)
        self._after(3.0, lambda: self._reconnect(str(leader), others))

    def _reconnect(self, one: str, others: list[str]) -> None:
        """Close and reopen the links from one voter to the others."""
        for other in others:
            self._world.network.disconnect(one, other)
            self._world.connect(one, other)

    def _slow(self, _: str | None) -> None:
        """Temporarily add latency in one direction between two random voters."""
        if len(self._world.names) > 1:
            one, two = self._random.sample(self._world.names, 2)
            self._world.network.slow[one, two] = self._random.choice((0.1, 0.5, 1.5, 3.0))
            self._after(3.0, lambda: self._world.network.fast_again(one, two))

    def _stall(self, leader: str | None) -> None:
        """Pause a random voter, often the leader, for up to 1.5 s."""
        name = leader if leader and self._random.random() < 0.5 else self._random.choice(self._world.names)
        if name in self._world.live:
            self._world.live[name].stalled_until_s = self._world.now_s + 1.5 * self._random.random()

    def _begin_long_work(self) -> None:
        """Give the leader a command that stalls each voter in turn, sometimes for longer than the busy window."""
        if (leader := self._world.leader()) is not None:
            leader_s, followers_s = self._busy_random.choices((0.1, 1.0, 2.5, 6.0), (8, 8, 3, 1), k=2)
            self._long_commands.append(LongCommand(self._world, leader, leader_s, followers_s))

    def stop_long_work(self) -> None:
        """Keep the long commands that are still under way from stalling a healed cluster."""
        for command in self._long_commands:
            command.leader_s = command.followers_s = 0.0

    def _break_disk(self, leader: str | None) -> None:
        """Inject an I/O error. The voter must stop without acknowledging unstored data."""
        name = leader if leader and self._random.random() < 0.5 else self._random.choice(self._world.names)
        if name in self._world.live:
            self._world.live[name].disk_error_countdown = self._random.randint(1, 40)

    def _step_clock(self, _: str | None) -> None:
        """Step a host's wall clock by up to a century. Raft must not depend on it."""
        name = self._random.choice(self._world.names)
        self._world.steps_s[name] = self._random.choice((0.0, 3.0, -3.0, 1e4, -1e4, 3e9, -3e9))

    def _slow_disk(self, _: str | None) -> None:
        """Set a random voter's flush latency to a random value."""
        name = self._random.choice(self._world.names)
        if name in self._world.live:
            self._world.live[name].flush_s = self._random.choice((0.0, 0.03, 0.1, 0.4))

    def _stall_disk(self) -> None:
        """Stall a disk, mostly the leader's. Often its host, or every host, loses power before or soon after the end."""
        world, random, leader = self._world, self._stall_random, self._world.leader()
        process = leader if leader and random.random() < 0.8 else world.live.get(random.choice(world.names))
        if process is None:
            return
        duration_s = random.choice((0.3, 1.0, 4.0)) * random.uniform(0.5, 1)
        process.disk_stalled_until_s = max(process.disk_stalled_until_s, world.now_s + duration_s)
        self._maybe_cut_power(process.name, duration_s)

    def _stall_checkpoint(self) -> None:
        """Sometimes stall the leader's disk at a step of the WAL checkpoint that it is about to finish."""
        random, leader = self._stall_random, self._world.leader()
        if leader and leader.replica._maintenance._wals.can_finish and random.random() < 0.15:
            duration_s = random.choice((0.1, 0.3, 1.0, 4.0)) * random.uniform(0.5, 1)
            leader.coming_stall = random.choice((1, 2, 2)), duration_s
            self._maybe_cut_power(leader.name, duration_s)

    def _maybe_cut_power(self, stalled: str, duration_s: float) -> None:
        world, random = self._world, self._stall_random
        victims = random.choice(([], [], [], [stalled], world.names))

        def cut_power() -> None:
            for name in sorted(world.live.keys() & victims):
                world.kill(name, power=True)

        self._later.append((world.now_s + 1.1 * duration_s * random.random(), cut_power))

    def _kill(self, leader: str | None) -> None:
        """Kill a voter now, or at a random crash point in its next ticks."""
        name = leader if leader and self._random.random() < 0.5 else self._random.choice(self._world.names)
        process = self._world.live.get(name)
        if process is None:
            return
        if self._random.random() < 0.2:
            self._world.kill(name, power=self._random.random() < 0.5)
        else:
            process.crash_countdown = self._random.randint(1, 60)

    def _kill_all(self) -> None:
        """Kill all voters at once, half the time by power loss."""
        power = self._random.random() < 0.5
        for name in list(self._world.live):
            self._world.kill(name, power=power)

    def _lose_disk(self, leader: str | None) -> None:
        """Replace a voter's disk with an empty one."""
        others = [name for name in self._world.names if name != leader]
        if self._world.damaged:
            return  # one at a time
        self.losses.lose(self._random.choice(others if others and self._random.random() < 0.8 else self._world.names))

    def _find_old_disk(self, _: str | None) -> None:
        """Swap a lost disk back in, unless some voter has unrepaired data loss."""
        if not self._world.damaged:  # otherwise the rolled-back disk could not be tracked
            self.losses.old_disk()

    def _resign(self, leader: str | None) -> None:
        if leader:
            self._world.live[leader].replica.resign()

    def _fill(self, leader: str | None) -> None:
        """Fill a disk temporarily, so that every write fails."""
        name = leader if leader and self._random.random() < 0.5 else self._random.choice(self._world.names)
        self._world.free[name] = self._random.choice((0, RESERVE_BYTES - 1))
        self._after(3.0, lambda: self._world.free_disk_space(name))

    def _hand_over(self, leader: str | None) -> None:
        """Start a leadership transfer, and make the old leader resign within a second."""
        if leader:
            self._world.live[leader].replica.transfer_leadership()
            self._after(1.0, lambda: leader in self._world.live and self._world.live[leader].replica.resign())

    def _reject_leader(self, leader: str | None) -> None:
        """Temporarily make some followers' connections to the leader fail as if it had died."""
        others = [name for name in self._world.names if name != leader and name in self._world.live]
        for other in others if leader else ():
            if self._random.random() < 0.6:
                self._world.network.disconnect(str(leader), other)
                self._world.refuse(other, str(leader))
                self._after(2.0, partial(self._world.connect, str(leader), other))

    def _silence_one(self, _: str | None) -> None:
        """Drop one direction of a link until it reconnects."""
        links = self._world.network.links()
        if links:
            one, two = self._random.choice(links)
            if self._random.random() < 0.5:
                one, two = two, one
            self._world.network.silence(one, two)
            self._after(3.0, lambda: self._reconnect(one, [two]))

    def _roll_back_log(self, _: str | None) -> None:
        """Kill a voter and roll back synced data in its raft.db. At most a minority is affected at once."""
        world, name = self._world, self._random.choice(self._world.names)
        too_many = len(world.damaged | {name}) > (len(world.names) - 1) // 2
        if name not in world.live or too_many or self.losses.waiting is not None:
            return
        world.kill(name, power=self._random.random() < 0.3)
        if roll_back_log(world.disks[name], self._random):
            world.damaged.add(name)
            world.losses += 1

    def _corrupt(self, change: Callable[[Disk, Identity], bool]) -> None:
        """Kill a voter and corrupt its disk. Skipped for a single voter, which would refuse to start."""
        world, name = self._world, self._corruption_random.choice(self._world.names)
        too_many = len(world.damaged | {name}) > (len(world.names) - 1) // 2
        if name not in world.live or too_many or self.losses.waiting is not None:
            return
        world.kill(name)
        disk = world.disks[name]
        if change(disk, read_identity(disk.folder)):
            world.damaged.add(name)
            world.rotten += 1
            disk.changed = True


class _Restart:
    """A callback that starts and connects a dead voter, sometimes upgrading it."""

    def __init__(self, world: World, name: str) -> None:
        self._world, self.name = world, name

    def __call__(self) -> None:
        if self.name not in self._world.live:
            known = self._world.versions[self.name]
            self._world.versions[self.name] = max(known, self._world.random.choice((1, 1, 2)))  # no downgrades
            self._world.start(self.name)
            for other in self._world.names:
                if other != self.name:
                    self._world.connect(self.name, other)


def run_seed(seed: int) -> tuple[list[str], World]:
    """Run one seed and return its violations and final state."""
    small = patch.multiple(progress, MAX_BATCH_BYTES=300, MAX_WINDOW_BYTES=1200)  # many batches from few entries
    with small, files_watched(), tempfile.TemporaryDirectory(dir=MEMORY_DISK) as home:
        size, extra_ticks = VOTERS[seed % len(VOTERS)], seed // len(VOTERS) % 2 == 1
        world = World(Path(home), seed, size, TIGHT, extra_ticks=extra_ticks, restored=seed % 7 == 3)
        _run_faults_and_heal(world, mostly_stalls=seed % 5 == 4)
        for name in list(world.live):
            world.kill(name)
        return world.violations, world


def _run_faults_and_heal(world: World, *, mostly_stalls: bool) -> None:
    """Start the cluster, inject faults for `FAULTY_S`, then heal and check it unless there was a violation."""
    for name in world.names:
        world.start(name)
    world.connect_all()
    world.run(1.0)
    world.network.replays = world.random.random() < 0.5
    faults = Faults(world, mostly_stalls=mostly_stalls)
    end_s = world.now_s + FAULTY_S
    while world.now_s < end_s and not world.violations:
        faults.step()
        world.step(0.005 + 0.035 * world.random.random())
    if not world.violations:
        faults.stop_long_work()
        _heal(world, faults.losses)


def _heal(world: World, losses: Losses) -> None:
    """Restart and reconnect all voters, then check convergence and progress."""
    world.network.slow.clear()
    for name in world.names:
        world.free_disk_space(name)
        if name in world.live:
            world.live[name].crash_countdown = world.live[name].disk_error_countdown = None
            world.live[name].stalled_until_s = world.live[name].flush_s = 0.0
            world.live[name].disk_stalled_until_s, world.live[name].coming_stall = 0.0, None
        else:
            world.start(name)
    for one, two in world.network.links():
        world.network.disconnect(one, two)
    world.connect_all()
    world.run(1.0)
    if not losses.settle(20.0):
        world.violations.append("a lost disk is not made good after healing")
        return
    if not world.run_until(world.converged, 20.0):
        world.violations.append("it does not come to rest after healing")
        return
    leader = world.leader()
    assert leader is not None
    op = world.propose(leader.name)
    read = world.reads.begin(leader)
    if not world.run_until(lambda: op in world.acknowledged and read.result is not None and world.converged(), 10.0):
        world.violations.append("no progress after healing")
    losses.check()
    world.check_at_end()


def replay_line(seed: int) -> str:
    return f"PYTHONHASHSEED=0 .venv/bin/python -m tests.explore.raft_faults.fuzz {seed}"


def quiet() -> None:
    """Suppress voter logging, which is too verbose for thousands of seeds."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))


def main(first: int, last: int) -> int:
    """Run a range of seeds with logging enabled and print violations."""
    bad = reads = acknowledged = installed = losses = replaced = 0
    for seed in range(first, last + 1):
        violations, world = run_seed(seed)
        acknowledged += len(world.acknowledged)
        reads += sum(read.result is not None for read in world.reads.all)
        installed += world.installed
        losses += world.losses
        replaced += world.replaced
        bad += bool(violations)
        for violation in violations[:5]:
            sys.stdout.write(f"seed {seed}: {violation}\n")
    sys.stdout.write(
        f"{last - first + 1} seeds, {acknowledged} acknowledged, {reads} reads, {installed} snapshots, "
        f"{losses} stores went back, {replaced} disks replaced, {bad} with violations\n"
    )
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), int(sys.argv[-1])))
