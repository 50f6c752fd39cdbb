"""Keeps checking lost attempts and reports new evidence, which can save a manual investigation."""

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

from fencepost.log import get_logger
from fencepost.worker.engine.base import HostEngine
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.recovery import recheck_lost, recheck_on_host
from fencepost.worker.ledger.row import LedgerRow, MarkLost, StoreOutcome

CHECK_INTERVAL_S: Final = 2.0
HOST_CHECK_INTERVAL_S: Final = 10.0
"""The interval between calls of `recheck_on_host`, which may read all of /proc for each row."""

_log = get_logger("worker.lost_work")


class ProofSource(Protocol):
    """The other instances on a worker's volume."""

    def proof_for(self, exited: Host) -> str | None:
        """Return another instance's proof that the container of an earlier incarnation has ended."""
        ...


class LostWorkMonitor:
    """Rechecks the ledger's lost rows and stores late outcomes and new evidence."""

    def __init__(
        self,
        ledger: Ledger,
        engine: HostEngine,
        host: Host | None,
        changed: Callable[[], None],
        siblings: ProofSource | None = None,
    ) -> None:
        """`changed` is called when a new report is due."""
        self._siblings = siblings
        self._ledger = ledger
        self._engine = engine
        self._host = host
        self._changed = changed
        self._checks = 0

    async def run(self) -> None:
        """Recheck lost attempts for late outcomes and new evidence every `CHECK_INTERVAL_S`, until cancelled."""
        while True:
            await self.check()
            await asyncio.sleep(CHECK_INTERVAL_S)

    async def check(self) -> None:
        """Recheck acknowledged lost rows; store and report new findings. Runs one slow process scan, in rotation."""
        lost = [row for row in self._ledger.lost() if row.answer is not None and row.outcome is None]
        alive = [row for row in lost if row.alive]
        searched = alive[self._checks % len(alive)] if alive else None
        self._checks += 1
        updates: list[tuple[Key, StoreOutcome | MarkLost]] = []
        for row in lost:
            shared = self._siblings.proof_for(row.host) if self._siblings and row.host else None
            found = recheck_lost(row, self._engine, self._host, scan_processes=row is searched, shared_proof=shared)
            if found is not None:
                updates.append(((row.binding.run_id, row.binding.attempt), found))
        await self._store(updates)

    async def run_on_host(self) -> None:
        """Repeat `check_on_host` until cancelled."""
        while True:
            await asyncio.sleep(HOST_CHECK_INTERVAL_S)
            await self.check_on_host()

    async def check_on_host(self) -> None:
        """Like `check`, for an adopted ledger. The owner offers its lost pods and remote jobs to other workers."""
        await self._store(recheck_on_host(self._ledger.lost(), self._engine, self._host))

    async def _store(self, updates: list[tuple[Key, StoreOutcome | MarkLost]]) -> None:
        if updates:
            _log.info("lost_attempts_updated", attempts=[f"{run_id}.{attempt}" for (run_id, attempt), _ in updates])
            await self._ledger.steps(updates)
            self._changed()

    async def repeat_stop_proof(self, row: LedgerRow) -> None:
        """Report again that a lost attempt has provably stopped, unless a report is already pending."""
        await self._ledger.step(row.binding.run_id, row.binding.attempt, MarkLost(row.evidence, quiet=True))
        self._changed()
