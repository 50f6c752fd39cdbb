"""Decides when `fencepost dev` asks its cluster for new results, so that an idle one costs almost nothing."""

import math
import os
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

SETTLE_S: Final = 1.0
"""A voter writes a change to its log before reads return it."""
MAX_QUIET_S: Final = 10.0
"""For what no write announces, such as a job that has waited too long, and for the retry of a failed request."""


class ClusterActivity:
    """Watches the files of the local voters, which store every change of a run."""

    def __init__(self, data_dirs: Collection[Path], mono_s: Callable[[], float]) -> None:
        self._data_dirs, self._mono_s = data_dirs, mono_s
        self._versions: dict[str, tuple[int, int]] = {}
        self._written_s = self._read_s = -math.inf

    def should_read(self) -> bool:
        """Return whether to read the cluster now. If so, the caller must."""
        now_s = self._mono_s()
        if (versions := self._scan()) != self._versions:
            self._versions, self._written_s = versions, now_s
        if self._read_s >= self._written_s + SETTLE_S and now_s < self._read_s + MAX_QUIET_S:
            return False
        self._read_s = now_s
        return True

    def _scan(self) -> dict[str, tuple[int, int]]:
        versions = {}
        for folder in self._data_dirs:
            with suppress(OSError), os.scandir(folder) as entries:  # a file may be deleted meanwhile
                for each in entries:
                    stat = each.stat()
                    versions[each.path] = stat.st_mtime_ns, stat.st_size
        return versions
