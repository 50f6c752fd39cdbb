"""Reconciles a worker's pods with its ledger: reports why they are stuck, and deletes those no longer needed.

Its only durable state is each row's `history`, so the next incarnation completes any cleanup that a crash interrupts.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from http import HTTPStatus
from itertools import islice
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.admission.client import Admission, RequestFailed
from fencepost.worker.admission.reports import last_report, status_report
from fencepost.worker.engine.pods.api import ApiError
from fencepost.worker.engine.pods.engine import PodEngine
from fencepost.worker.engine.pods.evidence import assess, is_running
from fencepost.worker.engine.pods.model import FINALIZER, Pod
from fencepost.worker.engine.pods.status_text import describe, problems, updated_history
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import LedgerRow, RecordHistory, RowState
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import RESOLVED, VERSION, Answer, AnyReport, FenceRequest, Reports
from fencepost.worker.timing import Timing

_INTERVAL_S: Final = 1.0
_BATCH: Final = 200
_PARALLEL_DELETIONS: Final = 8
_MAX_STATUS_REPORTS: Final = 10  # per pod, because each one is replicated

_log = get_logger("worker.pods")


def may_purge(pod: Pod, row: LedgerRow | None, answer: Answer | None) -> bool:
    """Return whether a pod is no longer needed as evidence. `answer` is the owner's latest for a lost row.

    Without a row, the pod must still be gated; otherwise its final report must be acknowledged. A lost attempt
    must also be proved stopped or resolved, or have a pruned run and a pod that is not running.
    """
    if row is None:
        return pod.is_gated  # left by a delayed create; any other pod is for an operator to examine
    if row.answer is None:
        return False
    if row.state is not RowState.LOST or row.quiet:
        return True
    return answer is not None and (answer.reason == RESOLVED or (answer.kind == "no_such_run" and not is_running(pod)))


class PodReconciler:
    """Periodically compares the engine's cached pods with the ledger."""

    def __init__(
        self,
        engine: PodEngine,
        ledger: Ledger,
        admission: Admission,
        incarnation: Incarnation,
        clock: Clock,
        timing: Timing,
    ) -> None:
        self._engine, self._ledger, self._admission, self._incarnation = engine, ledger, admission, incarnation
        self._clock, self._timing = clock, timing
        self._reported: dict[Key, set[str]] = {}
        self._lost_answers: dict[Key, Answer] = {}
        self._failure_logged_s = float("-inf")

    async def run(self) -> None:
        """Report statuses, ask about lost attempts and delete pods, until cancelled."""
        ask_at_s = self._clock.mono_s()
        while True:
            await asyncio.sleep(_INTERVAL_S)
            self._engine.check_watches()
            await self.record_histories()
            with suppress(RequestFailed):
                await self._report_statuses()
                if self._clock.mono_s() >= ask_at_s:
                    await self._resend_lost_reports()
                    ask_at_s = self._clock.mono_s() + self._timing.prune_every_s
            await self.clean_up()

    async def record_histories(self) -> None:
        """Store new observations of unfinished pods in the ledger, so that they outlast the status and this process."""
        now = f"{datetime.fromtimestamp(self._clock.wall_ms() // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
        updates: list[tuple[Key, RecordHistory]] = []
        for key, pod in self._engine.cache.pods.items():
            row = self._ledger.unanswered_row(key)
            if row is not None and row.state is RowState.ACCEPTED and assess(pod) is None:
                history = updated_history(row.history or {}, pod, "; ".join(problems(pod)), now)
                if history != (row.history or {}):
                    updates.append((key, RecordHistory(history)))
        if updates:
            await self._ledger.steps(updates)

    async def clean_up(self) -> None:
        """Delete the pods whose result or stop is recorded or attested. A later call retries any failures."""
        due = (
            pod
            for key, pod in list(self._engine.cache.pods.items())
            if (FINALIZER in pod.metadata.finalizers or not pod.is_deleted)
            and self._engine.cache.is_synced(pod.metadata.namespace)
            and may_purge(pod, self._ledger.row(*key), self._lost_answers.get(key))
        )
        while batch := list(islice(due, _PARALLEL_DELETIONS)):
            await asyncio.gather(*map(self._purge, batch))

    async def _purge(self, pod: Pod) -> None:
        """Delete a pod and its finalizer. Failures are logged, at most once per pruning interval."""
        try:
            await self._engine.api.purge(pod)
        except ApiError as error:
            now_s = self._clock.mono_s()
            if error.status != HTTPStatus.NOT_FOUND and now_s - self._failure_logged_s >= self._timing.prune_every_s:
                self._failure_logged_s = now_s
                _log.warning("pod_cleanup_failed", pod=pod.qualified_name, why=str(error))

    async def _report_statuses(self) -> None:
        """Send the owner each pod's new problems and its start, which then remain visible if this worker is lost.

        A pod's problems are no longer sent after `_MAX_STATUS_REPORTS` distinct statuses.
        """
        pods = self._engine.cache.pods
        self._reported = {key: texts for key, texts in self._reported.items() if key in pods}
        reports: dict[Key, AnyReport] = {}
        for key, pod in pods.items():
            row, sent = self._ledger.unanswered_row(key), self._reported.get(key, ())
            if row is None or row.state is not RowState.ACCEPTED:
                continue
            is_notable = len(sent) < _MAX_STATUS_REPORTS if any(problems(pod)) else is_running(pod)
            if is_notable and (report := status_report(row, describe(pod))).evidence not in sent:
                reports[key] = report
        for key in await self._send_reports(reports):
            self._reported.setdefault(key, set()).add(reports[key].evidence)

    async def _resend_lost_reports(self) -> None:
        """Repeat the last report of each lost attempt that has a pod, and keep the answers, which show attestations."""
        reports: dict[Key, AnyReport] = {}
        for row in self._ledger.lost():
            key = (row.binding.run_id, row.binding.attempt)
            if key in self._engine.cache.pods and row.answer is not None:
                report = last_report(row)
                assert not isinstance(report, FenceRequest), "only fenced rows request a fence"
                reports[key] = report
        self._lost_answers = await self._send_reports(reports)

    async def _send_reports(self, reports: Mapping[Key, AnyReport]) -> dict[Key, Answer]:
        """Send reports in batches and return their answers. Raises RequestFailed."""
        answers: list[Answer] = []
        remaining, lineage = iter(reports.values()), self._incarnation.lineage
        while batch := list(islice(remaining, _BATCH)):
            message = Reports(VERSION, self._incarnation.next_number(), batch, lineage.cluster_id, lineage.generation)
            answers += await self._admission.reports(message)
        return dict(zip(reports, answers, strict=True))
