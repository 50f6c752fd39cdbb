"""Evaluates reads in short steps, so that no credential can monopolize the event loop."""

import asyncio
import sqlite3
from collections.abc import Callable, Generator
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import islice

from msgspec.structs import replace

from fencepost.cluster.http.listener import Reply
from fencepost.cluster.http.load_limits import LoopBudget
from fencepost.models.runs import ShowForm
from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.management.api.replies import json_reply
from fencepost.runner.management.api.request_kinds import Page, Read, ReadContext
from fencepost.runner.management.forms.log_url import render_log_url


@dataclass(frozen=True, slots=True)
class Reader:
    """Runs one credential's queries within its share of the event loop."""

    context: ReadContext
    budget: LoopBudget
    account: str
    log_url: str | None

    async def reply(self, parsed: Read, stale_index: int | None = None) -> Reply:
        """Evaluate a read completely, including lazy rows, and encode the response.

        A run's details also get the configured log URL.
        """
        form = await self.evaluate(parsed.query)
        if isinstance(form, ShowForm) and self.log_url is not None:
            form = replace(form, log_url=render_log_url(self.log_url, form, self.context.now_ms()))
        if not isinstance(form, Page):
            return json_reply(form, stale_index=stale_index)
        remaining, rows = iter(form.rows), list[object]()
        while batch := await self.run_budgeted(lambda: list(islice(remaining, form.rows_per_step))):
            rows += batch
            await asyncio.sleep(0)
        return json_reply(rows, stale_index=stale_index, next_page=form.next)

    async def evaluate[T](self, query: Callable[[sqlite3.Connection, ReadContext], T | Sliced[T]]) -> T:
        """Return the result of a query, after all its slices."""

        def search() -> Sliced[T]:
            db = yield
            result = query(db, self.context)
            return (yield from result) if isinstance(result, Generator) else result

        return await self.scan(search())

    async def read[T](self, query: Callable[[sqlite3.Connection], T]) -> T:
        """Wait for this credential's time budget, run a query and charge its duration.

        The budget is checked after waiting for the tables, when many readers wake at once.
        """

        def query_within_budget(db: sqlite3.Connection) -> tuple[T] | None:
            """Run the query, charge its time to the account and return `(result,)`; None if it must wait its turn."""
            if not self.budget.has_time_left(self.account):
                return None
            with self.budget.charging(self.account, self.context.clock.mono_s):
                return (query(db),)

        while (found := await self.context.node.read(query_within_budget)) is None:
            await self.budget.wait(self.account)
        return found[0]

    async def scan[T](self, search: Sliced[T]) -> T:
        """Run the slices of a search, yielding to the event loop whenever this credential has used its time."""
        result = slices.advance(search, None)
        while not isinstance(result, tuple):
            async with self.context.node.long_work() if result == slices.LONG else nullcontext():
                result = await self.read(partial(slices.advance, search))
        return result[0]

    async def run_budgeted[T](self, step: Callable[[], T]) -> T:
        """Wait for this credential's time budget, call `step` and charge its time to the credential."""
        await self.budget.wait(self.account)
        with self.budget.charging(self.account, self.context.clock.mono_s):
            return step()
