from pathlib import Path
from types import SimpleNamespace

import pytest

from fencepost.cluster.storage.disk_space import (
    LOW_BYTES,
    RECOVERY_BYTES,
    RESERVE_BYTES,
    DiskSpace,
    free_space_probe,
    unlimited_space,
)


class Free:
    def __init__(self, free: int) -> None:
        self.free = free

    def __call__(self) -> int:
        return self.free


@pytest.mark.parametrize(("free", "full"), [(0, True), (RESERVE_BYTES - 1, True), (RESERVE_BYTES, False)])
def test_below_the_reserve_the_disk_counts_as_full(free: int, full: bool) -> None:
    assert DiskSpace(Free(free)).full is full


def test_the_full_state_has_hysteresis() -> None:
    free = Free(0)
    room = DiskSpace(free)
    for now, full in ((RESERVE_BYTES + RECOVERY_BYTES - 1, True), (RESERVE_BYTES + RECOVERY_BYTES, False)):
        free.free = now
        room.refresh()
        assert room.full is full
    free.free = RESERVE_BYTES
    room.refresh()
    assert not room.full


def test_the_low_state_precedes_full_and_has_hysteresis() -> None:
    free = Free(LOW_BYTES)
    room = DiskSpace(free)
    assert not room.low
    for now, low, full in (
        (LOW_BYTES - 1, True, False),
        (LOW_BYTES, True, False),
        (0, True, True),
        (unlimited_space(), False, False),
    ):
        free.free = now
        room.refresh()
        assert (room.low, room.full) == (low, full)


def test_free_database_pages_count_as_space_for_tables() -> None:
    assert not DiskSpace(Free(LOW_BYTES - 1), Free(8 << 20)).low
    assert DiskSpace(Free(RESERVE_BYTES - 1), Free(1 << 30)).low, "a full disk takes no log either"


def test_the_disk_problem_reports_free_and_required_space() -> None:
    assert DiskSpace(unlimited_space).problem is None
    words = str(DiskSpace(Free(3 << 20)).problem)
    assert "3 MiB free" in words
    assert "40 MiB required" in words


def test_free_space_comes_from_the_file_system_by_default(tmp_path: Path) -> None:
    assert free_space_probe(tmp_path)() > 0
    with pytest.raises(OSError, match="gone"):
        free_space_probe(tmp_path / "gone")()


def test_each_change_is_logged_once(monkeypatch):
    logged, free = [], iter([1 << 30, 0, 0, 1 << 30, 1 << 30])
    monkeypatch.setattr("fencepost.cluster.storage.disk_space._log", SimpleNamespace(warning=logged.append))
    space = DiskSpace(lambda: next(free))
    for _ in range(4):
        space.refresh()
    assert [each.partition(":")[0] for each in logged] == ["disk full", "disk space recovered"]
