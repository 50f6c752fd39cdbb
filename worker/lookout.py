"""Goes on looking at work whose end could not be told, and speaks when something has changed: then nobody else has to look."""

import asyncio
from collections.abc import Callable
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.engine.base import HostEngine
from fencepost.worker.ledger.earlier_lives import news_of
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.row import End, LedgerRow, Lose

LOOK_S: Final = 2.0

_log = get_logger("worker.lookout")


class Lookout:
    """Reads what is lost from the ledger each time, and notes there what is new."""

    def __init__(self, ledger: Ledger, engine: HostEngine, host: Host | None, changed: Callable[[], None]) -> None:
        """Wire it; `host` is where this life runs, `changed` is called once there is something new to report."""
        self._ledger = ledger
        self._engine = engine
        self._host = host
        self._changed = changed
        self._looks = 0

    async def run(self) -> None:
        """Look, until cancelled."""
        while True:
            await self.look()
            await asyncio.sleep(LOOK_S)

    async def look(self) -> None:
        """Look once at all that was reported as lost; for living processes of one attempt only, since that takes its time."""
        lost = [row for row in self._ledger.lost() if row.answer is not None]
        alive = [row for row in lost if row.alive]
        searched = alive[self._looks % len(alive)] if alive else None
        self._looks += 1
        news: list[tuple[Key, End | Lose]] = []
        for row in lost:
            found = news_of(row, self._engine, self._host, searches=row is searched)
            if found is not None:
                news.append(((row.binding.run_id, row.binding.attempt), found))
        if news:
            _log.info("news_of_lost_work", attempts=[f"{run_id}.{attempt}" for (run_id, attempt), _ in news])
            await self._ledger.steps(news)
            self._changed()

    async def say_again(self, row: LedgerRow) -> None:
        """Repeat the proof that nothing of a lost attempt is alive, unless that is being said already."""
        await self._ledger.step(row.binding.run_id, row.binding.attempt, Lose(row.evidence, quiet=True))
        self._changed()
