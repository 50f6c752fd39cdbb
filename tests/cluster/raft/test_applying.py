"""Which committed entries are applied now: what a leader tried as a whole, and a follower's when it is time."""

from pathlib import Path

import pytest

from fencepost.cluster.entry import CONFIGURE, NO_OP, Change, encode_change
from fencepost.cluster.raft import applying
from fencepost.cluster.raft.applying import ApplyScheduler
from fencepost.cluster.storage import raft_db_schema
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.raft_db import LogStore
from tests.rigs.raft import ManualClock, identity
from tests.rigs.state_machine import AppendMachine, appended


class Bench:
    """A log of twenty entries of 100 bytes, and tables that follow it."""

    def __init__(self, home: Path) -> None:
        raft_db_schema.create(home / "raft.db", identity())
        self.log, self.clock = LogStore(home / "raft.db"), ManualClock()
        self.log.set_term(1, None)
        for index in range(2, 22):
            self.log.append(b"\x00%d" % index + b"x" * (99 - len(str(index))), index, 1)
        self.log.sync()
        self.checkpoint = CheckpointStore(home / "checkpoint.db", identity(), AppendMachine())
        self.applying = ApplyScheduler(self.log, self.checkpoint, self.clock.mono_s)

    def tick(self, committed: int, *, follows: bool = True) -> int:
        """Apply what is due, and return how much that was."""
        before = self.checkpoint.applied_index
        self.log.set_commit(committed)
        for entry in self.applying.entries_to_apply(follows=follows):
            self.checkpoint.apply(entry)
        return self.checkpoint.applied_index - before

    def pass_s(self, seconds: float) -> None:
        self.clock.mono += seconds


@pytest.fixture
def harness(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


def test_who_follows_nobody_applies_what_is_committed_at_once_and_nothing_beyond(harness: Bench) -> None:
    assert harness.tick(7, follows=False) == 6
    assert not harness.applying.must_apply_now(follows=False)
    assert harness.tick(7, follows=False) == 0


def test_what_is_committed_and_not_on_this_disk_waits(harness: Bench) -> None:
    harness.log.append(b"\x00late", 22, 1)
    assert harness.tick(22, follows=False) == 20
    harness.log.sync()
    assert harness.tick(22, follows=False) == 1


def test_a_tick_is_bounded_in_entries_and_in_bytes(harness: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(applying, "MAX_ENTRIES_PER_TICK", 5)
    assert harness.tick(21, follows=False) == 5
    monkeypatch.setattr(applying, "MAX_BYTES_PER_TICK", 250)
    assert harness.tick(21, follows=False) == 3
    monkeypatch.setattr(applying, "MAX_BYTES_PER_TICK", 1)
    assert harness.tick(21, follows=False) == 1, "at least one, or it never goes on"


def test_a_follower_lets_entries_lie_for_two_seconds_and_then_applies_all_of_them(
    harness: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(applying, "MAX_ENTRIES_PER_TICK", 3)
    assert harness.tick(4) == 0
    harness.pass_s(1.99)
    assert harness.tick(6) == 0
    harness.pass_s(0.01)
    assert [harness.tick(committed) for committed in (6, 9, 9)] == [3, 3, 2], "also what came while it was at it"
    harness.pass_s(9.0)
    assert harness.tick(10) == 0, "each set has its own time"
    harness.pass_s(2.0)
    assert harness.tick(10) == 1


def test_what_has_just_come_is_acknowledged_before_more_is_applied(harness: Bench) -> None:
    assert harness.tick(21) == 0, "it may lie"
    harness.pass_s(9.0)
    harness.log.append(b"\x00new", 22, 1)
    assert harness.tick(21) == 0, "the leader waits for an answer"
    assert harness.tick(21) == 20, "but not the tables for a leader that never rests"


def test_two_followers_seldom_apply_at_the_same_time(harness: Bench) -> None:
    harness.applying = ApplyScheduler(harness.log, harness.checkpoint, harness.clock.mono_s, deferral_factor=0.5)
    assert harness.tick(4) == 0
    harness.pass_s(1.0)
    assert harness.tick(4) == 3


def test_a_follower_is_never_far_behind(harness: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(applying, "MAX_DEFERRED_ENTRIES", 5)
    assert [harness.tick(5), harness.tick(6), harness.tick(7)] == [0, 5, 0]
    harness.applying = ApplyScheduler(
        harness.log, harness.checkpoint, harness.clock.mono_s, 300 / applying.MAX_DEFERRED_BYTES
    )
    assert [harness.tick(8), harness.tick(9)] == [0, 3], "entries of 100 bytes each"


def test_what_a_follower_lets_lie_is_less_than_half_a_second_of_work() -> None:
    """As it was measured: 0.2 ms for a run from its making to its end, in 1,118 bytes; 0.21 ms for a command that makes one."""
    assert applying.MAX_DEFERRED_BYTES / 1118 * 0.2e-3 < 0.45
    assert applying.MAX_DEFERRED_ENTRIES * 0.21e-3 < 0.45


def test_an_entry_that_says_who_counts_does_not_lie_and_a_no_op_does(harness: Bench) -> None:
    harness.log.append(NO_OP, 22, 1)
    harness.log.append(CONFIGURE + encode_change(Change("node2", "d" * 32, {})), 23, 1)
    harness.log.sync()
    harness.tick(21, follows=False)
    assert harness.tick(22) == 0
    assert harness.tick(23) == 2


def test_who_reads_has_all_that_is_committed_by_then_applied(harness: Bench) -> None:
    assert harness.tick(4) == 0
    assert harness.applying.catch_up() == 4
    assert harness.tick(4) == 3
    assert harness.tick(5) == 0, "nobody reads any more"


def try_out(harness: Bench, *indices: int) -> None:
    with harness.checkpoint.trial() as trial:
        for index in indices:
            assert trial.try_apply(harness.log.entry(index).command) is None


def test_a_batch_that_was_tried_is_applied_whole_however_large(harness: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(applying, "MAX_ENTRIES_PER_TICK", 2)
    try_out(harness, 2, 3, 4, 5, 6)
    assert harness.tick(1, follows=False) == 0
    assert harness.checkpoint.entries_in_trial == 5
    assert harness.tick(6, follows=False) == 5


def test_a_part_of_a_batch_that_is_committed_does_not_wait_for_the_rest(harness: Bench) -> None:
    """The rest may need it: a disk that an entry names counts once that entry is applied."""
    try_out(harness, 2, 3, 4)
    assert harness.tick(3, follows=False) == 2
    harness.checkpoint.write()
    assert len(harness.checkpoint.read(appended)) == 2, "nothing of the entry that is not committed"
    assert harness.tick(4, follows=False) == 1
    harness.checkpoint.write()
    assert len(set(harness.checkpoint.read(appended))) == 3
