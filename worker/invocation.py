"""One attempt on this worker: reserve, request the permit, consume it, submit, keep the receipt, observe, keep the result."""

import asyncio
from collections.abc import Callable, Collection
from dataclasses import dataclass

from fencepost.log import get_logger
from fencepost.worker.admission.permit_requests import PermitRequests
from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import (
    OUTLIVES_WORKER,
    Engine,
    NotNow,
    Refused,
    SubmissionUnknown,
    Trace,
    Work,
    kept_of,
)
from fencepost.worker.engine.engines import ISOLATED_TASK, is_isolated
from fencepost.worker.ledger.incarnation import Incarnation, draw_id
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.row import Consume, Denied, End, Fence, KeepReceipt, Lose, NoteStop, Reserve
from fencepost.worker.observation import end_of
from fencepost.worker.outcome import refusal
from fencepost.worker.ports import Clock, Randomness
from fencepost.worker.protocol import Answer, Claim, PermitRequest, kind_of
from fencepost.worker.protocol.frozen_target import NOT_ITS_OWN, target_digest
from fencepost.worker.timing import Timing

_log = get_logger("worker.invocation")


@dataclass(frozen=True, slots=True)
class InvocationContext:
    """What every invocation of a worker works with.

    Attributes:
        changed: called after each step that made a report due.
        host: where this life runs, if that is known.
        isolated_tasks: the names of the tasks that run in their own process.
    """

    life: Incarnation
    ledger: Ledger
    engine: Engine
    permits: PermitRequests
    clock: Clock
    randomness: Randomness
    timing: Timing
    changed: Callable[[], None]
    host: Host | None
    isolated_tasks: Collection[str] = ()


class Invocation:
    """The steps of one attempt, serialized under a lock of its own, cancellation included.

    Each step is durable before the next begins, and no step is taken twice: a process that dies between two leaves a
    row from which no later life can launch (`ledger.row.MOVES`).
    """

    def __init__(self, claim: Claim, context: InvocationContext) -> None:
        self.key: Key = (claim.binding.run_id, claim.binding.attempt)
        self._claim = claim
        self.kind, self.pool = kind_of(claim.target), claim.binding.authority
        self._is_isolated = is_isolated(claim, context.isolated_tasks)
        self._context = context
        self._reservation = draw_id(context.randomness)
        self._lock = asyncio.Lock()
        self._work: Work | None = None
        self._stopping = False

    @property
    def reservation(self) -> tuple[Key, Reserve]:
        """The ledger's command that notes the attempt; it has to be durable before `run` requests the permit."""
        claim = self._claim
        kind, host = "command" if self._is_isolated else self.kind, self._context.host
        return self.key, Reserve(claim.binding, self._reservation, kind, host, kept_of(claim), self._is_isolated)

    @property
    def outlives_worker(self) -> bool:
        """Whether its work goes on without this process (see `Watched`)."""
        return self._is_isolated or self.kind in OUTLIVES_WORKER

    async def run(self) -> None:
        """Carry the reserved attempt to its recorded end.

        Blocks: until the work has ended, however long that takes. Cancelled while it observes, it leaves the work
            running and the row as it is: the next life observes it on, or reports that it cannot tell.
        """
        asked_mono_s = self._context.clock.mono_s()
        work = await self._launch(await self._permit(), asked_mono_s)
        if work is None:
            return
        await self._record(await end_of(work, self.key, self._record))
        work.release()

    async def _record(self, seen: KeepReceipt | End | Lose) -> None:
        async with self._lock:
            await self._context.ledger.step(*self.key, seen)
            self._context.changed()

    def interrupt(self) -> None:
        """Ask the work to end, unless it goes on without this process (see `Watched`): what it tells is its result."""
        if self._work is not None and not self.outlives_worker:
            self._work.stop()

    async def stop(self) -> None:
        """Note a committed cancellation, and stop the work if there is any.

        Idempotent: the owner lists a stop until it is confirmed; only the first one counts.
        """
        if self._stopping:
            return
        self._stopping = True
        async with self._lock:
            await self._context.ledger.step(*self.key, NoteStop())
            self._context.changed()
            self._context.permits.withdraw(self.key)
            if self._work is not None:
                self._work.stop()

    async def give_up(self, why: str) -> None:
        """Fence the attempt if its launch permission was not consumed; running work is left alone."""
        async with self._lock:
            await self._fence(why)
            self._context.permits.withdraw(self.key)

    async def _permit(self) -> Answer | None:
        """Request the permit; None if the request was withdrawn, or not answered before a grant would be too old."""
        request = PermitRequest(binding=self._claim.binding, reservation=self._reservation)
        try:
            async with asyncio.timeout(self._context.timing.grant_expiry_s):
                return await self._context.permits.request(request)
        except TimeoutError:
            return None

    async def _launch(self, answer: Answer | None, asked_mono_s: float) -> Work | None:
        """Consume the grant and submit, or fence; all under the lock, so that a stop comes before or after it all."""
        async with self._lock:
            capability = await self._consume(answer, asked_mono_s)
            if capability is None:
                return None
            if self._context.clock.mono_s() - asked_mono_s > self._context.timing.grant_expiry_s:
                # This process stood still after it had consumed. A human may rely on the permit being void by now.
                await self._refused("its permit expired before the work could start", by_work=False)
                return None
            if target_digest(self._claim.target) != self._claim.binding.digest:
                _log.error("not launched", run_id=self.key[0], attempt=self.key[1], why=NOT_ITS_OWN)
                await self._refused(NOT_ITS_OWN, by_work=False)
                return None
            try:
                work = await self._context.engine.submit(capability, self._claim)
            except Refused as refusal:
                await self._refused(
                    str(refusal), by_work=not isinstance(refusal, NotNow), retry_after_ms=refusal.retry_after_ms
                )
                return None
            except (SubmissionUnknown, OSError) as fault:  # whatever the host refuses costs this attempt alone
                await self._lost(str(fault))
                return None
            if work.receipt is not None:
                await self._context.ledger.step(*self.key, KeepReceipt(work.receipt))
                self._context.changed()
            self._work = work
            return work

    async def _consume(self, answer: Answer | None, asked_mono_s: float) -> LaunchCapability | None:
        """Turn a grant into the capability to launch; anything else fences the attempt."""
        if answer is None:
            await self._fence("no permit was seen in time")
            return None
        if answer.kind != "granted" or answer.token is None:
            await self._fence(f"its permit was refused: {answer.reason or answer.kind}")
            return None
        waited_s = self._context.clock.mono_s() - asked_mono_s
        command = Consume(self._context.life.id, answer.token, waited_s, self._context.timing.grant_expiry_s)
        capability = await self._context.ledger.consume(*self.key, command)
        if isinstance(capability, Denied):
            await self._fence(f"its grant was dropped: {capability.reason.value}", permit_known=True)
            return None
        return capability

    async def _fence(self, why: str, *, permit_known: bool = False) -> None:
        """Close the row locally; denied, and rightly so, if it was fenced by a stop or consumed before."""
        decision = await self._context.ledger.step(*self.key, Fence(why, permit_known))
        if not isinstance(decision, Denied):
            _log.info("fenced", run_id=self.key[0], attempt=self.key[1], why=why)
            self._context.changed()

    async def _refused(self, why: str, *, by_work: bool, retry_after_ms: int | None = None) -> None:
        outcome = refusal(why, self._context.clock.wall_ms(), by_work=by_work, retry_after_ms=retry_after_ms)
        await self._context.ledger.step(*self.key, End(outcome))
        self._context.changed()

    async def _lost(self, why: str) -> None:
        kind = ISOLATED_TASK if self._is_isolated else self.kind
        host = self._context.engine.prove(Trace(*self.key, execution_id=None, kind=kind))
        await self._context.ledger.step(*self.key, Lose(f"submission_unknown: {why}; {host.words}", host.alive))
        self._context.changed()
