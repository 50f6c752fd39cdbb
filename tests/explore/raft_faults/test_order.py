"""Nothing is sent, applied, compacted or installed before its sync, and the checker detects violations."""

from collections.abc import Callable
from pathlib import Path

import pytest

from fencepost.cluster.messages import Digests, Frame, encode_frame
from fencepost.cluster.raft.outbox import Outbox
from fencepost.cluster.raft.voter import Voter
from fencepost.cluster.snapshot.compaction import Bounds
from fencepost.cluster.storage.raft_db import LogStore
from tests.explore.raft_faults.disk import Unsynced
from tests.explore.raft_faults.order import DurabilityChecker
from tests.explore.raft_faults.process import Killed, Process
from tests.explore.raft_faults.recording import (
    Event,
    FileSynced,
    FolderSynced,
    LogView,
    LogWritten,
    Renamed,
    Sent,
    StateFound,
)
from tests.explore.raft_faults.world import World

BOUNDS = Bounds(every_entries=12, keep_entries=4, piece_bytes=4096)


def cluster(home: Path) -> tuple[World, Process]:
    world = World(home, 7, 3, BOUNDS)
    for name in world.names:
        world.start(name)
    world.connect_all()
    assert world.run_until(lambda: world.leader() is not None and world.converged(), 5.0)
    leader = world.leader()
    assert leader is not None
    return world, leader


def lives_a_while(home: Path) -> World:
    world = World(home, 7, 3, BOUNDS)
    for name in world.names:
        world.start(name)
    world.connect_all()
    world.run(2.0)
    late = next((name for name, each in world.live.items() if each.replica.leadership.role != "leader"), "node1")
    if late in world.live:
        world.kill(late)
    for _ in range(12):
        leader = world.leader()
        for _ in range(4 if leader else 0):
            world.propose(leader.name if leader else "")
        world.run(0.3)
    if late not in world.live:
        world.start(late)
    world.connect_all()
    world.run(2.0)
    return world


def test_a_correct_run_has_no_ordering_violations(tmp_path: Path) -> None:
    world = lives_a_while(tmp_path)
    assert world.violations == []
    assert world.installed == 1
    assert world.order.committed > 40
    assert len(world.acknowledged) > 30


# ---- what a process that was killed had written and not synced


def killed_at(world: World, name: str, kind: type, then: Callable[[], object]) -> None:
    """Kill a voter just after its next event of a kind, then go on without it."""

    def die(event: Event) -> None:
        if event.voter == name and isinstance(event, kind):
            death = Killed()
            death.power = False
            raise death

    world.history.listeners.append(die)
    then()
    world.history.listeners.remove(die)
    assert name not in world.live


def test_a_killed_voters_unsynced_writes_are_synced_before_it_sends_again(
    tmp_path: Path,
) -> None:
    """The next life reads it from the page cache, and would acknowledge what a power loss still takes."""
    world, leader = cluster(tmp_path)
    name = next(each for each in world.names if each != leader.name)
    world.propose(leader.name)
    killed_at(world, name, LogWritten, lambda: world.run(0.3))
    disk = world.order.disks[name]
    assert disk.log_written.last == disk.log.last + 1
    world.history.events.clear()
    world.start(name)
    assert disk.log.last == disk.log_written.last, "on disk before anything else"
    assert not any(isinstance(event, Sent) for event in world.history.events)
    world.connect_all()
    assert world.run_until(world.converged, 5.0)
    world.check_at_end()
    assert world.violations == []


def test_a_killed_voters_unsynced_directory_is_synced_before_compaction(tmp_path: Path) -> None:
    world, leader = cluster(tmp_path)
    name = next(each for each in world.names if each != leader.name)
    world.kill(name)
    while leader.log.first_index <= world.order.disks[name].log.last:
        for _ in range(6):
            world.propose(leader.name)
        world.run(0.5)
    world.start(name)
    world.connect_all()
    killed_at(world, name, Renamed, lambda: world.run(2.0))
    world.history.events.clear()
    world.start(name)
    # Opening the checkpoint syncs the directory too, but only to replace its checksums. Recovery must not rely on that.
    kinds = [type(event) for event in world.history.events if isinstance(event, StateFound | FolderSynced | LogWritten)]
    assert kinds[-3:] == [StateFound, FolderSynced, LogWritten]
    world.connect_all()
    assert world.run_until(world.converged, 5.0)
    world.check_at_end()
    assert world.violations == []


# ---- each rule, broken


def seen(world: World) -> str:
    return "\n".join(violation for violation in world.violations if violation.startswith("order: "))


def test_detects_a_log_that_is_never_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LogStore, "write", lambda _: False)
    assert "its disk is in 0" in seen(lives_a_while(tmp_path))


def test_detects_a_commit_without_a_flush(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.explore.raft_faults.disk.Flush.__call__", lambda _: None)
    assert "its disk is in 0" in seen(lives_a_while(tmp_path))


def test_detects_messages_released_before_the_sync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Outbox, "send_appends_early", Outbox.send_all)
    assert "acknowledges" in seen(lives_a_while(tmp_path))


def test_detects_a_batch_sent_before_its_term_is_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LogStore, "term_or_vote_unsynced", False)
    monkeypatch.setattr(Outbox, "send_appends_early", Outbox.send_all)
    assert "speaks in term" in seen(lives_a_while(tmp_path))


def test_detects_applying_unsynced_entries(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def apply_all(voter: Voter) -> None:
        for entry in voter._log.entries_after(voter.applied_index, 100):
            if entry.index <= voter.commit_index:
                voter._proposals.mark_applied(entry, voter._checkpoint.apply(entry))
                voter.applied_index = entry.index

    world, leader = cluster(tmp_path)
    late = next(name for name in world.names if name != leader.name)
    world.kill(late)
    for _ in range(3):
        world.propose(leader.name)
    world.run(0.5)
    world.start(late)
    monkeypatch.setattr(Voter, "_apply_committed", apply_all)
    world.connect_all()  # what it misses comes to it committed already
    world.run(1.0)
    assert "which its disk does not hold" in seen(world)


def test_detects_a_leader_that_counts_itself_too_early(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A leader that takes its whole log for synced counts what only the others hold."""
    world, leader = cluster(tmp_path)
    world.kill(next(name for name in world.names if name != leader.name))
    monkeypatch.setattr(leader.log, "write", leader.log.mark_flushed)
    world.propose(leader.name)
    world.run(0.5)
    assert "is committed, on disk it is at" in seen(world)


def test_detects_an_answer_before_the_result_is_readable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def answer_first(voter: Voter) -> None:
        for entry in voter.apply_scheduler.entries_to_apply(follows=voter._follows_leader):
            voter._proposals.mark_applied(entry, None)
            voter._proposals.deliver_outcomes()
            voter._checkpoint.apply(entry)
            voter.applied_index = entry.index

    monkeypatch.setattr(Voter, "_apply_committed", answer_first)
    assert "which no reader sees yet" in seen(lives_a_while(tmp_path))


def test_detects_compaction_beyond_the_durable_checkpoint(tmp_path: Path) -> None:
    world, leader = cluster(tmp_path)
    for _ in range(5):
        world.propose(leader.name)
    world.run(0.5)
    leader.log.compact_to(leader.checkpoint.applied_index)
    world.propose(leader.name)
    world.run(0.1)
    assert "on disk for certain" in seen(world)


@pytest.mark.parametrize(
    ("module", "words"),
    [
        ("fencepost.cluster.snapshot.installer", "forgets an installation before the new name is on disk"),
        ("fencepost.cluster.snapshot.copy", "installs a copy whose bytes are not synced"),
        ("fencepost.cluster.storage.checkpoint_db", "before its removal is on disk"),
    ],
)
def test_detects_each_missing_sync_in_an_installation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, module: str, words: str
) -> None:
    monkeypatch.setattr(f"{module}.fsync", Unsynced)
    assert words in seen(lives_a_while(tmp_path))


def test_detects_a_double_vote_and_a_decreasing_term(tmp_path: Path) -> None:
    world, leader = cluster(tmp_path)
    name = next(each for each in world.names if each != leader.name)
    disk = leader.log._db
    disk.execute("UPDATE raft_state SET voted_for = ?", (name,))
    leader.log._wal_flush()
    assert "changes its vote" in seen(world)
    disk.execute("UPDATE raft_state SET term = 0")
    leader.log._wal_flush()
    assert "goes back" in seen(world)


def test_a_file_that_is_synced_twice_changes_nothing() -> None:
    order = DurabilityChecker(["node1"])
    for log in (LogView(1, None, 1, 1, (0, 1, 1), None), LogView(2, None, 1, 1, (0, 2), None)):
        order.take(LogWritten("node1", log))
        order.take(FileSynced("node1", "raft.db-wal"))
    before = repr(order.disks)
    order.take(FileSynced("node1", "raft.db-wal"))
    order.take(FileSynced("node1", "checkpoint.db-wal"))
    assert (repr(order.disks), order.violations) == (before, [])


@pytest.mark.parametrize(("index", "violations"), [(1, 0), (2, 1)])
def test_a_digest_of_an_uncommitted_entry_is_a_violation(index, violations):
    checker = DurabilityChecker(["node1", "node2", "node3"])
    frame = Frame("session", 0, 0, 1, Digests(((index, bytes(32)),)))
    checker.take(Sent("node1", "node2", encode_frame(frame)))
    assert len(checker.violations) == violations
