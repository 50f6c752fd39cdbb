"""Deletes old acknowledged ledger rows once the owner has pruned their runs.

The worker repeats a row's last report, which has no effect, and `no_such_run` shows that the run was pruned. The ledger
therefore keeps an attempt at least as long as the checkpoint does.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.admission.client import Admission, RequestFailed
from fencepost.worker.admission.reports import PendingReport, key_of, last_report
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.row import ExtendRetention, LedgerRow
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import VERSION, Answer, FenceRequest, Fences, Reports
from fencepost.worker.timing import Timing

_log = get_logger("worker.pruning")
GONE: Final = "no_such_run"
MAX_ANSWERED_ROWS: Final = 100_000  # acknowledged rows (about 60 MB) above which the retention period is ignored
BATCH: Final = 256
RETRY_S: Final = 60.0  # after a failed request
BATCH_DELAY_S: Final = 1.0  # between batches; pruning is not urgent
SHORT_DELAY_S: Final = 0.1  # above the row limit, to keep up with 1,000 attempts per second


class LedgerPruner:
    """Prunes old rows in batches. All of its state is in the ledger."""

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
        self._delete_files = delete_files
        self._admission = admission
        self._incarnation = incarnation
        self._clock = clock
        self._timing = timing

    async def run(self) -> None:
        """Until cancelled, delete the ledger rows and files of old attempts whose runs the owner has pruned."""
        while True:
            delay_s = await self._prune_batch()
            await asyncio.sleep(delay_s)

    async def _prune_batch(self) -> float:
        """Resend a batch of old reports, delete attempts that the owner has pruned, and return the seconds to wait.

        Retention is extended for the other attempts.
        With more than `MAX_ANSWERED_ROWS` acknowledged rows, the retention period is ignored.
        """
        too_many = self._ledger.answered_count > MAX_ANSWERED_ROWS
        before_ms = self._clock.wall_ms() - (0 if too_many else int(self._timing.retention_s * 1_000))
        rows = self._ledger.answered_rows(before_ms=before_ms, limit=BATCH)
        if not rows:
            return self._timing.prune_every_s
        known_gone = [row for row in rows if row.answer == GONE]
        self._delete_attempts(known_gone)
        asked = [row for row in rows if row.answer != GONE]
        try:
            answers = await self._resend([last_report(row) for row in asked])
        except RequestFailed as fault:
            _log.debug("request_failed", why=str(fault))
            return max(RETRY_S, fault.retry_after_s or 0.0)
        gone = [row for row in asked if answers[_key(row)].kind == GONE]
        self._delete_attempts(gone)
        await self._ledger.steps([(_key(row), ExtendRetention()) for row in asked if row not in gone])
        if known_gone or gone:
            _log.debug("ledger_pruned", rows=len(known_gone) + len(gone))
        if too_many:
            return SHORT_DELAY_S if known_gone or gone else self._timing.prune_every_s  # the owner still has these runs
        return BATCH_DELAY_S

    def _delete_attempts(self, rows: Sequence[LedgerRow]) -> None:
        """Delete each attempt's files and then its row, so that a crash leaves no orphaned files."""
        for row in rows:
            self._delete_files(*_key(row))
        self._ledger.delete_rows([_key(row) for row in rows])

    async def _resend(self, due: Sequence[PendingReport]) -> dict[tuple[str, int], Answer]:
        """Resend reports and return the answers by attempt. Raises RequestFailed."""
        fences = [report for report in due if isinstance(report, FenceRequest)]
        reports = [report for report in due if not isinstance(report, FenceRequest)]
        lineage = (
            self._incarnation.lineage.cluster_id,
            self._incarnation.lineage.generation,
        )  # other lineages must not answer
        answers: list[tuple[PendingReport, Answer]] = []
        if fences:
            message = Fences(VERSION, self._incarnation.next_number(), fences, *lineage)
            answers += zip(fences, await self._admission.fences(message), strict=True)
        if reports:
            batch = Reports(VERSION, self._incarnation.next_number(), reports, *lineage)
            answers += zip(reports, await self._admission.reports(batch), strict=True)
        return {key_of(report): answer for report, answer in answers}


def _key(row: LedgerRow) -> tuple[str, int]:
    """Return the run ID and attempt number."""
    return row.binding.run_id, row.binding.attempt
