"""Bounds the ledger: compacts old rows, and deletes rows once the owner has pruned their runs.

The worker repeats a row's last report, which has no effect, and `no_such_run` shows that the run was pruned. The ledger
therefore keeps an attempt at least as long as the checkpoint does.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final
from zlib import crc32

from fencepost.log import get_logger
from fencepost.worker.admission.client import Admission, RequestFailed
from fencepost.worker.admission.reports import PendingReport, key_of, last_report
from fencepost.worker.ledger.compact import Sweep
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.row import EVICTED, ExtendRetention, LedgerRow
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import VERSION, Answer, FenceRequest, Fences, PermitRequest, Permits, Reports
from fencepost.worker.timing import Timing

_log = get_logger("worker.pruning")
GONE: Final = "no_such_run"
MAX_FULL_ROWS: Final = 100_000  # acknowledged rows (about 140 MB) beyond which the oldest are compacted
BATCH: Final = 256
COMPACT_BATCH: Final = 1_024
PASSES_PER_CHECK: Final = 8
"""A compact row without output is checked in one of this many passes, because each check costs the voters a write."""
RETRY_S: Final = 60.0  # after a failed request
BATCH_DELAY_S: Final = 1.0  # between batches; pruning is not urgent
SHORT_DELAY_S: Final = 0.2  # between compactions, to keep up with thousands of attempts per second


class LedgerPruner:
    """Compacts and prunes old rows in batches. Its progress is stored in the ledger."""

    def __init__(
        self,
        ledger: Ledger,
        admission: Admission,
        incarnation: Incarnation,
        *,
        clock: Clock,
        timing: Timing,
        delete_files: Callable[[str, int], None],
    ) -> None:
        """`delete_files` deletes an attempt's files, and is called before its row is deleted."""
        self._ledger = ledger
        self._retention = ledger.retention
        self._delete_files = delete_files
        self._admission = admission
        self._incarnation = incarnation
        self._clock = clock
        self._timing = timing

    async def run(self) -> None:
        """Until cancelled, compact old rows, and delete the rows and files of attempts whose runs were pruned."""
        while True:
            while await self._retention.compact_oldest(keep=MAX_FULL_ROWS, limit=COMPACT_BATCH) == COMPACT_BATCH:  # noqa: ASYNC110 - paces the batches
                await asyncio.sleep(SHORT_DELAY_S)
            await asyncio.sleep(await self._prune())

    async def _prune(self) -> float:
        """Check one batch, and return the seconds to wait."""
        if self._ledger.witnessed.proof is not None:  # a cluster that has lost history knows none of those runs
            return self._timing.prune_every_s
        try:
            has_more = await self.prune_batch()
        except RequestFailed as fault:
            _log.debug("request_failed", why=str(fault))
            return max(RETRY_S, fault.retry_after_s or 0.0)
        return BATCH_DELAY_S if has_more else self._timing.prune_every_s

    async def prune_batch(self) -> bool:
        """Check one batch of each form of row, and return whether more may be due. Raises RequestFailed."""
        return any([await self._prune_full_rows(), await self._prune_compact_rows()])

    async def _prune_full_rows(self) -> bool:
        """Resend a batch of old reports, and delete or extend their rows; return whether there were any."""
        before_ms = self._clock.wall_ms() - int(self._timing.retention_s * 1_000)
        rows = self._retention.answered_rows(before_ms=before_ms, limit=BATCH)
        await self._delete_attempts([row for row in rows if row.answer == GONE])
        asked = [row for row in rows if row.answer != GONE]
        answers = await self._resend([last_report(row) for row in asked])
        await self._delete_attempts([row for row in asked if answers[_key(row)].kind == GONE])
        if kept := [(_key(row), ExtendRetention()) for row in asked if answers[_key(row)].kind != GONE]:
            await self._ledger.steps(kept)
        return bool(rows)

    async def _prune_compact_rows(self) -> bool:
        """Advance the pass over the compact rows, starting one every `retention_s`; return whether it continues.

        Such a row has no report to repeat. It requests a permit instead, which its blank binding can never get.
        """
        if not self._retention.has_compact_rows:
            return False
        sweep, now_ms = self._retention.sweep(), self._clock.wall_ms()
        if sweep.after is None:
            if 0 <= now_ms - sweep.started_ms < self._timing.retention_s * 1_000:
                return False
            sweep = Sweep(sweep.number + 1, now_ms)
        rows = self._retention.compact_rows(after=sweep.after, limit=COMPACT_BATCH)
        asked = [row for row in rows if _is_checked_in(sweep, row)][:BATCH]
        if asked:
            requests = [PermitRequest(row.binding, row.reservation) for row in asked]
            message = Permits(VERSION, self._incarnation.next_number(), requests, *self._lineage())
            answers = zip(asked, await self._admission.permits(message), strict=True)
            await self._delete_attempts([row for row, answer in answers if GONE in {answer.kind, answer.reason}])
        checked = asked if len(asked) == BATCH else rows
        await self._retention.store_sweep(Sweep(sweep.number, sweep.started_ms, _key(checked[-1]) if checked else None))
        return bool(rows)

    async def _delete_attempts(self, rows: Sequence[LedgerRow]) -> None:
        """Delete each attempt's files and then its row, so that a crash leaves no orphaned files."""
        if not rows or self._ledger.witnessed.proof is not None:
            return
        for row in rows:
            self._delete_files(*_key(row))
        await self._retention.delete_rows([_key(row) for row in rows])
        _log.debug("ledger_pruned", rows=len(rows))

    def _lineage(self) -> tuple[str, int]:
        """Return the cluster ID and generation, which keep other lineages from answering."""
        return self._incarnation.lineage.cluster_id, self._incarnation.lineage.generation

    async def _resend(self, due: Sequence[PendingReport]) -> dict[tuple[str, int], Answer]:
        """Resend reports and return the answers by attempt. Raises RequestFailed."""
        fences = [report for report in due if isinstance(report, FenceRequest)]
        reports = [report for report in due if not isinstance(report, FenceRequest)]
        answers: list[tuple[PendingReport, Answer]] = []
        if fences:
            message = Fences(VERSION, self._incarnation.next_number(), fences, *self._lineage())
            answers += zip(fences, await self._admission.fences(message), strict=True)
        if reports:
            batch = Reports(VERSION, self._incarnation.next_number(), reports, *self._lineage())
            answers += zip(reports, await self._admission.reports(batch), strict=True)
        return {key_of(report): answer for report, answer in answers}


def _is_checked_in(sweep: Sweep, row: LedgerRow) -> bool:
    """Return whether a pass checks a compact row: every pass does if the attempt may still have output."""
    outcome = row.outcome
    if outcome is not None and outcome.output_loss != EVICTED and (any(outcome.output_sizes) or row.kind == "pod"):
        return True
    return (crc32(row.binding.run_id.encode()) + sweep.number) % PASSES_PER_CHECK == 0


def _key(row: LedgerRow) -> tuple[str, int]:
    """Return the run ID and attempt number."""
    return row.binding.run_id, row.binding.attempt
