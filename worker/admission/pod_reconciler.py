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

from msgspec import UNSET

from fencepost.log import LogThrottle, get_logger
from fencepost.worker.admission.adopter import Adopter
from fencepost.worker.admission.client import Admission, RequestFailed
from fencepost.worker.admission.reports import last_report, status_report
from fencepost.worker.engine.pods.api import ApiError
from fencepost.worker.engine.pods.engine import PodEngine
from fencepost.worker.engine.pods.evidence import assess, is_running
from fencepost.worker.engine.pods.model import FINALIZER, Pod
from fencepost.worker.engine.pods.status_text import describe, problems, updated_history
from fencepost.worker.engine.pods.summary import generation_of, summarize
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import LedgerRow, RecordHistory, RowState
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import RESOLVED, VERSION, Answer, AnyReport, FenceRequest, Reports, Sighting
from fencepost.worker.protocol.adoption import MAX_ADOPTIONS, PodSummary
from fencepost.worker.timing import Timing

_INTERVAL_S: Final = 1.0
_LEFTOVER_S: Final = 10.0
"""How long another worker's pod is idle before the owner is first asked about it, and the interval between questions."""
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
        return pod.is_gated  # left by a delayed create; the owner is asked about any other pod
    if row.answer is None:
        return False
    if row.state is not RowState.LOST or row.quiet:
        return True
    return answer is not None and (answer.reason == RESOLVED or (answer.kind == "no_such_run" and not is_running(pod)))


def _needs_purge(pod: Pod) -> bool:
    return FINALIZER in pod.metadata.finalizers or not pod.is_deleted


def _is_idle(pod: Pod) -> bool:
    """Return whether a pod is gated, finished, deleted or lost, and so waits for a worker to act."""
    return pod.is_gated or assess(pod) is not None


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
        adopter: Adopter | None = None,
    ) -> None:
        self._engine, self._ledger, self._admission, self._incarnation = engine, ledger, admission, incarnation
        self._clock, self._timing, self._adopter = clock, timing, adopter
        self._ask_at_s: dict[Key, float] = {}
        self._reported: dict[Key, set[str]] = {}
        self._reported_nodes: dict[Key, tuple[str, bool]] = {}
        self._lost_answers: dict[Key, Answer] = {}
        self._log_throttle = LogThrottle(timing.prune_every_s)

    async def run(self) -> None:
        """Report statuses, ask about lost attempts and delete pods, until cancelled."""
        ask_at_s = self._clock.mono_s()
        while True:
            await asyncio.sleep(_INTERVAL_S)
            self._engine.check_watches()
            self.ask_about_leftovers()
            await self.record_histories()
            with suppress(RequestFailed):
                await self._report_statuses()
                if self._clock.mono_s() >= ask_at_s:
                    await self._resend_lost_reports()
                    ask_at_s = self._clock.mono_s() + self._timing.prune_every_s
            await self.clean_up()
            await self.release_untracked()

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

    def ask_about_leftovers(self) -> None:
        """Ask the owner about the pods that have remained leftovers for a while."""
        cache, now_s = self._engine.cache, self._clock.mono_s()
        self._ask_at_s = {
            key: self._ask_at_s.get(key, now_s + _LEFTOVER_S)
            for key, pod in cache.pods.items()
            if _needs_purge(pod) and self._is_leftover(key, pod)
        }
        due = sorted((key for key, at_s in self._ask_at_s.items() if at_s <= now_s), key=self._ask_at_s.__getitem__)
        if self._adopter is not None and due and not self._adopter.sightings():
            del due[MAX_ADOPTIONS:]
            self._ask_at_s.update(dict.fromkeys(due, now_s + _LEFTOVER_S))
            self._adopter.ask_if_resolved([self._sighting(key, cache.pods[key]) for key in due])

    def _is_leftover(self, key: Key, pod: Pod) -> bool:
        """Return whether a pod's worker, or the record of its attempt, may be lost."""
        lineage = self._incarnation.lineage
        launched_in = generation_of(pod, lineage.cluster_id)
        predates_restore = launched_in is not None and launched_in < lineage.generation
        if not _is_idle(pod) and not predates_restore:
            return False
        return not self._engine.cache.is_own(pod) or self._ledger.row(*key) is None

    def _sighting(self, key: Key, pod: Pod) -> Sighting:
        return Sighting(*key, pod.execution_id, pod=self._summarize(pod) or UNSET)

    def _summarize(self, pod: Pod) -> PodSummary | None:
        lineage = self._incarnation.lineage
        return summarize(pod, lineage.cluster_id, lineage.generation)

    async def release_untracked(self) -> None:
        """Log the result of each deleted pod that the owner has released, and then remove its finalizer."""
        if self._adopter is None or not self._adopter.released:
            return
        released, self._adopter.released = self._adopter.released, set()
        for (run_id, attempt), pod in list(self._engine.cache.pods.items()):
            summary = self._summarize(pod) if pod.execution_id in released else None
            if summary is not None and summary.awaits_release:
                _log.warning(
                    "untracked_pod_deleted",
                    schedule=f"{summary.namespace}/{summary.schedule}",
                    run_id=run_id,
                    attempt=attempt,
                    state=summary.state,
                    exit_code=summary.exit_code,
                    evidence=describe(pod),
                )
                await self._purge(pod)

    async def clean_up(self) -> None:
        """Delete the pods whose result or stop is recorded or attested. A later call retries any failures."""
        resolved = set[str]()
        if self._adopter is not None:
            resolved, self._adopter.resolved = self._adopter.resolved, resolved
        due = (
            pod
            for key, pod in list(self._engine.cache.pods.items())
            if _needs_purge(pod)
            and self._engine.cache.is_synced(pod.metadata.namespace)
            and ((pod.execution_id in resolved and _is_idle(pod)) or self._is_done_with(key, pod))
        )
        while batch := list(islice(due, _PARALLEL_DELETIONS)):
            await asyncio.gather(*map(self._purge, batch))

    def _is_done_with(self, key: Key, pod: Pod) -> bool:
        """Return whether the ledger shows that a pod may be deleted. Another worker's pod must have been adopted."""
        is_own = self._engine.cache.is_own(pod)
        if not is_own and assess(pod) is None and key not in self._lost_answers:
            return False  # spares a read of the ledger for each pod that other workers are running
        row = self._ledger.row(*key)
        return (is_own or row is not None) and may_purge(pod, row, self._lost_answers.get(key))

    async def _purge(self, pod: Pod) -> None:
        """Delete a pod and its finalizer. Failures are logged, at most once per pruning interval."""
        try:
            await self._engine.api.purge(pod)
        except ApiError as error:
            if error.status != HTTPStatus.NOT_FOUND and self._log_throttle.allows(self._clock.mono_s()):
                _log.warning("pod_cleanup_failed", pod=pod.qualified_name, why=str(error))

    async def _report_statuses(self) -> None:
        """Send the owner each pod's node, new problems and start, which then remain visible if this worker is lost.

        A pod's problems are no longer sent after `_MAX_STATUS_REPORTS` distinct statuses. Once it is lost, only its
        node and that node's taint are.
        """
        pods = self._engine.cache.pods
        self._reported = {key: texts for key, texts in self._reported.items() if key in pods}
        self._reported_nodes = {key: node for key, node in self._reported_nodes.items() if key in pods}
        lost = {(row.binding.run_id, row.binding.attempt): row for row in self._ledger.lost() if not row.quiet}
        reports: dict[Key, AnyReport] = {}
        nodes: dict[Key, tuple[str, bool]] = {}
        for key, pod in pods.items():
            row, sent = lost.get(key) or self._ledger.unanswered_row(key), self._reported.get(key, ())
            if row is None or row.receipt is None or row.receipt.execution_id != pod.execution_id:
                continue
            nodes[key] = (pod.spec.node_name, pod.is_node_out_of_service)
            is_accepted = row.state is RowState.ACCEPTED
            is_node_new = (is_accepted or key in lost) and nodes[key] != self._reported_nodes.get(key, ("", False))
            is_notable = is_accepted and (len(sent) < _MAX_STATUS_REPORTS if any(problems(pod)) else is_running(pod))
            if is_node_new or is_notable:
                report = status_report(row, describe(pod), pod.spec.node_name)
                if report.evidence not in sent:
                    reports[key] = report
        for key in await self._send_reports(reports):
            self._reported.setdefault(key, set()).add(reports[key].evidence)
            self._reported_nodes[key] = nodes[key]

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
