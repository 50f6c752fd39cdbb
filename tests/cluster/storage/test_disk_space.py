from pathlib import Path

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


def test_it_stays_full_until_there_is_clearly_space() -> None:
    free = Free(0)
    room = DiskSpace(free)
    for now, full in ((RESERVE_BYTES + RECOVERY_BYTES - 1, True), (RESERVE_BYTES + RECOVERY_BYTES, False)):
        free.free = now
        room.refresh()
        assert room.full is full
    free.free = RESERVE_BYTES
    room.refresh()
    assert not room.full


def test_it_is_low_before_it_is_full_and_until_there_is_clearly_space() -> None:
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


def test_what_the_tables_have_free_within_their_file_is_space_for_more_of_them() -> None:
    assert not DiskSpace(Free(LOW_BYTES - 1), Free(8 << 20)).low
    assert DiskSpace(Free(RESERVE_BYTES - 1), Free(1 << 30)).low, "a full disk takes no log either"


def test_the_trouble_says_how_much_is_free_and_how_much_is_needed() -> None:
    assert DiskSpace(unlimited_space).problem is None
    words = str(DiskSpace(Free(3 << 20)).problem)
    assert "3 MiB free" in words
    assert "40 MiB required" in words


def test_production_asks_the_file_system(tmp_path: Path) -> None:
    assert free_space_probe(tmp_path)() > 0
    with pytest.raises(OSError, match="gone"):
        free_space_probe(tmp_path / "gone")()
