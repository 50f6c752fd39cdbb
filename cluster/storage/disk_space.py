"""Checks for free disk space before each tick, and again before a write that follows a wait.

A failed write terminates the process (`FailStop`), so a full disk must be detected in advance. Below the reserve, the
voter neither appends nor acknowledges anything. The reserve is only a margin: any other process may use it up.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from fencepost.full_disk import available_bytes
from fencepost.log import get_logger

FreeBytes = Callable[[], int]  # space available to this process in the data directory

RESERVE_BYTES: Final = 32 << 20
"""Exceeds one tick's writes: 4 MiB of entries and 4 MiB of applied changes, each written to a WAL and its file."""
RECOVERY_BYTES: Final = 8 << 20  # hysteresis: extra space required before writing resumes
LOW_BYTES: Final = RESERVE_BYTES + (16 << 20)
"""The low-space threshold. The space down to the reserve is kept for changes that stop work or free space."""

_MIB: Final = 1 << 20

_log = get_logger("cluster.storage")


def free_space_probe(folder: Path) -> FreeBytes:
    """Return a function that reports the free space of a directory's file system."""
    return partial(available_bytes, os.fspath(folder))  # converted once, because this runs in every tick


def unlimited_space() -> int:
    """Always report enough free space, for tests and tools."""
    return 2 * (RESERVE_BYTES + RECOVERY_BYTES)


class DiskSpace:
    """Free disk space as of the last check.

    Attributes:
        full: the voter must not write.
        low: the disk is full or nearly full. Free pages in checkpoint.db count as free space.
        reported_bytes: the free space, the size of checkpoint.db and of its free pages, as of `measure_tables`.
    """

    def __init__(self, free_bytes: FreeBytes, reusable_bytes: FreeBytes = lambda: 0) -> None:
        """Run the first check. `reusable_bytes` reports the free pages in checkpoint.db."""
        self._free_bytes, self._reusable_bytes = free_bytes, reusable_bytes
        self.full = self.low = False
        self.reported_bytes: tuple[int, int, int] | None = None
        self.refresh()

    def refresh(self) -> None:
        """Measure free space and update `full` and `low`, with hysteresis, logging a change of `full`."""
        self._free, was_full = self._free_bytes(), self.full
        self.full = self._free < RESERVE_BYTES + (RECOVERY_BYTES if self.full else 0)
        enough = LOW_BYTES + (RECOVERY_BYTES // 2 if self.low else 0)
        self.low = self._free < enough and (self.full or self._free + self._reusable_bytes() < enough)
        if self.full != was_full:
            _log.warning(self.problem or "disk space recovered")

    def recheck(self) -> bool:
        """Notice a disk that has filled since the last check, and return whether it still has space.

        Only `refresh` ends the `full` state. No trial may be open, because readers do not wait on a full disk.
        """
        if not self.full:
            self.refresh()
        return not self.full

    def measure_tables(self, path: Path) -> None:
        """Update `reported_bytes`."""
        with suppress(OSError):  # only informational
            size = path.stat().st_size
            self.reported_bytes = self._free, size, self._reusable_bytes() if size >= _MIB else 0

    def has_space_for(self, needed_bytes: int) -> bool:
        """Whether background work can write this much without using the reserve."""
        return not self.full and self._free >= RESERVE_BYTES + needed_bytes

    def can_recover(self, *, freed_bytes: int, needed_bytes: int = 0) -> bool:
        """Whether the disk is full, and would no longer be after work that needs this much of the reserve meanwhile."""
        return self.full and self._free >= max(needed_bytes, RESERVE_BYTES + RECOVERY_BYTES - freed_bytes)

    @property
    def problem(self) -> str | None:
        """The disk-full message for operators, or None."""
        if not self.full:
            return None
        needed = (RESERVE_BYTES + RECOVERY_BYTES) // _MIB
        return (
            f"disk full: {self._free // _MIB} MiB free in the data directory, {needed} MiB required; this voter"
            " cannot lead, vote or replicate, and resumes automatically once space is freed"
        )
