"""Sends the ledger's pending reports and retries each until it gets a final answer."""

import asyncio
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from fencepost.backoff import Backoff
from fencepost.log import get_logger
from fencepost.worker.admission.abandoned_offers import settle_offers
from fencepost.worker.admission.batch import Batches
from fencepost.worker.admission.client import Admission, RequestFailed
from fencepost.worker.admission.offer_exchange import OfferExchange, OfferHolder
from fencepost.worker.admission.permit_requests import PermitRequests
from fencepost.worker.admission.poller import Poller
from fencepost.worker.admission.reports import (
    FINAL,
    PendingReport,
    command_for_answer,
    is_abandoned_offer,
    key_of,
    leftover_report,
    pending_reports,
    report_delay_s,
)
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import Command, LedgerRow
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import VERSION, Accept, Answer, CannotTell, FenceRequest, Fences, HandOver, Reports
from fencepost.worker.timing import Timing

_log = get_logger("worker.reporting")


class Reporter:
    """Derives reports from ledger rows, so pending reports survive a restart."""

    def __init__(
        self,
        ledger: Ledger,
        admission: Admission,
        incarnation: Incarnation,
        poller: Poller,
        permits: PermitRequests,
        offers: OfferHolder,
        *,
        backoff: Backoff,
        clock: Clock,
        timing: Timing,
    ) -> None:
        """Load the ledger's pending reports and follow its changes."""
        self._ledger = ledger
        self._admission = admission
        self._incarnation = incarnation
        self._backoff = backoff
        self._clock = clock
        self._timing = timing
        self._poller = poller
        self._exchange = OfferExchange(admission, permits, poller, offers)
        self._is_exchanging = False
        self._batches = Batches()
        self._backoff_until_mono_s = 0.0
        self._wakeup = asyncio.Event()
        self._flushed = asyncio.Event()
        self._changed = ledger.subscribe()
        self._pending = {
            key_of(reports[0]): (row, reports) for row in ledger.unanswered() if (reports := pending_reports(row))
        }
        self._not_before_mono_s: dict[Key, float] = {}
        self._leftovers: dict[Key, Accept] = {}
        # Reports not derived from a row; None once acknowledged.
        self._extra_reports: dict[Key, CannotTell | HandOver | None] = {}

    def wake(self) -> None:
        """Check for new reports even during a backoff, and make `wait_flushed` block until none remain."""
        self._flushed.clear()
        self._backoff_until_mono_s = 0.0
        self._wakeup.set()

    def report_missing_row(self, key: Key) -> None:
        """Queue a `CannotTell` report for an attempt that has no ledger row. Idempotent."""
        if key in self._extra_reports:
            return
        run_id, attempt = key
        evidence = "the ledger has no row for this attempt: it may or may not have been launched"
        self._extra_reports[key] = CannotTell(
            run_id=run_id,
            attempt=attempt,
            incarnation=self._incarnation.id,
            ledger=self._incarnation.ledger,
            evidence=evidence,
        )
        self.wake()

    def report_leftovers(self, key: Key, evidence: str) -> None:
        """Queue evidence that a task's function has finished, and that its attempt waits for other work."""
        row = self._ledger.row(*key)
        if row is not None and row.receipt is not None:
            self._leftovers[key] = leftover_report(row, evidence)
            self.wake()

    def hand_over(self, keys: Iterable[Key]) -> None:
        """Queue reports that these attempts stay running for the next incarnation, skipping unlaunched ones."""
        for key in keys:
            row = self._ledger.row(*key)
            if row is not None and row.consumed_ms is not None:
                self._extra_reports[key] = HandOver(
                    run_id=key[0],
                    attempt=key[1],
                    incarnation=row.binding.incarnation,
                    ledger=self._incarnation.ledger,
                    by=self._incarnation.id,
                    evidence="the worker shut down gracefully and left the job running; it reattaches on restart",
                )
        self.wake()

    async def wait_flushed(self) -> None:
        """Wait until there is nothing left to report."""
        await self._flushed.wait()

    async def run(self) -> None:
        """Send due reports and store the answers until cancelled, releasing `wait_flushed` when none remain.

        Reports carry the free slots. A slot that comes free without one is left to the poller.
        """
        async with asyncio.TaskGroup() as group:
            while True:
                self._wakeup.clear()
                delay_s = await self._start_batch(group)
                with suppress(TimeoutError):
                    async with asyncio.timeout(delay_s):
                        await self._wakeup.wait()

    async def _start_batch(self, group: asyncio.TaskGroup) -> float | None:
        """Start sending the due reports, if allowed; return the seconds until the next check (None: until woken)."""
        if self._is_exchanging:
            return None  # a later slot update would take back the slots that its permit requests are for
        in_flight = len(self._batches.in_flight)
        if in_flight and not self._batches.room_for(len(self._pending) + len(self._changed) - in_flight):
            return None
        if (pause_s := self._poller.pacer.report_delay_s()) > 0:
            return pause_s
        await self._ledger.steps([])  # wait for writes in progress, to report them in the same batch
        await self._poller.window.wait()
        if (backoff_s := self._backoff_until_mono_s - self._clock.mono_s()) > 0:
            return backoff_s
        due, delay_s = self._collect_due_reports()
        if batch := due[: self._batches.room_for(len(due))]:
            # The owner refills a slot only with its result, so it would deny offers for results that it lacks.
            has_all_results = len(batch) == len(due) and not self._batches.in_flight
            self._is_exchanging = has_all_results and self._exchange.is_worthwhile(batch)
            self._batches.start(map(key_of, batch))
            self._poller.pacer.on_reports_sent()
            group.create_task(self._send_batch(batch))
        elif not self._batches.in_flight:
            self._poller.restart_if_outdated()
            if delay_s is None:
                self._flushed.set()
        return delay_s

    async def _send_batch(self, batch: Sequence[PendingReport]) -> None:
        """Send reports and store the answers. On failure, shrink later batches and back off."""
        try:
            await self._send_reports(batch)
        except RequestFailed as fault:
            _log.debug("request_failed", why=str(fault), items=len(batch))
            self._batches.shrink()
            await self._exchange.discard_offers()
            self._poller.restart_if_outdated()
            await asyncio.sleep(fault.retry_after_s or 0.0)  # `wake` must not shorten Retry-After
            self._backoff_until_mono_s = self._clock.mono_s() + self._backoff.next_delay_s()
        else:
            self._batches.grow()
            self._backoff.reset()
        self._batches.finish(map(key_of, batch))
        self._is_exchanging = False
        self._wakeup.set()

    def _collect_due_reports(self) -> tuple[list[PendingReport], float | None]:
        """Refresh pending reports; return the due ones that are not in flight, and the seconds until another is due."""
        mono_s, now_ms = self._clock.mono_s(), self._clock.wall_ms()
        self._not_before_mono_s = {key: at_s for key, at_s in self._not_before_mono_s.items() if at_s > mono_s}
        for key in sorted(self._changed):  # only changed rows: most have no new report for hours
            row = self._ledger.unanswered_row(key)
            self._pending.pop(key, None)
            if row is not None and (reports := pending_reports(row)):
                self._pending[key] = row, reports
        self._changed.clear()
        candidates = [
            (report, report_delay_s(row, now_ms)) for row, reports in self._pending.values() for report in reports
        ]
        candidates += [(report, 0.0) for report in self._extra_reports.values() if report is not None]
        candidates += [(report, 0.0) for report in self._sendable_leftovers()]
        due: list[PendingReport] = []
        waits_s: list[float] = []
        for report, held_s in candidates:
            if key_of(report) in self._batches.in_flight:
                continue
            wait_s = held_s
            if self._not_before_mono_s:
                wait_s = max(held_s, self._not_before_mono_s.get(key_of(report), mono_s) - mono_s)
            if wait_s > 0:
                waits_s.append(wait_s)
            else:
                due.append(report)
        return due, min(waits_s, default=None)

    def _sendable_leftovers(self) -> Iterator[Accept]:
        """Yield the reports of leftover work that can be sent, and drop those that an outcome has superseded."""
        for key, report in tuple(self._leftovers.items()):
            row = self._ledger.row(*key)
            if row is None or row.outcome is not None:
                del self._leftovers[key]
            elif row.accept_answered:  # otherwise the owner would take it for the attempt's acceptance
                yield report

    async def _send_reports(self, due: Sequence[PendingReport]) -> None:
        """Send fence requests and then the other reports, and store the answers. Raises RequestFailed."""
        fences = [report for report in due if isinstance(report, FenceRequest)]
        if abandoned := self._abandoned_offers(fences):
            fences = [fence for fence in fences if key_of(fence) not in abandoned]
            await self._settle_offers(abandoned)
        reports = [report for report in due if not isinstance(report, FenceRequest)]
        lineage = (self._incarnation.lineage.cluster_id, self._incarnation.lineage.generation)
        if fences:
            message = Fences(VERSION, self._incarnation.next_number(), fences, *lineage)
            await self._store_answers(fences, await self._admission.fences(message))
        if reports:
            capacity = self._poller.capacity(self._incarnation.next_number())
            batch = Reports(VERSION, capacity.number, reports, *lineage, capacity.update)

            async def store(answers: Sequence[Answer]) -> None:
                self._poller.on_update_delivered(capacity)
                await self._store_answers(reports, answers)

            if self._is_exchanging and capacity.update.slots > 0:
                await self._exchange.send(batch, store)
            else:
                await store(await self._admission.reports(batch))
                await self._exchange.discard_offers()

    def _abandoned_offers(self, fences: Iterable[FenceRequest]) -> dict[Key, LedgerRow]:
        rows = {key: self._ledger.unanswered_row(key) for key in map(key_of, fences)}
        return {key: row for key, row in rows.items() if row is not None and is_abandoned_offer(row)}

    async def _settle_offers(self, rows: Mapping[Key, LedgerRow]) -> None:
        """Discard the abandoned offers that have no permit, and make the others reportable. Raises RequestFailed."""
        commands = await settle_offers(list(rows.values()), self._admission, self._incarnation)
        changes: list[tuple[Key, Command]] = []
        for key, command in zip(rows, commands, strict=True):
            if command is None:
                self._not_before_mono_s[key] = self._clock.mono_s() + self._timing.denied_repeat_s
            else:
                changes.append((key, command))
        await self._ledger.steps(changes)
        for key in rows:
            if self._ledger.unanswered_row(key) is None:
                self._poller.on_offer_discarded(key)

    async def _store_answers(self, due: Sequence[PendingReport], answers: Sequence[Answer]) -> None:
        """Record the owner's answers in the ledger, delay repeats of denied reports and notify the poller."""
        changes: list[tuple[Key, Command]] = []
        for report, answer in zip(due, answers, strict=True):
            key = key_of(report)
            if answer.kind == "denied" and not isinstance(report, Accept):
                _log.warning("denied", run_id=key[0], attempt=key[1], report=type(report).__name__, why=answer.reason)
                self._not_before_mono_s[key] = self._clock.mono_s() + self._timing.denied_repeat_s
            if report is self._leftovers.get(key):
                del self._leftovers[key]
            elif report is self._extra_reports.get(key):
                self._extra_reports[key] = None if answer.kind in FINAL else self._extra_reports[key]
            elif (change := command_for_answer(report, answer)) is not None:
                changes.append((key, change))
        await self._ledger.steps(changes)
        self._poller.on_slot_freed()
