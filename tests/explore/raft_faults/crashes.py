"""Injects every kind of crash at every storage operation of a scenario, then checks recovery.

Run many with `make simulate-crashes SEEDS=50`. The seed selects the scenario (every fourth has small disks) and the writes that are lost.
"""

import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

from fencepost.cluster.errors import FailStop
from fencepost.cluster.ports import Identity
from fencepost.cluster.snapshot.compaction import Bounds
from fencepost.cluster.snapshot.installer import recover_stores
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.checkpoint_db_file import QUARANTINE_FILE
from fencepost.cluster.storage.checkpoint_db_schema import PLACEHOLDER_DIGEST
from fencepost.cluster.storage.disk_space import RESERVE_BYTES
from fencepost.cluster.storage.page_checksums import PageChecksums
from fencepost.cluster.storage.raft_db import LogStore
from tests.explore.raft_faults.disk import Disk
from tests.explore.raft_faults.power import Content, torn_write, up_to, write_out
from tests.explore.raft_faults.process import Killed, Process
from tests.explore.raft_faults.recording import (
    CHECKPOINT,
    CHECKPOINT_WAL,
    RAFT,
    RAFT_WAL,
    SUMS,
    SUMS_MARK,
    Event,
    FileSynced,
    FolderSynced,
    LogView,
    LogWritten,
    Removed,
    Renamed,
    StateWritten,
    files_watched,
    log_view,
)
from tests.explore.raft_faults.world import World
from tests.support.memory_disk import MEMORY_DISK
from tests.support.state_machine import AppendMachine

BOUNDS = Bounds(every_entries=12, keep_entries=4, keep_bytes=600, piece_bytes=4096, window_pieces=3, stall_s=2.0)
SMALL_DISK_BOUNDS = replace(BOUNDS, piece_bytes=32 << 10, spare_bytes=32 << 10)
STORED = LogWritten | StateWritten | FileSynced | FolderSynced | Removed | Renamed
RANDOM_POWER_LOSSES = 2
"""How many power losses are drawn at each place, beside the fixed ones."""


@dataclass(frozen=True, slots=True)
class RecoveredState:
    """A voter's state after crash recovery."""

    log: LogView
    applied: int
    digest: bytes


class RecoveryCache:
    """Recovers crash images as at startup and replays the committed log, caching the results."""

    def __init__(self, home: Path, identities: dict[str, Identity]) -> None:
        self._home, self._identities = home, identities
        self._seen: dict[tuple, RecoveredState | str] = {}
        self.requests = 0

    @property
    def opened(self) -> int:
        """The number of distinct crash images that were recovered."""
        return len(self._seen)

    def recover(self, voter: str, image: Content) -> RecoveredState | str:
        """Return the recovered state, or the startup error."""
        self.requests += 1
        # Python caches the hash of a bytes object, and images share most of theirs.
        key = (voter, frozenset((name, hash(content)) for name, content in image.items()))
        if key not in self._seen:
            folder = self._home / "reopened"
            write_out(image, folder)
            try:
                _require_corruption_is_detected(folder)
                self._seen[key] = self._open(folder, self._identities[voter])
            except (FailStop, Exception) as error:  # noqa: BLE001 - any error would prevent startup
                self._seen[key] = repr(error)
            shutil.rmtree(folder)
        return self._seen[key]

    def _open(self, folder: Path, identity: Identity) -> RecoveredState:
        """Open and recover the stores in `folder`, apply the committed entries, and return the resulting state."""
        log = LogStore(folder / RAFT)
        try:
            checkpoint = CheckpointStore(folder / CHECKPOINT, identity, AppendMachine(), log.first_index)
            try:
                is_discarded = (folder / QUARANTINE_FILE).exists()
                assert is_discarded or not checkpoint.is_corrupt, "a sound checkpoint.db counts as corrupt"
                recover_stores(log, checkpoint)
                count = 0 if checkpoint.is_placeholder else max(0, log.commit_index - checkpoint.applied_index)
                for entry in log.entries_after(checkpoint.applied_index, count):
                    checkpoint.apply(entry)
                return RecoveredState(log_view(log._db), checkpoint.applied_index, checkpoint.digest)
            finally:
                checkpoint.close()
        finally:
            log.close()


def _require_corruption_is_detected(folder: Path) -> None:
    """Fail if a crash has left checksums that would accept a changed byte. The files end up unchanged."""
    path = folder / CHECKPOINT
    if not (path.exists() and (folder / SUMS).exists()):
        return  # the database is being created or replaced
    content = path.read_bytes()
    path.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    assert not PageChecksums(path).matches_file(), "a corrupt checkpoint.db would be accepted"
    path.write_bytes(content)


class CrashChecker:
    """Checks recovery from every kind of crash after each storage event.

    Attributes:
        crash_points: number of crash points visited.
        problems: violations, each with its crash point.
    """

    def __init__(self, world: World, random: Random, reopened: RecoveryCache) -> None:
        self._world, self._random, self._reopened = world, random, reopened
        self.crash_points = 0
        self.problems: list[str] = []
        self._before: dict[str, Content] = {}
        world.history.listeners.append(self._on_event)

    def _on_event(self, event: Event) -> None:
        """After a storage event, check recovery from each crash image. Other events are ignored."""
        if not isinstance(event, STORED):
            return
        self.crash_points += 1
        disk = self._world.disks[event.voter]
        now = disk.files.now()
        before = self._before.get(event.voter, now)
        for how, image in self._crash_images(disk, event, before, now):
            power = how.startswith("power")
            self._check_recovery(
                event, f"{how} at place {self.crash_points}, {type(event).__name__}", image, power=power
            )
        self._before[event.voter] = now

    def _crash_images(self, disk: Disk, event: Event, before: Content, now: Content) -> Iterator[tuple[str, Content]]:
        """Yield a description and the surviving files for each kind of crash during or after an event."""
        yield "kill -9", now
        yield "power loss of all that is not synced", disk.files.durable()
        yield "power loss that keeps only lengths", disk.files.lengths_only()
        for _ in range(RANDOM_POWER_LOSSES):
            yield "power loss", disk.files.after_power_loss(self._random)
        match event:
            case LogWritten():
                yield from self._torn_commit(before, now, RAFT_WAL)
            case StateWritten():
                yield from self._torn_commit(before, now, CHECKPOINT_WAL)
            case FileSynced(name=name) if name in {RAFT, CHECKPOINT}:
                yield from self._torn_checkpoint(before, now, name)
            case FileSynced(name=name) if name in {SUMS, SUMS_MARK} and name in before:
                yield "power loss within it", {**now, name: torn_write(self._random, before[name], now[name])}
            case _:
                pass

    def _torn_commit(self, before: Content, now: Content, name: str) -> Iterator[tuple[str, Content]]:
        """Yield an image in which a commit to the WAL `name` stops at a random byte."""
        old, new = before.get(name, b""), now.get(name, b"")
        place = self._random.randint(0, len(new))
        yield "kill -9 within it", {**now, name: up_to(place, old, new)}

    def _torn_checkpoint(self, before: Content, now: Content, name: str) -> Iterator[tuple[str, Content]]:
        """Yield images in which a synced WAL has been partly copied into the database `name`."""
        wal = f"{name}-wal"
        copying = {**now, wal: before.get(wal, b"")}
        old, new = before.get(name, b""), now[name]
        for how in ("kill -9", "power loss"):
            yield f"{how} within it", {**copying, name: torn_write(self._random, old, new)}

    def _check_recovery(self, event: Event, where: str, image: Content, *, power: bool) -> None:
        """Recover a crash image, and add a problem if startup fails or its log, term or digest is wrong."""
        found = self._reopened.recover(event.voter, image)
        if isinstance(found, str):
            self.problems.append(f"{event.voter} does not start after {where}: {found}")
            return
        order = self._world.order
        disk = order.disks[event.voter]
        allowed = [disk.log, disk.log_written] if power or "within" in where else [disk.log_written]
        if not any(self._log_matches(found.log, log) for log in allowed):
            self.problems.append(f"{event.voter} holds {found.log} after {where}, should be one of {allowed}")
        if found.log.term < disk.sent_term:
            self.problems.append(f"{event.voter} is in term {found.log.term} after {where}, spoke in {disk.sent_term}")
        if found.applied > found.log.last:
            self.problems.append(f"{event.voter} has applied {found.applied} after {where}, its log ends before")
        is_discarded = found.digest == PLACEHOLDER_DIGEST and found.log.in_doubt and event.voter in self._world.cramped
        if order.digests.get(found.applied, found.digest) != found.digest and not is_discarded:
            self.problems.append(f"{event.voter} has another digest at {found.applied} after {where}")

    def _log_matches(self, found: LogView, expected: LogView) -> bool:
        """Return whether a recovered log is the expected one, with any snapshot installation completed or abandoned."""
        if expected.installing is None:
            return found == expected
        index, term = expected.installing
        old = (found.first, found.terms, found.commit_index) == (expected.first, expected.terms, expected.commit_index)
        kept = expected.terms[index - expected.first + 1 :] if expected.term_at(index) == term else ()
        new = (found.first, found.terms) == (index, (term, *kept)) and found.commit_index >= index
        same_claims = (found.term, found.voted_for) == (expected.term, expected.voted_for)
        return same_claims and (old or new) and found.installing is None


def play_scenario(world: World) -> None:
    """Drive a cluster through elections, a log conflict, compaction, a snapshot, a handover and restarts."""
    for name in world.names:
        world.start(name)
    world.connect_all()
    _until(world, world.converged, "an election")
    first = _leader(world)
    _commit_commands(world, 5)
    _cut_off(world, first)
    late = next(name for name in world.names if name != _leader(world).name)
    world.kill(late, power=world.random.random() < 0.5)
    _compact_beyond(world, world.order.disks[late].log.last)
    world.start(late)
    world.connect_all()
    with _killed_at(world, late, world.random.randint(1, 20)):
        _until(world, lambda: _restart_and_check_snapshot(world, late) and world.converged(), "a snapshot")
    _leader(world).replica.transfer_leadership()
    _until(world, world.converged, "a handover")
    for name in world.names:
        world.kill(name, power=world.random.random() < 0.5)
        world.start(name)
        world.connect_all()
        _until(world, world.converged, "a restart")
    _commit_commands(world, 4)
    _until(world, world.converged, "rest")
    world.check_at_end()


def play_small_disks(world: World) -> None:
    """Rewrite files that cannot shrink, send a snapshot that neither side has room for, and shrink the files."""
    for name in world.names:
        world.start(name)
    world.connect_all()
    _until(world, world.converged, "an election")
    _commit_kinds(world, "fill", "empty")
    world.run(5.0)  # until every voter has saved its tables
    for name in world.names:
        world.kill(name)
        world.start(name)
        world.connect_all()
        assert world.live[name].checkpoint.can_shrink(), "the file was not rewritten"
        _until(world, world.converged, "a restart")
    _commit_kinds(world, "fill", "fill", "")
    late = next(name for name in world.names if name != _leader(world).name)
    world.run(5.0)
    world.kill(late)
    _compact_beyond(world, world.order.disks[late].log.last)
    world.free = _SmallDisks(world, capacity=_table_bytes(world, _leader(world).name) * 3 // 2)
    world.cramped.add(late)
    world.start(late)
    world.connect_all()
    _until(world, lambda: world.live[late].checkpoint.is_placeholder, "the tables to be deleted")
    with _killed_at(world, late, world.random.randint(1, 12)):
        _until(world, lambda: _restart_and_check_snapshot(world, late) and world.installed > 0, "a snapshot")
    _commit_kinds(world, "empty")
    _until(world, lambda: all(_table_bytes(world, name) < 100_000 for name in world.names), "the files to shrink")
    world.check_at_end()


class _SmallDisks:
    """The free space of disks that have `capacity` bytes for tables and snapshots, beyond the reserve."""

    def __init__(self, world: World, capacity: int) -> None:
        self._world, self._capacity = world, capacity

    def __getitem__(self, name: str) -> int:
        return RESERVE_BYTES + self._capacity - _table_bytes(self._world, name)


def _table_bytes(world: World, name: str) -> int:
    files = world.disks[name].folder.glob(f"{CHECKPOINT}*")
    return sum(each.stat().st_size for each in files if "-" not in each.name)


def _commit_kinds(world: World, *kinds: str) -> None:
    """Commit a command of each kind. Each is long enough to need a page after those of the one before."""
    ops = [world.propose(_leader(world).name, size=5_000, kind=kind) for kind in kinds]
    _until(world, lambda: world.acknowledged >= set(ops) and world.converged(), "work to be done")


@contextmanager
def _killed_at(world: World, name: str, place: int) -> Iterator[None]:
    """Kill a voter at its Nth storage operation, so that it restarts with unsynced data."""
    left = place

    def count(event: Event) -> None:
        """Count the voter's storage events, and raise `Killed` at the chosen one."""
        nonlocal left
        if event.voter == name and isinstance(event, STORED):
            left -= 1
            if left == 0:
                death = Killed()
                death.power = False
                raise death

    world.history.listeners.append(count)
    yield
    world.history.listeners.remove(count)


def _restart_and_check_snapshot(world: World, name: str) -> bool:
    """Restart a voter if it is down, and return whether its durable log starts after index 1."""
    if name not in world.live:
        world.start(name)
        world.connect_all()
    return name in world.live and world.order.disks[name].log.first > 1


def _cut_off(world: World, leader: Process) -> None:
    """Let a leader append entries that no follower gets; the next leader truncates them."""
    for name in world.names:
        if name != leader.name:
            world.network.disconnect(leader.name, name)
    for _ in range(4):
        world.propose(leader.name, size=30)
    _until(world, lambda: world.leader() not in {None, leader}, "another leader")
    _commit_commands(world, 3)
    world.connect_all()
    _until(world, world.converged, "the tail to give way")


def _compact_beyond(world: World, index: int) -> None:
    """Commit commands until the leader has compacted its log past `index`."""
    for _ in range(20):
        if _leader(world).log.first_index > index:
            return
        _commit_commands(world, 6)
        world.run(0.3)
    raise AssertionError("the log is not compacted")


def _commit_commands(world: World, count: int) -> None:
    """Propose `count` commands to the leader and run until all are acknowledged."""
    ops = [world.propose(_leader(world).name, size=10) for _ in range(count)]
    _until(world, lambda: world.acknowledged >= set(ops), "work to be done")


def _leader(world: World) -> Process:
    leader = world.leader()
    assert leader is not None
    return leader


def _until(world: World, condition: Callable[[], bool], what: str) -> None:
    """Run until the condition holds; fail after 20 virtual seconds."""
    assert world.run_until(condition, 20.0), f"timed out waiting for {what}: {world.violations[:3]}"


def run_scenario(seed: int, *, small_disks: bool = False) -> tuple[World, CrashChecker, RecoveryCache]:
    """Run one seed's scenario with crash injection. Violations are collected in the World and Crashes."""
    with files_watched(), tempfile.TemporaryDirectory(dir=MEMORY_DISK) as home:
        world = World(Path(home) / "world", seed, 3, SMALL_DISK_BOUNDS if small_disks else BOUNDS, restored=small_disks)
        reopened = RecoveryCache(Path(home), world.identities)
        crashes = CrashChecker(world, Random(seed), reopened)
        try:
            (play_small_disks if small_disks else play_scenario)(world)
        except AssertionError as stopped:
            crashes.problems.append(f"the story ends early: {stopped}")
        for name in list(world.live):
            world.kill(name)
        return world, crashes, reopened


def main(first: int, last: int) -> int:
    """Run a range of seeds and print violations."""
    bad = 0
    for seed in range(first, last + 1):
        world, crashes, reopened = run_scenario(seed, small_disks=seed % 4 == 0)
        problems = [*world.violations, *crashes.problems]
        bad += bool(problems)
        for problem in problems[:5]:
            sys.stdout.write(f"seed {seed}: {problem}\n")
        sys.stdout.write(
            f"seed {seed}: {crashes.crash_points} places, {reopened.requests} ways of dying, {reopened.opened} of them"
            f" different, {len(problems)} problems\n"
        )
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), int(sys.argv[-1])))
