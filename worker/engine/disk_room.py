"""Whether the disk of a worker bears more work: what runs writes there, and so does the ledger."""

import os
from pathlib import Path
from typing import Final

from fencepost.log import get_logger

_RESERVE_BYTES: Final = 64 << 20  # for what runs: its output, and the ledger
_RECOVERY_BYTES: Final = 16 << 20  # on top of that before work is taken again, so that it does not flap

_log = get_logger("worker.engine")


class DiskRoom:
    """Looks at the disk of one folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._is_full = False

    def is_there(self) -> bool:
        """Return whether there is room for more work; a change is logged."""
        found = os.statvfs(self._folder)
        free = found.f_bavail * found.f_frsize
        full = free < _RESERVE_BYTES + (_RECOVERY_BYTES if self._is_full else 0)
        if full != self._is_full:
            self._is_full = full
            _log.warning("disk_full" if full else "disk_has_room", folder=str(self._folder), free_mib=free >> 20)
        return not full
