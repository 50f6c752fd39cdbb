"""The lifecycle of an attempt: reserve, get and consume the permit, submit, store the receipt, store the result."""

import asyncio
from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import cached_property
from typing import cast

from fencepost.log import get_logger
from fencepost.worker.admission.permit_requests import PermitRequests
from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import (
    Engine,
    InterruptibleWork,
    ReceiptIssuer,
    Refused,
    SubmissionUnknown,
    TemporarilyRefused,
    Work,
    WorkRef,
)
from fencepost.worker.engine.engines import ISOLATED_TASK, is_isolated
from fencepost.worker.ledger.incarnation import Incarnation, random_id
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.lineage import Host, mark_of_permit
from fencepost.worker.ledger.row import (
    Consume,
    Denied,
    Fence,
    MarkLost,
    RecordStop,
    Reserve,
    StoreOutcome,
    StoreReceipt,
)
from fencepost.worker.observation import await_result, kill_work, release_when_durable
from fencepost.worker.outcome import Receipt, refused_outcome
from fencepost.worker.ports import Clock, Randomness
from fencepost.worker.protocol import Answer, Claim, PermitRequest, kind_of
from fencepost.worker.protocol.frozen_target import DIGEST_MISMATCH, claim_to_store, target_digest
from fencepost.worker.protocol.history import RollbackProof
from fencepost.worker.protocol.kinds import TARGET_KINDS
from fencepost.worker.timing import Timing

_log = get_logger("worker.invocation")


@dataclass(frozen=True)
class InvocationContext:
    """The dependencies shared by all invocations.

    Attributes:
        changed: called when a new report may be due.
        host: the identity of this host, if known.
        isolated_tasks: the names of the tasks that run in their own process.
    """

    incarnation: Incarnation
    ledger: Ledger
    engine: Engine
    permits: PermitRequests
    clock: Clock
    randomness: Randomness
    timing: Timing
    changed: Callable[[], None]
    host: Host | None
    isolated_tasks: Collection[str] = ()

    @cached_property
    def receipt_in_advance(self) -> Callable[[Claim], Receipt | None]:
        return self.engine.receipt_in_advance if isinstance(self.engine, ReceiptIssuer) else lambda _: None


class Invocation:
    """Drives one attempt. A lock serializes its steps, including cancellation.

    Each step up to the launch is durable before the next begins, and none is repeated. A crash between two steps leaves
    a row from which no later incarnation can launch (`ledger.row.TRANSITIONS`).
    """

    def __init__(self, claim: Claim, context: InvocationContext) -> None:
        """Prepare an attempt with a new random reservation ID. Nothing is stored or launched yet."""
        self.key: Key = (claim.binding.run_id, claim.binding.attempt)
        self._claim = claim
        self.kind, self.pool = kind_of(claim.target), claim.binding.authority
        self._is_isolated = is_isolated(claim, context.isolated_tasks)
        self._context = context
        self._reservation = random_id(context.randomness)
        self._token_before = context.ledger.witnessed.token
        self._lock = asyncio.Lock()
        self._work: Work | None = None
        self._stopping = self._is_interrupted = False

    @property
    def claim(self) -> Claim:
        return self._claim

    @property
    def reservation(self) -> tuple[Key, Reserve]:
        """The ledger command that reserves the attempt. It must be durable before `run` is called."""
        claim = self._claim
        kind, host = "command" if self._is_isolated else self.kind, self._context.host
        return self.key, Reserve(claim.binding, self._reservation, kind, host, claim_to_store(claim), self._is_isolated)

    @property
    def outlives_worker(self) -> bool:
        """Whether the work keeps running after this process exits."""
        return self._is_isolated or TARGET_KINDS[self.kind].outlives_worker

    async def run(self) -> None:
        """Get the permit, launch the work, wait for it without a time limit, and store the result.

        Cancellation while waiting leaves the work running and the row unchanged. The next incarnation then reattaches
        or reports `cannot_tell`.
        """
        asked_mono_s = self._context.clock.mono_s()
        work = await self._launch(await self._request_permit(), asked_mono_s)
        if work is None:
            return
        if self._stopping:  # let a stop that arrived during the submission reach work that starts in `observe`
            async with self._lock:
                pass
        await self._store_and_report(await await_result(work, self.key, self._context.ledger, self._store_and_report))
        release_when_durable(work, self.kind, self._context.ledger)

    async def _store_and_report(self, command: StoreReceipt | StoreOutcome | MarkLost) -> None:
        """Apply the command to the attempt's ledger row, then wake the reporter."""
        async with self._lock:
            await self._context.ledger.step(*self.key, command)
            self._context.changed()

    def interrupt(self) -> None:
        """Stop the work, now or as soon as it is launched, because a shutdown would kill it."""
        self._is_interrupted = True
        if self._work is not None:
            cast("InterruptibleWork", self._work).interrupt()

    def kill(self) -> bool:
        """Kill the work's processes; return False if it has none."""
        return kill_work(self._work)

    async def stop(self) -> None:
        """Record a committed cancellation, withdraw any permit request and stop the work, if launched.

        Idempotent, because the owner repeats a stop request until it is confirmed.
        """
        if self._stopping:
            return
        self._stopping = True
        async with self._lock:
            await self._context.ledger.step(*self.key, RecordStop())
            self._context.changed()
            self._context.permits.withdraw(self.key)
            if self._work is not None:
                self._work.stop()

    async def fence_if_unlaunched(self, why: str) -> None:
        """Withdraw any permit request and durably bar the attempt from launching, unless its permit was consumed."""
        async with self._lock:
            await self._fence(why)
            self._context.permits.withdraw(self.key)

    async def _request_permit(self) -> Answer | None:
        """Request the permit; return None if the request is withdrawn or the grant period expires."""
        request = PermitRequest(binding=self._claim.binding, reservation=self._reservation)
        try:
            async with asyncio.timeout(self._context.timing.grant_expiry_s):
                return await self._context.permits.request(request)
        except TimeoutError:
            return None

    async def _launch(self, answer: Answer | None, asked_mono_s: float) -> Work | None:
        """Consume the permit, submit the work and store its receipt, atomically with respect to `stop`.

        Return None if the attempt was instead recorded as fenced, refused or lost.
        """
        async with self._lock:
            receipt = self._context.receipt_in_advance(self._claim)
            capability = await self._consume(answer, asked_mono_s, receipt)
            if capability is None:
                return None
            if self._context.clock.mono_s() - asked_mono_s > self._context.timing.grant_expiry_s:
                # The process stalled after consuming. An attestation may already rely on the permit having expired.
                await self._record_refusal("its permit expired before the work could start", job_at_fault=False)
                return None
            if target_digest(self._claim.target) != self._claim.binding.digest:
                _log.error("not launched", run_id=self.key[0], attempt=self.key[1], why=DIGEST_MISMATCH)
                await self._record_refusal(DIGEST_MISMATCH, job_at_fault=False)
                return None
            try:
                work = await self._context.engine.submit(capability, self._claim)
            except Refused as refusal:
                await self._record_refusal(
                    str(refusal),
                    job_at_fault=not isinstance(refusal, TemporarilyRefused),
                    retry_after_ms=refusal.retry_after_ms,
                )
                return None
            except (SubmissionUnknown, OSError) as fault:  # a host error affects only this attempt
                await self._record_unknown_submission(str(fault))
                return None
            if work.receipt is not None:
                if receipt is None:
                    await self._context.ledger.step(*self.key, StoreReceipt(work.receipt))
                self._context.changed()
            self._work = work
            if self._is_interrupted:
                self.interrupt()
            return work

    async def _consume(
        self, answer: Answer | None, asked_mono_s: float, receipt: Receipt | None
    ) -> LaunchCapability | None:
        """Consume a granted permit and return the launch capability; otherwise fence the attempt and return None."""
        if answer is None:
            await self._fence("no permit arrived in time")
            return None
        if answer.kind != "granted" or answer.token is None:
            await self._fence(f"its permit was refused: {answer.reason or answer.kind}")
            return None
        if self._is_barred_by_rollback(answer.token):
            await self._fence("the cluster's data was rolled back", permit_known=True)
            return None
        mark = mark_of_permit(self._context.ledger.witnessed, answer.mark or None)
        self._context.ledger.record_position(token=answer.token, mark=mark)
        waited_s = self._context.clock.mono_s() - asked_mono_s
        command = Consume(self._context.incarnation.id, answer.token, waited_s, self._context.timing.grant_expiry_s)
        capability = await self._context.ledger.consume(*self.key, command, asked_mono_s=asked_mono_s, receipt=receipt)
        if isinstance(capability, Denied):
            await self._fence(f"its grant was dropped: {capability.reason.value}", permit_known=True)
            return None
        return capability

    def _is_barred_by_rollback(self, token: int) -> bool:
        """Return whether a rollback forbids the launch. If the permit's token proves a rollback, record that first.

        The reservation is newer than `_token_before`, so an intact cluster answers it with a higher token.
        """
        ledger = self._context.ledger
        if token <= self._token_before and self._claim.binding.generation == ledger.lineage.generation:
            ledger.record_rollback(RollbackProof("token", *self.key))
        return ledger.witnessed.proof is not None and not self._claim.binding.is_notification

    async def _fence(self, why: str, *, permit_known: bool = False) -> None:
        """Durably bar the row from launching, log it and wake the reporter, unless it is fenced or consumed already."""
        decision = await self._context.ledger.step(*self.key, Fence(why, permit_known))
        if not isinstance(decision, Denied):
            _log.info("fenced", run_id=self.key[0], attempt=self.key[1], why=why)
            self._context.changed()

    async def _record_refusal(self, why: str, *, job_at_fault: bool, retry_after_ms: int | None = None) -> None:
        """Finish the attempt in the ledger as refused, then wake the reporter."""
        outcome = refused_outcome(
            why, self._context.clock.wall_ms(), job_at_fault=job_at_fault, retry_after_ms=retry_after_ms
        )
        await self._context.ledger.step(*self.key, StoreOutcome(outcome, was_submitted=False))
        self._context.changed()

    async def _record_unknown_submission(self, why: str) -> None:
        """Mark the attempt lost in the ledger, with the engine's evidence of live work, then wake the reporter."""
        kind = ISOLATED_TASK if self._is_isolated else self.kind
        host = self._context.engine.check_liveness(WorkRef(*self.key, execution_id=None, kind=kind))
        await self._context.ledger.step(
            *self.key, MarkLost(f"submission_unknown: {why}; {host.description}", host.alive)
        )
        self._context.changed()
