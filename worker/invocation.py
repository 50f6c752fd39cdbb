"""Launches one attempt at most once, and stores its result.

The *owner* (the leading voter) assigns the attempt to this process with a *claim*. The worker then:

1. *reserves* it in the ledger, its durable record of attempts;
2. requests the *permit* to launch, which the cluster grants only once;
3. *consumes* the permit in the ledger, which yields a single-use capability;
4. submits the work to an engine with that capability, and stores its *receipt*: the work's ID and start time;
5. waits for the work, and stores its result.

Before step 3, the worker can *fence* the row instead, which proves that the attempt never launches. The ledger allows
only one of the two. After step 3, the attempt is never submitted again, and doubt makes it Unknown. Only for a webhook
does the cluster start another attempt instead.

This module sends no reports. The reporter derives them from the ledger, so they survive a crash.

The failure model assumes that the ledger is never rolled back, and that no copy of this host runs at the same time. A
cloned VM would share the reservation, and could consume the same permit (docs/internals/guarantees.md).

An *incarnation* is one lifetime of a worker process. To *attest* is to state, as an operator, that work has stopped.
"""

import asyncio
from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import cached_property
from typing import cast

from msgspec import UNSET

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
from fencepost.worker.engine.python_tasks.task_attempt import declared_idempotent, is_idempotent
from fencepost.worker.ledger.incarnation import Incarnation, random_id
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.lineage import Host, mark_of_permit
from fencepost.worker.ledger.row import (
    Command,
    Consume,
    Decision,
    Denied,
    Fence,
    MarkLost,
    RecordStop,
    Reserve,
    StoreOutcome,
    StoreReceipt,
)
from fencepost.worker.observation import announce_shutdown_to, await_result, kill_work, release_when_durable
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
        incarnation: the identity of this worker process.
        changed: wakes the reporter. Called when a new report may be due.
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
        """A function that returns a claim's receipt if the engine knows it before the submission, otherwise None.

        A receipt holds the work's execution ID and start time. An in-process task's is known early, and shares the
        commit that consumes the permit. It allows no launch: a refusal withdraws it, and after a crash the attempt is
        reported as lost. Cached, because `isinstance` on a protocol is slow.
        """
        if isinstance(self.engine, ReceiptIssuer):
            return self.engine.receipt_in_advance
        return lambda _claim: None


class Invocation:
    """Drives one attempt. A lock serializes its steps, including cancellation.

    Each step up to the launch is durable before the next begins, and none is repeated. A crash between two steps leaves
    a row from which no later incarnation can launch (`ledger.row.TRANSITIONS`).

    The poller passes on only claims that name this incarnation, ledger and generation. The worker calls `run` once, and
    only if the ledger accepted `reservation`, so a claim that arrives twice is driven by one invocation.
    """

    _is_offered = False

    def __init__(self, claim: Claim, context: InvocationContext) -> None:
        """Prepare an attempt. Nothing is stored or launched yet."""
        self._run_id = claim.binding.run_id
        self._attempt = claim.binding.attempt
        self.key: Key = (self._run_id, self._attempt)
        self.kind = kind_of(claim.target)
        self.pool = claim.binding.authority
        self._claim = claim
        self._context = context
        self._is_isolated = is_isolated(claim, context.isolated_tasks)
        # The owner repeats a grant only for this ID, so a retried request gets the permit and no other does.
        self._reservation = random_id(context.randomness)
        # Read before the request. Later, permits that overtake this one would make its token look reused.
        self._token_before = context.ledger.witnessed.token
        self._lock = asyncio.Lock()
        self._work: Work | None = None
        self._is_cancelled = False
        self._is_interrupted = False

    @property
    def claim(self) -> Claim:
        """The attempt's assignment and target. It allows no launch by itself."""
        return self._claim

    @property
    def reservation(self) -> tuple[Key, Reserve]:
        """The ledger command that reserves the attempt. The ledger denies it if the attempt already has a row.

        Call `run` only once it is applied and durable, so that a crash leaves a row for every permit.
        """
        # Version 0.1 knows no isolated tasks. After a downgrade it resumes a command, but would report a task as dead.
        stored_kind = "command" if self._is_isolated else self.kind
        return self.key, Reserve(
            binding=self._claim.binding,
            reservation=self._reservation,
            kind=stored_kind,
            host=self._context.host,
            claim=claim_to_store(self._claim),
            isolated_task=self._is_isolated,
            offered=self._is_offered,
        )

    @property
    def outlives_worker(self) -> bool:
        """Whether the work keeps running after this process exits, so that a shutdown may leave it to a successor."""
        return self._is_isolated or TARGET_KINDS[self.kind].outlives_worker

    @property
    def is_idempotent(self) -> bool:
        return is_idempotent(self._claim)

    async def run(self) -> None:
        """Get the permit, launch the work, wait for it without a time limit, and store the result.

        Cancelling this coroutine leaves the work running and the row unchanged, as a crash would. The next worker
        process then reattaches to the work, or reports that its outcome is unknown.
        """
        # The permit's age counts from before the request, and includes time spent suspended. So it expires here no
        # later than the cluster assumes, unless cluster time steps forward.
        asked_mono_s = self._context.clock.mono_s()
        answer = await self._request_permit()
        work = await self._launch(answer, asked_mono_s)
        if work is None:
            return
        if self._is_cancelled:
            # `stop` was called during the submission, and is next in line for the lock. Let it finish first: some work,
            # such as a pod or a task, starts only when it is observed, and can still be kept from starting.
            async with self._lock:
                pass
        result = await await_result(work, self.key, self._context.ledger, self._store_and_report)
        await self._store_and_report(result)
        # Until the result is durable, the engine's own record may be the only other copy.
        release_when_durable(work, self.kind, self._context.ledger)

    async def _store(self, command: Command) -> Decision:
        """Apply a command to the attempt's row, and wait for the sync if it needs one. The caller holds the lock.

        A failed write or sync raises LedgerBroken, which stops the worker. The `_record_*` methods ignore the decision:
        `_launch` has held the lock since the consumption, so the row has no result yet and allows their commands.
        """
        return await self._context.ledger.step(self._run_id, self._attempt, command)

    async def _store_and_report(self, command: StoreReceipt | StoreOutcome | MarkLost) -> None:
        """Store what the engine observed, before or after any `stop` but never during it, and wake the reporter.

        The decision needs no check. A lost row denies a result while its report is pending, but `await_result` waits
        for that report's answer before it returns the result.
        """
        async with self._lock:
            await self._store(command)
            self._context.changed()

    def announce_shutdown(self) -> None:
        announce_shutdown_to(self._work)

    def interrupt(self) -> None:
        """Ask the work to stop, now or as soon as it is launched, because a shutdown would kill it unobserved.

        Call it only for work that ends with this process or host, all of which can be interrupted. Unlike `stop`, it
        records no cancellation; `run` stores whatever outcome the engine then reports.
        """
        self._is_interrupted = True
        if self._work is not None:
            cast("InterruptibleWork", self._work).interrupt()

    def kill(self) -> bool:
        """Kill the processes of work that ignored `interrupt`; return False if it has none. `run` stores the result."""
        return kill_work(self._work)

    async def stop(self) -> None:
        """Handle a cancellation that the cluster has committed: prevent the launch, or ask the work to stop."""
        if self._is_cancelled:
            return  # the owner repeats a stop request until it is confirmed
        self._is_cancelled = True
        # `_launch` holds this lock throughout, so this never falls between the consumption and the submission.
        async with self._lock:
            # This fences a reserved row. For launched work it must be durable first: after a crash, the exit that the
            # stop caused would otherwise not be recognized as a cancellation.
            # The decision needs no check. The ledger denies it only if the row already has its result or fence, or is
            # lost. The only lost work still observed here is a stuck task, which a timeout or shutdown is stopping.
            await self._store(RecordStop())
            self._context.changed()
            self._context.permits.withdraw(self.key)
            if self._work is not None:
                # This is only a request. The stop is confirmed when `run` stores the engine's outcome.
                self._work.stop()

    async def fence_if_unlaunched(self, why: str) -> None:
        """Withdraw any permit request and durably bar the attempt from launching, unless its permit was consumed.

        A shutdown calls it, so that another worker can take the run. Unlike `stop`, it leaves launched work running.
        """
        async with self._lock:
            await self._fence(why)
            # This only ends the wait. If a permit is granted anyway, the fenced row cannot consume it.
            self._context.permits.withdraw(self.key)

    async def _request_permit(self) -> Answer | None:
        """Request the permit; return None if the request is withdrawn, or once a permit would be too old to use.

        None does not mean that no permit exists. The caller fences the row, and the reporter then asks the owner.
        """
        request = PermitRequest(
            binding=self._claim.binding,
            reservation=self._reservation,
            offered=self._is_offered or UNSET,
            idempotent=declared_idempotent(
                self._claim
            ),  # stored with the permit, because a dead worker cannot report it
        )
        try:
            async with asyncio.timeout(self._context.timing.grant_expiry_s):
                return await self._context.permits.request(request)
        except TimeoutError:
            return None

    async def _launch(self, answer: Answer | None, asked_mono_s: float) -> Work | None:
        """Consume the permit and submit the work. Return None if the row was instead fenced, refused or lost.

        An unexpected exception from the engine stops the worker. As after a crash, the permit stays consumed.
        """
        # Without the lock, a `stop` in between would be too late to fence the row, and too early to find the work.
        async with self._lock:
            early_receipt = self._context.receipt_in_advance(self._claim)
            capability = await self._consume(answer, asked_mono_s, early_receipt)
            if capability is None:
                return None

            # A consumed row cannot be fenced, so from here on a launch that is abandoned is stored as a refusal.
            # The process can also stall after this check, so the engine checks `capability.expires_at_s` again.
            permit_age_s = self._context.clock.mono_s() - asked_mono_s
            if permit_age_s > self._context.timing.grant_expiry_s:
                # The sync or the process stalled. An operator may since have attested that the attempt is stopped.
                await self._record_refusal("its permit expired before the work could start", job_at_fault=False)
                return None
            if target_digest(self._claim.target) != self._claim.binding.digest:
                # This is not the work that the permit covers: it is corrupt, or has fields unknown to this release.
                # An earlier check could only fence the row. A refusal also shows the reason on the run.
                _log.error("not launched", run_id=self._run_id, attempt=self._attempt, why=DIGEST_MISMATCH)
                await self._record_refusal(DIGEST_MISMATCH, job_at_fault=False)
                return None

            try:
                work = await self._context.engine.submit(capability, self._claim)
            except Refused as refusal:  # the engine guarantees that nothing started
                await self._record_refusal(
                    str(refusal),
                    job_at_fault=not isinstance(refusal, TemporarilyRefused),
                    retry_after_ms=refusal.retry_after_ms,
                )
                return None
            except (SubmissionUnknown, OSError) as fault:
                # The work may have started. Submitting again, or reporting a failure to retry, could run it twice.
                await self._record_unknown_submission(str(fault))
                return None
            await self._record_submission(work, is_receipt_stored=early_receipt is not None)
            return work

    async def _record_submission(self, work: Work, *, is_receipt_stored: bool) -> None:
        """Store the receipt of submitted work, and let `stop` and `interrupt` reach it. The caller holds the lock."""
        # Without a receipt, the engine cannot yet tell whether the work started. `run` stores one if it comes later.
        if work.receipt is not None:
            if not is_receipt_stored:
                await self._store(StoreReceipt(work.receipt))
            self._context.changed()
        self._work = work
        if self._is_interrupted:
            self.interrupt()  # the first call came before there was any work to interrupt

    async def _consume(
        self, answer: Answer | None, asked_mono_s: float, receipt: Receipt | None
    ) -> LaunchCapability | None:
        """Durably consume a granted permit and return the launch capability.

        In every other case, fence the row and return None. That lets the cluster safely start another attempt.
        """
        ledger = self._context.ledger
        if answer is None:
            await self._fence("no permit arrived in time")
            return None
        if answer.kind != "granted" or answer.token is None:
            await self._fence(f"its permit was refused: {answer.reason or answer.kind}")
            return None
        if self._is_barred_by_rollback(answer.token):
            await self._fence("the cluster's data was rolled back", permit_known=True)
            return None

        # The permit's position in the cluster's history is stored with the consumption. If the voters are later
        # reverted and forget this launch, the ledger can prove it.
        mark = mark_of_permit(ledger.witnessed, answer.mark or None)  # an absent mark is UNSET, which is falsy
        ledger.record_position(token=answer.token, mark=mark)
        command = Consume(
            incarnation=self._context.incarnation.id,
            token=answer.token,
            waited_s=self._context.clock.mono_s() - asked_mono_s,
            limit_s=self._context.timing.grant_expiry_s,
        )
        result = await ledger.consume(self._run_id, self._attempt, command, asked_mono_s=asked_mono_s, receipt=receipt)
        if isinstance(result, Denied):
            # The permit has expired, or a cancellation, shutdown or restore fenced the row first.
            await self._fence(f"its grant was dropped: {result.reason.value}", permit_known=True)
            return None
        return result

    def _is_barred_by_rollback(self, token: int) -> bool:
        """Return whether a rollback forbids the launch. If the permit's token proves one, record that first.

        In a rollback, voters were reverted to old data. They may then permit work that has already run.
        This is the last check, so a proof that arrives during `Ledger.consume` does not stop this launch.
        """
        ledger = self._context.ledger
        binding = self._claim.binding
        # Each permit gets a higher fencing token, and this one was requested after `_token_before` was seen.
        is_token_reused = token <= self._token_before
        # A declared restore starts a new generation, whose tokens are not compared with earlier ones.
        if is_token_reused and binding.generation == ledger.lineage.generation:
            ledger.record_rollback(RollbackProof("token", self._run_id, self._attempt))
        if binding.is_notification:
            return False  # a notification may be delivered twice, and may be the alert about this rollback
        return ledger.witnessed.proof is not None

    async def _fence(self, why: str, *, permit_known: bool = False) -> None:
        """Durably bar the row from launching, if it is still only reserved.

        Args:
            permit_known: a permit was granted, so the reporter returns it without first asking whether one exists.
        """
        decision = await self._store(Fence(why, permit_known=permit_known))
        if isinstance(decision, Denied):
            return  # it is fenced already, or it was consumed and must not be reported as never launched
        _log.info("fenced", run_id=self._run_id, attempt=self._attempt, why=why)
        self._context.changed()

    async def _record_refusal(self, why: str, *, job_at_fault: bool, retry_after_ms: int | None = None) -> None:
        """Finish a consumed attempt as refused. It may be retried, so the work must definitely not have started.

        Args:
            job_at_fault: the refusal is an ordinary failure. Otherwise the next attempt uses none of the run's retries.
        """
        now_ms = self._context.clock.wall_ms()
        outcome = refused_outcome(why, now_ms, job_at_fault=job_at_fault, retry_after_ms=retry_after_ms)
        await self._store(StoreOutcome(outcome, was_submitted=False))
        self._context.changed()

    async def _record_unknown_submission(self, why: str) -> None:
        """Record that the work may or may not have started. Unless it is a webhook, the attempt becomes Unknown."""
        kind = ISOLATED_TASK if self._is_isolated else self.kind
        work = WorkRef(self._run_id, self._attempt, execution_id=None, kind=kind)
        liveness = self._context.engine.check_liveness(work)
        # Work that is found blocks an attestation. Work that is not found may have finished already, or may yet start.
        await self._store(MarkLost(f"submission_unknown: {why}; {liveness.description}", alive=liveness.alive))
        self._context.changed()
