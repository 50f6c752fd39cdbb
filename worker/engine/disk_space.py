"""Checks that the worker's disk has space for more job output and ledger rows."""

from pathlib import Path
from typing import Final

from fencepost.full_disk import available_bytes
from fencepost.log import get_logger

_RESERVE_BYTES: Final = 64 << 20  # reserved for running work
_RECOVERY_BYTES: Final = 16 << 20  # hysteresis: extra space needed to accept work again

_log = get_logger("worker.engine")


class DiskSpace:
    """Monitors free space on the file system of one directory."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._is_full = False

    def is_sufficient(self) -> bool:
        """Return whether `_RESERVE_BYTES` are free, plus `_RECOVERY_BYTES` after a shortage; log each change."""
        free = available_bytes(self._folder)
        full = free < _RESERVE_BYTES + (_RECOVERY_BYTES if self._is_full else 0)
        if full != self._is_full:
            self._is_full = full
            _log.warning("disk_full" if full else "disk_space_recovered", folder=str(self._folder), free_mib=free >> 20)
        return not full
