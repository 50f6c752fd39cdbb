"""Bounds stored job output, by evicting that of the attempts which finished first.

The sizes are kept in memory. They are measured in the background after a start, and then as attempts finish.
"""

import asyncio
import os
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from fencepost.log import LogThrottle, get_logger
from fencepost.worker.engine.isolation.task_exit import RESULT, RETURNED
from fencepost.worker.engine.linux import process_lock
from fencepost.worker.engine.output_folder import OutputFolder, OutputLimits, Usage
from fencepost.worker.engine.task_process import REQUEST, UNCALLED
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import RecordEviction
from fencepost.worker.output.unused_output import UnusedOutput
from fencepost.worker.ports import Clock

CHECK_INTERVAL_S: Final = 1.0
RECENT_MS: Final = 60_000
"""Output this new may have a reader waiting. Low disk space evicts it only if work would otherwise stop."""
_WANTED_FREE: Final = 320 << 20, 2_000  # bytes and inodes, above the thresholds of the condition `worker_disk`
_NEEDED_FREE: Final = 96 << 20, 200  # above what `DiskSpace` requires to accept work
_BATCH: Final = 100
_PAUSE_S: Final = 0.002
_LOG_INTERVAL_S: Final = 3_600.0
_TASK_FILES: Final = frozenset({REQUEST, RESULT, RETURNED, UNCALLED, process_lock.NAME_FILE})

_log = get_logger("worker.output")


def eviction_cause(size: int, files: int, limits: OutputLimits, disk: os.statvfs_result, *, is_recent: bool) -> str:
    """Return why the oldest output must be evicted, given the totals; empty if it may stay."""
    if size > limits.max_bytes:
        return "max_output_mib"
    if files > limits.max_files:
        return "max_output_files"
    measures = (
        ("low disk space", disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize),
        ("few free inodes", disk.f_favail, disk.f_files),
    )
    for (cause, free, total), wanted, needed in zip(measures, _WANTED_FREE, _NEEDED_FREE, strict=True):
        # A file system without a limit reports a total of zero.
        if total > 0 and 0 <= free < (needed if is_recent else max(needed, min(wanted, total // 2))):
            return cause
    return ""


class OutputRetention:
    """Evicts output, and deletes the request and result files of finished isolated tasks. Never deletes a ledger row."""

    def __init__(
        self,
        data_dir: Path,
        ledger: Ledger,
        limits: OutputLimits,
        clock: Clock,
        measure_disk: Callable[[Path], os.statvfs_result] = os.statvfs,
        unused: UnusedOutput | None = None,
    ) -> None:
        """`unused` is the output of other instances, which is also evicted when disk space is low."""
        self._unused = unused
        self._data_dir, self._folder = data_dir, OutputFolder(data_dir / "output")
        self._ledger, self._limits, self._clock, self._measure_disk = ledger, limits, clock, measure_disk
        self._changed = ledger.subscribe()
        self._finished = OrderedDict[Key, Usage]()
        self._size = self._files = 0
        self._log_throttle = LogThrottle(_LOG_INTERVAL_S)

    async def run(self) -> None:
        """Measure the stored output, and then keep it within its limits until cancelled."""
        try:
            await self._scan()
            while True:
                await self._add_changed()
                await asyncio.sleep(_PAUSE_S if await self._evict_batch() else CHECK_INTERVAL_S)
        finally:
            for key in self._changed:
                self._add(key)

    def forget(self, key: Key) -> None:
        """Stop counting an attempt's output, because it is being deleted."""
        if (usage := self._finished.pop(key, None)) is not None:
            self._size -= usage.size
            self._files -= usage.files

    async def _scan(self) -> None:
        for count, key in enumerate(self._folder.attempts(), 1):
            self._add(key)
            if count % _BATCH == 0:
                await asyncio.sleep(_PAUSE_S)
        self._finished = OrderedDict(sorted(self._finished.items(), key=lambda item: item[1].written_ms))

    async def _add_changed(self) -> None:
        """Count the attempts that have finished since the last call, as the newest."""
        known, added = len(self._finished), []
        for count in range(1, len(self._changed) + 1):
            if (key := self._changed.pop()) not in self._finished:
                self._add(key)
                added.append(key)
            if count % _BATCH == 0:
                await asyncio.sleep(0)
        if len(self._finished) != known:
            for _, key in sorted((self._finished[key].written_ms, key) for key in added if key in self._finished):
                self._finished.move_to_end(key)

    def _add(self, key: Key) -> None:
        """Count an attempt's output, unless its files may still be written or be needed to learn its outcome."""
        if not self._ledger.is_settled(key) or key in self._finished:
            return
        if (usage := self._folder.trim(*key, _TASK_FILES)) is not None:
            self._finished[key] = usage
            self._size += usage.size
            self._files += usage.files

    async def _evict_batch(self) -> bool:
        """Evict some of the oldest output if necessary; return whether there may be more to evict."""
        if self._unused is not None and self._cause(0):
            await self._unused.scan()
        evicted: list[Key] = []
        count = 0
        while count < _BATCH and (cause := await self._evict_unused() or self._evict_own(evicted)):
            count += 1
            if self._log_throttle.allows(self._clock.mono_s(), cause):
                _log.info("evicting the oldest job output", why=cause, stored_mib=self._size >> 20, files=self._files)
        if evicted:  # only now, because a full disk would fail the write
            await self._ledger.steps([(key, RecordEviction()) for key in evicted])
        if self._unused is not None:
            await self._unused.record_evictions()
        return count == _BATCH

    async def _evict_unused(self) -> str:
        """Evict an unused instance's output if it is the oldest and disk space is low; return the cause, if any."""
        if self._unused is None or (written_ms := self._unused.oldest_ms) is None:
            return ""
        own = next(iter(self._finished.values()), None)
        if cause := self._cause(written_ms) if own is None or written_ms <= own.written_ms else "":
            await self._unused.evict_oldest()
        return cause

    def _evict_own(self, evicted: list[Key]) -> str:
        """Evict this instance's oldest output if necessary, and add its key to `evicted`; return the cause, if any."""
        if (key := next(iter(self._finished), None)) is None:
            return ""
        if cause := self._cause(self._finished[key].written_ms, self._size, self._files):
            self.forget(key)
            self._folder.delete(*key)
            evicted.append(key)
        return cause

    def _cause(self, written_ms: int, size: int = 0, files: int = 0) -> str:
        """Return why output of that age must be evicted. Without the totals, only low disk space is a cause."""
        with suppress(OSError):
            is_recent = 0 <= self._clock.wall_ms() - written_ms < RECENT_MS
            return eviction_cause(size, files, self._limits, self._measure_disk(self._data_dir), is_recent=is_recent)
        return ""
