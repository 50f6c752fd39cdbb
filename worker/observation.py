"""Accepted work from here to its recorded end: observed by the life that launched it, or taken up by a later one."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Protocol

from fencepost.log import get_logger
from fencepost.worker.engine.base import OutcomeUnknown, Work
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import End, KeepReceipt, LedgerRow, Lose, NoteStop
from fencepost.worker.outcome import Receipt

_log = get_logger("worker.observation")


class Watched(Protocol):
    """An attempt that this life works on."""

    @property
    def key(self) -> Key:
        """The run and the attempt."""
        ...

    @property
    def kind(self) -> str:
        """The kind of its work."""
        ...

    @property
    def pool(self) -> str:
        """The pool that it is of."""
        ...

    @property
    def outlives_worker(self) -> bool:
        """Whether its work goes on without this process, for the next life to take up."""
        ...

    async def run(self) -> None:
        """Carry it to its recorded end. Blocks: as long as the work lives."""
        ...

    def interrupt(self) -> None:
        """Ask work to end that would end with this process, and would leave its outcome unknown."""
        ...

    async def stop(self) -> None:
        """Note a committed cancellation, and stop the work if there is any. Idempotent."""
        ...

    async def give_up(self, why: str) -> None:
        """Fence it if it was never launched; running work is left alone."""
        ...


async def end_of(work: Work, key: Key, keep: Callable[[KeepReceipt], Awaitable[None]]) -> End | Lose:
    """Wait for the end of submitted work, and return what is to be recorded of it.

    Blocks: as long as the work lives. Cancelled, it leaves the work running.

    Args:
        keep: records a receipt that comes only now, since the answer to the submission was lost.
    """
    while isinstance(seen := await _seen(work, key), Receipt):
        await keep(KeepReceipt(seen))
    return seen


async def _seen(work: Work, key: Key) -> End | Lose | Receipt:
    try:
        seen = await work.observe()
        return seen if isinstance(seen, Receipt) else End(seen)
    except OutcomeUnknown as fault:
        _log.error("outcome_unknown", run_id=key[0], attempt=key[1], why=str(fault))
        return Lose(f"outcome_unknown: {fault}", fault.alive)
    except OSError as fault:  # whatever the host refuses costs this attempt alone
        _log.exception("host_refused", run_id=key[0], attempt=key[1])
        return Lose(f"outcome_unknown: this host refused what was needed to see it: {fault}")


class Resumed:
    """Work that an earlier life of this ledger launched, and that its engine can still address."""

    def __init__(self, row: LedgerRow, work: Work, ledger: Ledger, changed: Callable[[], None]) -> None:
        """Take up an accepted row, which stays as it is until the work has ended.

        Args:
            changed: called after each step that made a report due.
        """
        self.key: Key = (row.binding.run_id, row.binding.attempt)
        self.kind, self.pool = "task" if row.isolated_task else row.kind, row.binding.authority
        self.outlives_worker = True
        self._work = work
        self._ledger = ledger
        self._changed = changed
        self._lock = asyncio.Lock()
        self._stopping = row.stop_noted_ms is not None
        if self._stopping:
            work.stop()  # the life that noted it may have died before it told the engine

    async def run(self) -> None:
        """Observe the work to its recorded end (see `Watched`)."""
        await self._record(await end_of(self._work, self.key, self._record))
        self._work.release()

    async def _record(self, seen: KeepReceipt | End | Lose) -> None:
        async with self._lock:
            await self._ledger.step(*self.key, seen)
            self._changed()

    def interrupt(self) -> None:
        """Do nothing: it goes on without this process (see `Watched`)."""

    async def stop(self) -> None:
        """Note a committed cancellation, then stop the work (see `Watched`)."""
        if self._stopping:
            return
        self._stopping = True
        async with self._lock:
            await self._ledger.step(*self.key, NoteStop())
            self._changed()
            self._work.stop()

    async def give_up(self, why: str) -> None:
        """Leave the work running: it was launched, and a later life observes it on."""
        _log.info("left_running", run_id=self.key[0], attempt=self.key[1], why=why)
