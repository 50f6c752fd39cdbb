"""Lets a running worker report the results of workers that have exited, if they shared a volume with it.

Several instances of a worker can keep their ledgers on one volume. When a deployment scales down or replaces one, its
ledger may still hold unreported results, or jobs that are running. The remaining instances scan for such ledgers.

Adopting a ledger is a restart that takes no work: a new incarnation locks it, recovers its rows and polls under its
name (`Worker.run_adopted`). It unlocks the ledger once nothing is left to follow or report, or its own worker
restarts.
"""

import asyncio
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import Final, Protocol

from fencepost.log import get_logger
from fencepost.worker.engine.base import HostEngine
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.errors import DataDirLocked, LedgerBroken, Unfit
from fencepost.worker.ledger import copies, loans, recovery
from fencepost.worker.ledger.inspection import UnusedLedger
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.lost_work import HOST_CHECK_INTERVAL_S
from fencepost.worker.ports import Clock, Randomness
from fencepost.worker.shared_proofs import SharedProofs
from fencepost.worker.worker import Worker

SCAN_INTERVAL_S: Final = 2.0
CONFIRM_INTERVAL_S: Final = 30.0
"""An instance takes one ledger with `Need.CONFIRM_STOP` this often, in rotation: a proof stays until its run is pruned."""
RETRY_S: Final = 60.0  # after a failure
_SCAN_S_PER_FOLDER: Final = 0.02  # every instance scans every directory
_REST_S_PER_PAIR: Final = 0.001  # per running instance and directory: about 20 times the cost of one check
_MAX_REST_S: Final = 60.0

_log = get_logger("worker.adoption")


class Need(Enum):
    """Why a ledger is adopted. The value is how many seconds it must first stay unused."""

    REPORT = 10.0
    """The ledger has work to follow or reports to send. An instance that is restarting gets it first."""
    REPORT_UNSEEN = 20.0
    """This process would have to report some of that work as lost. An instance that can see the work gets it first."""
    CONFIRM_STOP = 0.0
    """The ledger has a proof of stop, which would confirm a later cancellation. Only a poll reveals a cancellation."""


class WorkerFactory(Protocol):
    """Builds engines and workers for the directory of another instance."""

    @property
    def sees_pods(self) -> bool:
        """Whether its workers can follow pods."""
        ...

    def host_engine(self, folder: Path) -> HostEngine:
        """Return an engine that reads what the directory's commands and tasks have left. Raises OSError."""
        ...

    def proof_of_container_end(self, earlier: Container, current: Container) -> str | None:
        """As in `HostEngine`, without reading any directory."""
        ...

    def open_worker(self, ledger: Ledger, folder: Path) -> AbstractAsyncContextManager[Worker]:
        """Return a worker for a locked ledger, which sends its messages under that instance's name."""
        ...


@dataclass(slots=True)
class _Unused:
    """Since when a ledger has been unused at this start count, and its need as of the last check."""

    start_count: int
    since_s: float
    check_at_s: float = float("-inf")
    need: Need | None = None


class AdoptedLedgers:
    """Adopts each unlocked ledger beside this instance's that needs a worker. Implements `worker.Siblings`."""

    def __init__(
        self, folder: Path, ledger: Ledger, factory: WorkerFactory, host: Host, clock: Clock, randomness: Randomness
    ) -> None:
        """`folder` and `ledger` are this instance's."""
        self._folder, self._own, self._credential = folder, ledger, ledger.worker.partition("/")[0]
        self._factory, self._host, self._clock, self._randomness = factory, host, clock, randomness
        self._unused: dict[Path, _Unused] = {}
        self._adoptions: dict[Path, asyncio.Task[None]] = {}
        self._opening = asyncio.Lock()  # concurrent calls would find the directory locked by each other
        self._retry_at_s: dict[Path, float] = {}
        self._last_confirmed, self._confirm_at_s = folder, clock.mono_s() + CONFIRM_INTERVAL_S
        self._proofs, self._exchange_at_s = SharedProofs(folder, host, factory.proof_of_container_end), clock.mono_s()

    def proof_for(self, exited: Host) -> str | None:
        return self._proofs.received.get(exited)

    async def run(self, worker: Worker) -> None:
        """Adopt ledgers for this instance's worker until it drains, and return once all of them are unlocked again."""
        async with asyncio.TaskGroup() as group:
            scanning = group.create_task(self._scan(group, worker))
            await worker.wait_draining()
            scanning.cancel()  # it may be queued behind an application's own work for threads
        loans.record_use(self._folder, self._clock.wall_ms())

    async def _scan(self, group: asyncio.TaskGroup, worker: Worker) -> None:
        folders: list[Path] = []
        rest_until_s = self._clock.mono_s()
        while True:
            loans.record_use(self._folder, self._clock.wall_ms())
            if self._clock.mono_s() >= rest_until_s:
                with suppress(OSError):
                    folders = copies.instance_folders(self._folder.parent)
                    if self._clock.mono_s() >= self._exchange_at_s:
                        self._exchange_at_s = self._clock.mono_s() + HOST_CHECK_INTERVAL_S
                        self._proofs.exchange(folders, self._own.lost())
                    for folder, need in await self._find_due(folders):
                        self._adoptions[folder] = group.create_task(self._adopt(folder, need, worker))
                rest_until_s = self._clock.mono_s() + self._rest_s(len(folders))
            interval_s = max(SCAN_INTERVAL_S, len(folders) * _SCAN_S_PER_FOLDER)
            # The jitter keeps instances from meeting at the directory's lock.
            await asyncio.sleep(interval_s * (1 - self._randomness.random() / 2))

    def _rest_s(self, folders: int) -> float:
        """Return the least time until the next scan, so that many instances together rarely hold the directory's lock."""
        if any(each.need in {Need.REPORT, Need.REPORT_UNSEEN} for each in self._unused.values()):
            return 0.0
        running = folders - len(self._unused) - len(self._adoptions) - len(self._retry_at_s)
        return min(_MAX_REST_S, running * folders * _REST_S_PER_PAIR)

    async def _find_due(self, folders: list[Path]) -> list[tuple[Path, Need]]:
        """Return the ledgers of this cluster that have been unused for as long as their need requires."""
        now_s = self._clock.mono_s()
        self._retry_at_s = {folder: at_s for folder, at_s in self._retry_at_s.items() if at_s > now_s}
        skipped = {self._folder, *self._adoptions, *self._retry_at_s}
        others = [each for each in folders if each not in skipped]
        found = None
        with suppress(RuntimeError):  # an exiting interpreter closes the executor before an embedded worker drains
            found = await asyncio.to_thread(copies.read_unused, others, self._credential) if others else {}
        if found is None:
            return []
        known, self._unused, due = self._unused, {}, []
        for folder, content in found.items():
            if isinstance(content, Unfit):
                self._postpone(folder, content)
            elif content.cluster_id == self._own.lineage.cluster_id:
                is_same = folder in known and known[folder].start_count == content.start_count
                unused = self._unused[folder] = known[folder] if is_same else _Unused(content.start_count, now_s)
                if now_s >= unused.check_at_s:
                    unused.need, unused.check_at_s = self._assess(folder, content), now_s + HOST_CHECK_INTERVAL_S
                if unused.need is not None and now_s - unused.since_s >= unused.need.value:
                    due.append((folder, unused.need))
        proved = [folder for folder, need in due if need is Need.CONFIRM_STOP]
        return [each for each in due if each[0] not in proved] + self._take_turn(proved, now_s)

    def _take_turn(self, proved: list[Path], now_s: float) -> list[tuple[Path, Need]]:
        """Return the next of the sorted directories that have only proofs of stop, if it is time for one."""
        if not proved or now_s < self._confirm_at_s:
            return []
        self._last_confirmed = next((each for each in proved if each > self._last_confirmed), proved[0])
        self._confirm_at_s = now_s + CONFIRM_INTERVAL_S
        return [(self._last_confirmed, Need.CONFIRM_STOP)]

    def _assess(self, folder: Path, content: UnusedLedger) -> Need | None:
        """Return why a ledger needs a worker, if it does. It is unlocked, so the adoption examines its rows again."""
        if not content.unanswered and not content.lost:
            return None
        try:
            engine = self._factory.host_engine(folder)
        except OSError as fault:
            self._postpone(folder, fault)
            return None
        for row in content.unanswered:
            if recovery.may_run_unseen(row, engine, self._host, sees_pods=self._factory.sees_pods):
                return Need.REPORT_UNSEEN
        if content.unanswered or recovery.recheck_on_host(content.lost, engine, self._host):
            return Need.REPORT
        return Need.CONFIRM_STOP if any(map(recovery.has_only_stop_proof, content.lost)) else None

    async def _adopt(self, folder: Path, need: Need, adopter: Worker) -> None:
        """Lock a ledger and report for it. Its failure affects neither this instance nor other ledgers."""
        try:
            async with self._opening:
                if adopter.is_draining:
                    return
                ledger = await copies.open_unused(folder, self._credential, self._clock, self._randomness, adopts=True)
            if ledger is not None:
                log = _log.debug if need is Need.CONFIRM_STOP else _log.info
                log("ledger_adopted", instance=ledger.worker, unreported=ledger.unanswered_count)
                try:
                    async with self._factory.open_worker(ledger, folder) as worker:
                        await loans.run_until_recalled(folder, worker.run_adopted(adopter))
                finally:
                    await ledger.aclose()
                log("ledger_released", instance=ledger.worker)
        except* DataDirLocked:
            pass  # another instance was first
        except* (Exception, LedgerBroken) as faults:  # noqa: BLE001 - logged, and retried
            self._postpone(folder, faults.exceptions[0])
        finally:
            del self._adoptions[folder]

    def _postpone(self, folder: Path, fault: BaseException) -> None:
        self._retry_at_s[folder] = self._clock.mono_s() + RETRY_S
        why = str(fault) if isinstance(fault, Unfit | LedgerBroken | OSError) else repr(fault)
        _log.warning("cannot report for an unused instance's ledger", folder=str(folder), why=why)
