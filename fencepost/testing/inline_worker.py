"""A worker that follows the admission protocol, and leaves the calling of tasks to the test's thread or event loop."""

from collections.abc import Generator, Iterable, Mapping
from dataclasses import dataclass
from http import HTTPStatus
from itertools import count
from typing import Final, TypeAlias

from fencepost.runner.workers.assignment import FRESH_POLLS
from fencepost.testing.condition_checks import ConditionChecks
from fencepost.testing.memory_voter import NAME, TIMING, WORKER, ManualClock, MemoryVoter
from fencepost.testing.prepared_call import PreparedCall
from fencepost.worker.admission.reports import pending_reports, poll_entry
from fencepost.worker.deferred_imports import run_deferred_imports
from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.http.webhook_response import response_outcome
from fencepost.worker.engine.outcome_table import StopCause
from fencepost.worker.engine.python_tasks import django_caches
from fencepost.worker.engine.python_tasks.signature import Signature, signatures
from fencepost.worker.engine.python_tasks.task_attempt import (
    accept_arguments,
    build_run,
    declared_idempotent,
    log_if_failed,
    task_ending,
    task_outcome,
)
from fencepost.worker.engine.python_tasks.task_result import Result
from fencepost.worker.ledger.row import LedgerRow, RecordStop, RowState, outcome_command, step
from fencepost.worker.outcome import Outcome, Receipt, refused_outcome
from fencepost.worker.protocol import (
    VERSION,
    Answers,
    Claim,
    FenceRequest,
    Held,
    PermitRequest,
    Permits,
    Poll,
    PollReply,
    Reports,
    TaskTarget,
    WebhookTarget,
)
from fencepost.worker.protocol.targets import method_of, supported_extensions
from fencepost.worker.task import Function, Run, idempotent_setting, registered, stop_request
from fencepost.worker.task_registrations import log_once
from fencepost.worker.task_warnings import task_warnings

_BUSY: Final = Held(NAME, 1, "ended", observable=True)
"""Listed while no slot is offered. The owner would take an idle worker without slots to be shutting down."""
_WARM_UP_S: Final = round(FRESH_POLLS * TIMING.poll_s) + 1
"""A new owner reports unknown tasks only after every worker has had time to poll."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Webhook:
    """A webhook that a real worker would have sent. `body` lacks any `secret_fields`."""

    namespace: str
    endpoint: str
    method: str
    body: str


Calls: TypeAlias = Generator[PreparedCall, Result]
"""Yields each task to call and receives its result. No lock is held meanwhile, so the task may use the client."""


def _warn_about(tasks: Iterable[str]) -> None:
    """Log what a worker would."""
    for name in tasks:
        for each in task_warnings(name):
            log_once(each)


def _stop_cause(call: PreparedCall, result: Result) -> StopCause | None:
    """Return the stop request that decides a call's outcome, if one does."""
    request = stop_request(call.run)
    if not request.is_set:
        return None
    if call.interruption is not None:
        return StopCause.SHUTDOWN
    # After a simulated timeout or shutdown, a failure's result already says whether to retry. A return does not.
    may_have_given_up = result.succeeded and request.was_seen
    return StopCause(request.reason) if may_have_given_up or request.reason == "cancellation" else None


class InlineWorker:
    """Serves the registered tasks and all webhooks, in every pool and namespace, one attempt at a time."""

    def __init__(self, now_ms: int) -> None:
        """Start a voter and connect to it."""
        run_deferred_imports()
        self.clock = ManualClock(now_ms - _WARM_UP_S * 1000)
        self.voter = MemoryVoter(self.clock)
        self._conditions = ConditionChecks(self.voter)
        self.webhooks: list[Webhook] = []
        self._functions: Mapping[str, Function] = {}
        self._tasks: Mapping[str, Signature] = {}
        self._rows: dict[tuple[str, int], LedgerRow] = {}
        self._running: list[Run] = []
        self._numbers, self._epoch = count(1), 0
        self._offers_slot = False
        while self.clock.now_ms < now_ms:
            self.clock.now_ms += 1000
            self._withdraw_slot()
            self.voter.run(self.voter.settle())

    def advertise_new_tasks(self) -> None:
        """Poll if tasks were registered since the last poll, so that the owner can validate calls of them."""
        if self._functions != registered():
            self._withdraw_slot()

    def forward_cancellations(self) -> None:
        """Ask the running tasks whose runs were cancelled to stop."""
        with self.voter.lock:
            for run in self._running:
                if not stop_request(run).is_set and self.voter.is_cancelling(run.id):
                    stop_request(run).reason = "cancellation"
                    run.cancel()

    def advance(self, until_ms: int) -> Calls:
        """Move the clock from event to event until `until_ms`, and run everything that is due at each."""
        while True:
            while (row := self._admit_next()) is not None:
                yield from self._execute(row)
                if self.clock.now_ms < until_ms and self.voter.is_idle():
                    break
            with self.voter.lock:
                check_ms = self._conditions.next_ms(until_ms)
                if check_ms is not None and check_ms <= self.clock.now_ms:
                    self._conditions.check()
                    continue  # to deliver its pages
                if self.clock.now_ms >= until_ms:
                    self._withdraw_slot()  # so that new runs stay Pending
                    return
                self.clock.now_ms = min(filter(None, (until_ms, self.voter.next_event_ms(), check_ms)))

    def _load_tasks(self) -> bool:
        """Read the signatures of the registered tasks if those have changed, and return whether they have."""
        if self._functions == (functions := dict(registered())):
            return False
        self._tasks, self._functions = signatures(functions), functions
        _warn_about(functions)
        return True

    def _withdraw_slot(self) -> None:
        with self.voter.lock:
            self._load_tasks()
            self.voter.run(self._poll(slots=0))

    async def _poll(self, *, slots: int) -> PollReply:
        message = Poll(
            version=VERSION,
            incarnation=NAME,
            ledger=NAME,
            life=1,
            number=next(self._numbers),
            epoch=self._epoch,
            slots=slots,
            held=[poll_entry(row, NAME) for row in self._rows.values()] + ([] if slots else [_BUSY]),
            serves=["task", "webhook"],
            tasks=[each.form for each in self._tasks.values()],
            extensions=sorted(supported_extensions()),
        )
        reply = await self.voter.admission.poll(WORKER, message)
        assert isinstance(reply, PollReply), "the only voter stays the owner"
        self._epoch, self._offers_slot = reply.epoch, slots > 0
        return reply

    def _admit_next(self) -> LedgerRow | None:
        """Obtain the next claim and its permit; return None once the owner has nothing left to do at this time."""
        with self.voter.lock:
            has_new_tasks = self._load_tasks()
            return self.voter.run(self._poll_until_admitted(last_poll_counts=self._offers_slot and not has_new_tasks))

    async def _poll_until_admitted(self, *, last_poll_counts: bool) -> LedgerRow | None:
        if last_poll_counts:
            await self.voter.take_turn()  # so the next poll usually finds a claim
        while True:
            index = self.voter.last_index
            reply = await self._poll(slots=1)  # even during a task, which may wait for another job
            for claim in reply.claims:
                if (row := await self._admit(claim)) is not None:
                    return row
            await self.voter.settle()
            if self.voter.last_index == index:
                return None

    async def _admit(self, claim: Claim) -> LedgerRow | None:
        """Request a claim's permit; return the attempt's row, or None if the permit is denied."""
        item = PermitRequest(claim.binding, NAME, idempotent=declared_idempotent(claim))
        request = Permits(VERSION, next(self._numbers), [item])
        answers = await self.voter.admission.permits(WORKER, request)
        assert isinstance(answers, Answers), "the only voter stays the owner"
        if (token := answers.items[0].token) is None:
            return None
        now_ms = self.clock.now_ms
        row = self._rows[claim.binding.run_id, claim.binding.attempt] = LedgerRow(
            binding=claim.binding,
            reservation=NAME,
            reserved_ms=now_ms,
            claim=claim,
            state=RowState.ACCEPTED,
            token=token,
            receipt=Receipt("inline", now_ms),
        )
        return row

    def _execute(self, row: LedgerRow) -> Calls:
        """Run an admitted attempt and report its outcome."""
        claim, token, now_ms = row.claim, row.token, self.clock.now_ms
        assert claim is not None
        assert token is not None
        if isinstance(target := claim.target, WebhookTarget):
            namespace, method = claim.binding.namespace, method_of(target)
            self.webhooks.append(
                Webhook(namespace=namespace, endpoint=target.endpoint, method=method, body=target.body)
            )
            self._report(row, response_outcome(HTTPStatus.OK, {}, b"", hidden=(), now_ms=now_ms))
            return
        assert isinstance(target, TaskTarget), "the worker serves only tasks and webhooks"
        task, run = self._tasks[target.task], build_run(claim, token, now_ms)
        try:
            arguments, dropped = accept_arguments(task, target, run)
        except Refused as refusal:
            self._report(row, refused_outcome(str(refusal), now_ms))
            return
        call = PreparedCall(task.bind(run, arguments), run, task.is_async, task.package)
        django_caches.forget_pools()
        with self.voter.lock:
            self._running.append(run)
        result = yield call
        with self.voter.lock:
            self._running.remove(run)
        cause = _stop_cause(call, result)
        if cause is StopCause.CANCEL:
            stopping, _ = step(row, RecordStop(), now_ms=self.clock.now_ms)
            assert stopping is not None
            row = stopping
        ending = task_ending(result, saw_stop=cause is not None and stop_request(run).was_seen)
        outcome = task_outcome(result.with_note(dropped), ending, cause, self.clock.now_ms)
        if result.postponed:
            log_if_failed(run, outcome, postponed=True, idempotent=idempotent_setting(run))
        self._report(row, outcome)
        if call.interruption is not None:
            raise call.interruption

    def _report(self, row: LedgerRow, outcome: Outcome) -> None:
        ended, _ = step(row, outcome_command(outcome), now_ms=self.clock.now_ms)
        assert ended is not None
        reports = [each for each in pending_reports(ended) if not isinstance(each, FenceRequest)]
        with self.voter.lock:
            self.voter.run(self.voter.admission.reports(WORKER, Reports(VERSION, next(self._numbers), reports)))
            del self._rows[row.binding.run_id, row.binding.attempt]
