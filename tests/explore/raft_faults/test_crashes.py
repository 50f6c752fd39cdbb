"""After any kind of crash at any storage operation, a restart finds everything that was synced."""

from unittest.mock import patch

import pytest

from fencepost.cluster.storage import wal
from tests.explore.raft_faults.crashes import run_scenario
from tests.explore.raft_faults.disk import Unsynced
from tests.explore.raft_faults.order import DurabilityChecker
from tests.explore.raft_faults.recording import FileSynced, FolderSynced, LogWritten, Removed, Renamed, StateWritten

SEEDS = (1, 2)
"""Of the stories and of what each power loss takes; `crashes.py` runs others."""


@pytest.mark.parametrize("seed", SEEDS)
def test_a_crash_at_any_point_keeps_synced_data_and_invents_none(seed: int) -> None:
    took_place: set[type] = set()
    take = DurabilityChecker.take

    def noted(order: DurabilityChecker, event: object) -> None:
        took_place.add(type(event))
        take(order, event)

    with patch.object(DurabilityChecker, "take", noted):
        world, crashes, reopened = run_scenario(seed)
    assert (world.violations, crashes.problems) == ([], []), f"seed {seed}"
    assert took_place >= {LogWritten, StateWritten, FileSynced, FolderSynced, Removed, Renamed}
    assert crashes.crash_points > 100
    assert reopened.opened > 120, "the ways of dying differ too little to show anything"


def test_crashes_while_a_large_wal_shrinks_lose_no_synced_data():
    with patch.object(wal, "STEP_BYTES", 32 << 10), patch.object(wal, "_shrink", wraps=wal._shrink) as shrink:
        world, crashes, _ = run_scenario(1)
    assert shrink.called
    assert (world.violations, crashes.problems) == ([], [])


def test_crashes_while_tables_are_rewritten_deleted_or_shrunk_lose_no_synced_data():
    world, crashes, _ = run_scenario(4, small_disks=True)
    assert (world.violations, crashes.problems) == ([], [])


def test_a_missing_log_flush_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.explore.raft_faults.disk.Flush.__call__", lambda _: None)
    assert found_wrong("its disk is in 0")  # whose term the high-water mark keeps


def test_a_missing_directory_sync_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without it a power loss takes the installed snapshot away, whose log is compacted already."""
    monkeypatch.setattr("fencepost.cluster.snapshot.installer.fsync", Unsynced)
    assert found_wrong("cannot be rebuilt")


def test_a_missing_snapshot_sync_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fencepost.cluster.snapshot.copy.fsync", Unsynced)
    assert found_wrong("does not start")


def found_wrong(words: str) -> bool:
    return any(words in problem for seed in range(1, 6) for problem in run_scenario(seed)[1].problems)
