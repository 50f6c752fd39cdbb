"""When committed entries are applied: as a whole trial on the leader, and deferred on a follower."""

from pathlib import Path

import pytest

from fencepost.cluster.entry import CONFIGURE, NO_OP, Change, encode_change
from fencepost.cluster.raft import applying
from fencepost.cluster.raft.applying import ApplyScheduler
from fencepost.cluster.storage import raft_db_schema
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.raft_db import LogStore
from tests.support.raft import ManualClock, identity
from tests.support.state_machine import AppendMachine, appended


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


def test_a_non_follower_applies_committed_entries_immediately(harness: Bench) -> None:
    assert harness.tick(7, follows=False) == 6
    assert not harness.applying.must_apply_now(follows=False)
    assert harness.tick(7, follows=False) == 0


def test_committed_entries_are_not_applied_before_they_are_on_disk(harness: Bench) -> None:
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


def test_a_follower_defers_applying_for_two_seconds_then_applies_everything(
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


def test_new_entries_are_acknowledged_before_more_are_applied(harness: Bench) -> None:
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


def test_deferred_entries_are_less_than_half_a_second_of_work() -> None:
    """As it was measured: 0.2 ms for a run from its making to its end, in 1,118 bytes; 0.21 ms for a command that makes one."""
    assert applying.MAX_DEFERRED_BYTES / 1118 * 0.2e-3 < 0.45
    assert applying.MAX_DEFERRED_ENTRIES * 0.21e-3 < 0.45


def test_a_no_op_is_deferred_but_a_configuration_entry_is_not(harness: Bench) -> None:
    harness.log.append(NO_OP, 22, 1)
    harness.log.append(CONFIGURE + encode_change(Change("node2", "d" * 32, {})), 23, 1)
    harness.log.sync()
    harness.tick(21, follows=False)
    assert harness.tick(22) == 0
    assert harness.tick(23) == 2


def test_a_read_applies_all_committed_entries(harness: Bench) -> None:
    assert harness.tick(4) == 0
    assert harness.applying.catch_up() == 4
    assert harness.tick(4) == 3
    assert harness.tick(5) == 0, "nobody reads any more"


def try_out(harness: Bench, *indices: int) -> None:
    with harness.checkpoint.trial() as trial:
        for index in indices:
            assert trial.try_apply(harness.log.entry(index).command) is None


def test_a_trial_batch_is_applied_whole_regardless_of_size(harness: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(applying, "MAX_ENTRIES_PER_TICK", 2)
    try_out(harness, 2, 3, 4, 5, 6)
    assert harness.tick(1, follows=False) == 0
    assert harness.checkpoint.entries_in_trial == 5
    assert harness.tick(6, follows=False) == 5


def test_the_committed_part_of_a_batch_is_applied_without_the_rest(harness: Bench) -> None:
    """The rest may need it: a disk that an entry names counts once that entry is applied."""
    try_out(harness, 2, 3, 4)
    assert harness.tick(3, follows=False) == 2
    harness.checkpoint.write()
    assert len(harness.checkpoint.read(appended)) == 2, "nothing of the entry that is not committed"
    assert harness.tick(4, follows=False) == 1
    harness.checkpoint.write()
    assert len(set(harness.checkpoint.read(appended))) == 3


def test_a_tick_is_bounded_in_time(harness: Bench) -> None:
    harness.log.set_commit(21)
    for entry in harness.applying.entries_to_apply(follows=False):
        harness.checkpoint.apply(entry)
        harness.pass_s(0.6 * applying.MAX_TICK_S)
    assert harness.checkpoint.applied_index == 3
    assert harness.tick(21, follows=False) == 18
