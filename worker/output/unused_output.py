"""Evicts the output in the directories of unused instances, for `OutputRetention` when disk space is low.

Each deletion holds that directory's lock and makes starting instances wait, so none skips its ledger or shares its files.
"""

import asyncio
import heapq
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.errors import LedgerBroken, Unfit
from fencepost.worker.ledger import copies
from fencepost.worker.ledger.inspection import hold_unused_ledger
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import RecordEviction
from fencepost.worker.ports import Clock, Randomness

SCAN_INTERVAL_S: Final = 30.0
_LOCK_TRIES: Final = 20
_LOCK_PAUSE_S: Final = 0.05


class _Stored(NamedTuple):
    written_ms: int
    folder: Path
    key: Key


class UnusedOutput:
    """The output beside this instance's own, oldest first. The list may be stale, so each eviction checks again."""

    def __init__(self, folder: Path, ledger: Ledger, clock: Clock, randomness: Randomness) -> None:
        """`folder` and `ledger` are this instance's."""
        self._folder, self._credential = folder, ledger.worker.partition("/")[0]
        self._clock, self._randomness = clock, randomness
        self._heap: list[_Stored] = []
        self._unrecorded: dict[Path, list[Key]] = {}
        self._scan_at_s = float("-inf")

    @property
    def oldest_ms(self) -> int | None:
        """When the oldest listed output was written; None if none is listed."""
        return self._heap[0].written_ms if self._heap else None

    async def scan(self) -> None:
        """List the output of the unused directories that have none listed, at most once per `SCAN_INTERVAL_S`."""
        if self._clock.mono_s() < self._scan_at_s:
            return
        listed = {self._folder, *(each.folder for each in self._heap)}
        unused = await self._while_none_starts(partial(self._find_unused, listed))
        for folder, unsettled in (unused or {}).items():
            self._heap += await asyncio.to_thread(_list_output, folder, unsettled)
        heapq.heapify(self._heap)
        self._scan_at_s = self._clock.mono_s() + SCAN_INTERVAL_S

    async def evict_oldest(self) -> None:
        """Delete the oldest listed output, or drop its directory from the list if that cannot be locked."""
        oldest = heapq.heappop(self._heap)
        if await self._while_none_starts(partial(self._delete, oldest)):
            self._unrecorded.setdefault(oldest.folder, []).append(oldest.key)
        else:
            self._heap = sorted(each for each in self._heap if each.folder != oldest.folder)

    async def record_evictions(self) -> None:
        """Record the deletions, for `logs`. A ledger that is in use or has attempts to report is skipped."""
        while self._unrecorded:
            folder, keys = self._unrecorded.popitem()
            with suppress(Unfit, LedgerBroken, OSError):
                if (
                    ledger := await copies.open_unused(folder, self._credential, self._clock, self._randomness)
                ) is None:
                    continue
                try:
                    await ledger.steps([(key, RecordEviction()) for key in keys])
                finally:
                    await ledger.aclose()

    async def _while_none_starts[T](self, function: Callable[[], T]) -> T | None:
        """Call a function in a thread, under the shared directory's lock; None if that stays taken or on an I/O error."""

        def call() -> list[T]:
            with copies.exclude_starts(self._folder.parent) as is_locked:
                return [function()] if is_locked else []

        with suppress(OSError):
            for _ in range(_LOCK_TRIES):
                if results := await asyncio.to_thread(call):
                    return results[0]
                await asyncio.sleep(_LOCK_PAUSE_S)
        return None

    def _find_unused(self, skipped: set[Path]) -> dict[Path, frozenset[Key]]:
        """Return each unused directory, with its attempts whose files are still needed."""
        found = {}
        for folder in set(copies.instance_folders(self._folder.parent)) - skipped:
            with suppress(Unfit), hold_unused_ledger(folder, f"{self._credential}/{folder.name}") as unsettled:
                found[folder] = unsettled
        return found

    def _delete(self, stored: _Stored) -> bool:
        """Delete an attempt's output; return False instead if its directory or its files are needed again."""
        folder = stored.folder
        with suppress(Unfit), hold_unused_ledger(folder, f"{self._credential}/{folder.name}") as unsettled:
            if stored.key not in unsettled:
                OutputFolder(folder / "output").delete(*stored.key)
                return True
        return False


def _list_output(folder: Path, unsettled: frozenset[Key]) -> list[_Stored]:
    output = OutputFolder(folder / "output")
    return [_Stored(output.written_ms(*key), folder, key) for key in output.attempts() if key not in unsettled]
