"""The worker's side of adoption: looks for the work of orphans, and stores those that the owner gives it.

An adopted row starts as `accepted`, so it never yields a launch capability.
"""

import asyncio
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.engine.base import Locator, WorkRef
from fencepost.worker.engine.http.remote import lookup_query
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import Adopt, Command, Denied, LedgerRow, MarkLost, RecordStop, RowState
from fencepost.worker.outcome import Receipt
from fencepost.worker.protocol import Orphan, PollReply, Sighting
from fencepost.worker.protocol.adoption import MAX_ADOPTIONS

_PARALLEL_SEARCHES: Final = 32

_log = get_logger("worker.adoption")


class Adopter:
    """Collects the sightings for the next poll. They are kept until a poll that carried them is answered.

    Attributes:
        resolved: execution IDs of other workers' pods that the owner no longer needs. The pod reconciler clears it.
        released: likewise, for deleted pods of which the cluster has no record.
        on_found: called when there is a new adoption to ask for. The poller sets it.
    """

    def __init__(self, engine: Locator, ledger: Ledger) -> None:
        self._engine, self._ledger = engine, ledger
        self._offered: dict[Key, Orphan] = {}
        self._found: dict[Key, Sighting] = {}
        self._leftovers: list[Sighting] = []
        self._wakeup = asyncio.Event()
        self.resolved: set[str] = set()
        self.released: set[str] = set()
        self.on_found: Callable[[], None] = lambda: None

    async def run(self) -> None:
        """Look for the work of offered orphans until cancelled."""
        while True:
            await self._wakeup.wait()
            self._wakeup.clear()
            while batch := list(islice(self._offered.values(), _PARALLEL_SEARCHES)):
                await asyncio.gather(*map(self._search, batch))

    async def _search(self, orphan: Orphan) -> None:
        key = _key(orphan)
        execution_id = await self._engine.locate(WorkRef(*key, orphan.execution_id, orphan.kind, orphan.claim))
        del self._offered[key]
        if execution_id is not None:
            self._found[key] = Sighting(*key, execution_id, adopts=True)
            self.on_found()

    def ask_if_resolved(self, leftovers: Sequence[Sighting]) -> None:
        """Make the next poll ask whether these pods of other workers may be deleted."""
        self._leftovers = list(leftovers)

    def sightings(self) -> list[Sighting]:
        return [*self._found.values(), *self._leftovers][:MAX_ADOPTIONS]

    def on_reply(self, sent: Sequence[Sighting], reply: PollReply) -> None:
        """Forget the sightings of an answered poll, and queue the reply's offers."""
        for each in sent:
            if each.adopts:
                self._found.pop((each.run_id, each.attempt), None)
        self._leftovers = [each for each in self._leftovers if each not in sent] if sent else self._leftovers
        self.resolved.update(each.execution_id for each in reply.resolved)
        self.released.update(reply.released or ())
        if reply.orphans:
            self._offered.update((_key(each), each) for each in reply.orphans if _key(each) not in self._found)
            self._wakeup.set()

    async def store(self, adopted: Sequence[Orphan]) -> list[LedgerRow]:
        """Durably add rows for adopted attempts, and return the new ones. Call it before `on_reply`.

        An attempt that returns to this ledger keeps its row. If that is lost, its report is repeated, because the owner
        kept it only as evidence while another worker held the attempt.
        """
        commands: list[tuple[Key, Command]] = []
        for orphan in adopted:
            key, row = _key(orphan), self._ledger.row(*_key(orphan))
            execution_id = orphan.execution_id if orphan.claim is None else lookup_query(orphan.claim)
            if row is None and execution_id is not None:
                receipt = Receipt(execution_id, orphan.started_ms)
                commands.append((key, Adopt(orphan.binding, orphan.kind, receipt, orphan.claim)))
                commands += [(key, RecordStop())] * orphan.stop_requested
                _log.info("attempt_adopted", run_id=key[0], attempt=key[1], execution_id=execution_id)
            elif row is not None and row.state is RowState.LOST and key in self._found:
                commands.append((key, MarkLost(row.evidence, row.alive, row.quiet)))
        decisions = await self._ledger.steps(commands) if commands else []
        keys = (
            key
            for (key, command), decision in zip(commands, decisions, strict=True)
            if isinstance(command, Adopt) and not isinstance(decision, Denied)
        )
        return [row for key in keys if (row := self._ledger.unanswered_row(key)) is not None]


def _key(orphan: Orphan) -> Key:
    return orphan.binding.run_id, orphan.binding.attempt
