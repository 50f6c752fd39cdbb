"""Prunes the directories that other instances left on a shared volume, as after a scale-down.

Rows and output are deleted by the same rule as an instance's own (`LedgerPruner`), and the directory once it has no row.
"""

import asyncio
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.admission.client import Admission, RequestFailed
from fencepost.worker.admission.pruning import BATCH_DELAY_S, LedgerPruner
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.errors import DataDirLocked, LedgerBroken, Unfit
from fencepost.worker.ledger import copies, loans
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import LineageRelation, compare_lineages
from fencepost.worker.ports import Clock, Randomness
from fencepost.worker.timing import Timing

PASSES_PER_RETENTION: Final = 24  # hourly by default

_log = get_logger("worker.pruning")


def may_prune(own: Ledger, other: Ledger) -> bool:
    """Return whether `own` has seen all the history that `other` has, so that no evidence of a rollback is lost."""
    seen, unused = own.witnessed, other.witnessed
    relation = compare_lineages(other.lineage, own.lineage)
    if not own.lineage.cluster_id or seen.proof is not None:
        return False
    if relation is LineageRelation.SAME:
        return unused.proof is None and unused.epoch <= seen.epoch and unused.token <= seen.token
    return relation is LineageRelation.LATER


class UnusedInstances:
    """Takes each unlocked ledger beside this instance's in turn, unless it has attempts to report."""

    def __init__(
        self,
        folder: Path,
        ledger: Ledger,
        admission_as: Callable[[str], Admission],
        clock: Clock,
        randomness: Randomness,
        timing: Timing,
    ) -> None:
        """`folder` and `ledger` are this instance's. `admission_as` returns a client that has another instance's ID."""
        self._folder, self._own, self._admission_as = folder, ledger, admission_as
        self._clock, self._randomness, self._timing = clock, randomness, timing

    async def run(self) -> None:
        """Prune at intervals until cancelled, soon after the start or a failed request."""
        while True:
            await asyncio.sleep(self._timing.prune_every_s)
            with suppress(RequestFailed):
                await self.prune_all()
                await asyncio.sleep(self._timing.retention_s / PASSES_PER_RETENTION)

    async def prune_all(self) -> None:
        """Make one pass, skipping directories that are in use or unusable. Raises RequestFailed."""
        with suppress(OSError):
            for folder in await asyncio.to_thread(self._list_candidates):
                await self._visit(folder)
            for folder in self._folder.parent.glob(f"*{copies.DISCARDED}"):
                await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)

    def _list_candidates(self) -> list[Path]:
        """Return the other directories, except those just used: trying a running instance's ledger is costly."""
        folders, recent_s = copies.instance_folders(self._folder.parent), self._timing.prune_every_s / 2
        return [each for each in folders if each != self._folder and not self._was_used_within(each, recent_s)]

    async def _visit(self, folder: Path) -> None:
        credential = self._own.worker.partition("/")[0]
        try:
            if (ledger := await copies.open_unused(folder, credential, self._clock, self._randomness)) is None:
                return
            is_empty = False
            try:
                is_empty = bool(await loans.run_until_recalled(folder, self._prune(folder, ledger)))
            finally:
                try:
                    await ledger.aclose(keep_lock=True)
                    if is_empty and not self._may_restart(folder) and copies.discard_instance(folder):
                        _log.info("deleted the directory of an unused instance", instance=ledger.worker)
                finally:
                    ledger.close()
        except DataDirLocked:
            return
        except (Unfit, LedgerBroken, OSError) as fault:
            _log.debug("unused_instance_not_pruned", folder=str(folder), why=str(fault))

    def _may_restart(self, folder: Path) -> bool:
        """Return whether an instance has used the directory so recently that its name is kept for a successor."""
        return self._was_used_within(folder, self._timing.retention_s)

    def _was_used_within(self, folder: Path, duration_s: float) -> bool:
        used_ms = loans.read_last_use_ms(folder)
        return used_ms is not None and abs(self._clock.wall_ms() - used_ms) < duration_s * 1000

    async def _prune(self, folder: Path, ledger: Ledger) -> bool:
        """Delete the rows and output of pruned runs, and return whether the directory may be deleted."""
        if not may_prune(self._own, ledger):
            return False
        if ledger.lineage != self._own.lineage:
            ledger.adopt_lineage(self._own.lineage, "the checkpoint was restored")
            await ledger.sync()
        sender = Incarnation(
            worker=ledger.worker,
            ledger=ledger.id,
            start_count=ledger.start_count,
            lineage=ledger.lineage,
            randomness=self._randomness,
        )
        admission, delete = self._admission_as(folder.name), OutputFolder(folder / "output").delete
        pruner = LedgerPruner(ledger, admission, sender, clock=self._clock, timing=self._timing, delete_files=delete)
        while may_prune(self._own, ledger):
            if not await pruner.prune_batch() or ledger.is_empty():
                return ledger.is_empty()
            await asyncio.sleep(BATCH_DELAY_S)
        return False
