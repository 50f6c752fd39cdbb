"""Monitors submitted work until its result is stored, including work inherited from an earlier incarnation."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Protocol, cast

from fencepost.log import get_logger
from fencepost.worker.engine.base import (
    CooperativeWork,
    ExternalWork,
    InterruptibleWork,
    KillableWork,
    OutcomeUnknown,
    StillRunning,
    Work,
)
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import (
    LedgerRow,
    MarkLost,
    RecordStop,
    RowState,
    StoreOutcome,
    StoreReceipt,
    outcome_command,
)
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol.kinds import TARGET_KINDS

_ANSWER_POLL_S: Final = 0.5
_HAS_KEEPER: Final = frozenset(kind for kind, row in TARGET_KINDS.items() if row.runs_on_host)

_log = get_logger("worker.observation")


class ActiveAttempt(Protocol):
    """An attempt that this incarnation is handling."""

    @property
    def key(self) -> Key:
        """The run ID and attempt number."""
        ...

    @property
    def kind(self) -> str:
        """The kind of target that the attempt runs."""

    @property
    def pool(self) -> str:
        """The name of the pool that the attempt counts against."""
        ...

    @property
    def outlives_worker(self) -> bool:
        """Whether the work keeps running after this process exits."""
        ...

    @property
    def is_idempotent(self) -> bool:
        """Whether the work is known to be safe to repeat."""
        ...

    async def run(self) -> None:
        """Drive the attempt until its result is stored, however long the work takes."""
        ...

    def announce_shutdown(self) -> None:
        """Set `run.cancelled` if the work is a task, so that it can stop where that is safe."""
        ...

    def interrupt(self) -> None:
        """Stop work that would otherwise die with this process or its host, and leave an unknown outcome."""
        ...

    def kill(self) -> bool:
        """Kill interrupted work that has not stopped; return False if it has no processes of its own."""
        ...

    async def stop(self) -> None:
        """Record a committed cancellation and stop the work, if launched. Idempotent."""
        ...

    async def fence_if_unlaunched(self, why: str) -> None:
        """Durably bar the attempt from launching, if it has not launched yet. Running work is unaffected."""
        ...


def announce_shutdown_to(work: object) -> None:
    """Implement `ActiveAttempt.announce_shutdown`."""
    if isinstance(work, CooperativeWork):
        work.announce_shutdown()


def kill_work(work: object) -> bool:
    """Implement `ActiveAttempt.kill`."""
    if isinstance(work, KillableWork):
        work.kill()
        return True
    return False


async def await_result(
    work: Work, key: Key, ledger: Ledger, store: Callable[[StoreReceipt | MarkLost], Awaitable[None]]
) -> StoreOutcome | MarkLost:
    """Wait for work to finish or be lost, and return the ledger command that records it.

    Cancellation leaves the work running.

    Args:
        store: stores a receipt that arrives late because the response to the submission was lost, or an unconfirmed
            stop. The attempt keeps its slot after the latter.
    """
    while isinstance(result := await _observe_once(work, key), Receipt | StillRunning):
        await store(StoreReceipt(result) if isinstance(result, Receipt) else MarkLost(result.evidence, alive=True))
    while _awaits_answer(ledger.row(*key)):  # noqa: ASYNC110 - rare, and the ledger has no notifications
        await asyncio.sleep(_ANSWER_POLL_S)
    return result


def release_when_durable(work: Work, kind: str, ledger: Ledger) -> None:
    """Release work whose result was just stored, once that is durable: a keeper's record is the only other copy."""
    if kind in _HAS_KEEPER:
        ledger.after_sync(work.release)
    else:
        work.release()


def _awaits_answer(row: LedgerRow | None) -> bool:
    """Return whether a row would deny a result, because the report of its unconfirmed stop is unanswered."""
    return row is not None and row.state is RowState.LOST and row.answer is None


async def _observe_once(work: Work, key: Key) -> StoreOutcome | MarkLost | Receipt | StillRunning:
    """Await `work.observe()` and return its interim result, or the command that stores its outcome or logged error."""
    try:
        result = await work.observe()
        return outcome_command(result) if isinstance(result, Outcome) else result
    except OutcomeUnknown as fault:
        _log.error("outcome_unknown", run_id=key[0], attempt=key[1], why=str(fault))
        return MarkLost(f"outcome_unknown: {fault}", fault.alive, process_exited=fault.process_exited)
    except OSError as fault:  # a host error affects only this attempt
        _log.exception("host_error", run_id=key[0], attempt=key[1])
        return MarkLost(f"outcome_unknown: a host error prevented monitoring the job: {fault}")


class ResumedAttempt:
    """An attempt launched earlier, to which the engine has reattached. Implements `ActiveAttempt`."""

    def __init__(self, row: LedgerRow, work: Work, ledger: Ledger, changed: Callable[[], None]) -> None:
        """Stop the work at once if the row records a stop request. `changed` is called when a report may be due."""
        self.key: Key = (row.binding.run_id, row.binding.attempt)
        self.kind, self.pool = "task" if row.isolated_task else row.kind, row.binding.authority
        self.outlives_worker = True
        self.is_idempotent = False  # the ledger does not record it
        self._work = work
        self._ledger = ledger
        self._changed = changed
        self._lock = asyncio.Lock()
        self._stopping = row.stop_noted_ms is not None
        if self._stopping:
            work.stop()  # the earlier incarnation may have died before forwarding the stop

    @property
    def is_unverified(self) -> bool:
        """Whether the work may have ended long ago, because its engine has yet to report it as running."""
        return isinstance(self._work, ExternalWork) and not self._work.was_seen_running

    async def run(self) -> None:
        """Wait for the work, store and report its result, then release the engine's resources."""
        await self._store_and_report(await await_result(self._work, self.key, self._ledger, self._store_and_report))
        release_when_durable(self._work, self.kind, self._ledger)

    async def _store_and_report(self, result: StoreReceipt | StoreOutcome | MarkLost) -> None:
        """Apply the result to the attempt's ledger row, then wake the reporter."""
        async with self._lock:
            await self._ledger.step(*self.key, result)
            self._changed()

    def announce_shutdown(self) -> None:
        announce_shutdown_to(self._work)

    def interrupt(self) -> None:
        """Stop the work because its host is shutting down."""
        cast("InterruptibleWork", self._work).interrupt()

    def kill(self) -> bool:
        """Kill the work's processes; return False if it has none."""
        return kill_work(self._work)

    async def stop(self) -> None:
        """Record a committed cancellation, then stop the work. Idempotent."""
        if self._stopping:
            return
        self._stopping = True
        async with self._lock:
            await self._ledger.step(*self.key, RecordStop())
            self._changed()
            self._work.stop()

    async def fence_if_unlaunched(self, why: str) -> None:
        """Do nothing: the work is already launched."""
