"""Evaluates reads in short steps, so that no credential can monopolize the event loop."""

import asyncio
import sqlite3
from collections.abc import Callable, Generator
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import TypeVar

from msgspec.structs import replace

from fencepost.cluster.http.listener import Reply
from fencepost.cluster.http.load_limits import LoopBudget
from fencepost.cluster.ports import Clock
from fencepost.models.runs import ShowForm
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.api.ports import Member, Owner
from fencepost.runner.management.api.replies import (
    json_reply,
)
from fencepost.runner.management.api.request_kinds import (
    Page,
    Read,
    Steps,
)
from fencepost.runner.management.forms.log_url import render_log_url

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Reader:
    """Runs one credential's queries within its share of the event loop."""

    node: Member
    budget: LoopBudget
    account: str
    clock: Clock
    owner: Owner
    log_url: str | None

    async def reply(self, parsed: Read, stale_index: int | None = None) -> Reply:
        """Evaluate a read completely, including lazy rows, and encode the response.

        A run's details also get the configured log URL.
        """
        form = await self.resolve(parsed)
        if isinstance(form, ShowForm) and self.log_url is not None:
            form = replace(form, log_url=render_log_url(self.log_url, form, self.clock.wall_ms()))
        if not isinstance(form, Page):
            return json_reply(form, stale_index=stale_index)
        remaining, rows = iter(form.rows), list[object]()
        while batch := await self.run_budgeted(lambda: list(islice(remaining, form.rows_per_step))):
            rows += batch
            await asyncio.sleep(0)
        return json_reply(rows, stale_index=stale_index, next_page=form.next)

    async def resolve(self, value: object) -> object:
        """Follow nested reads and steps to their final value, yielding to the event loop in between."""
        while isinstance(value, Read | Generator):
            if isinstance(value, Read):
                async with self.node.long_work() if value.is_long else nullcontext():
                    value = await self.read(partial(self._query, value))
                continue
            result = await self.run_budgeted(partial(_advance, value))
            if result is None:
                await asyncio.sleep(0)
            else:
                (value,) = result
        return value

    def _query(self, read: Read, db: sqlite3.Connection) -> object:
        """Run a read's query with the arguments that it asks for."""
        arguments: dict[str, object] = {"now_ms": self.clock.wall_ms()} if read.needs_clock else {}
        if read.needs_diagnosis:
            arguments["diagnose"] = self.owner.fleet(queries.drained_workers(db)).diagnose
        if read.needs_fleet:
            arguments["fleet"] = self.owner.fleet()
        if read.needs_liveness:
            arguments["is_running"] = self.owner.is_still_running
        if read.needs_commit:
            arguments["commit"] = Commit.read_only(db, self.clock.wall_ms(), self.node.cluster_version)
        return read.query(db, **arguments)

    async def read(self, query: Callable[[sqlite3.Connection], T]) -> T:
        """Wait for this credential's time budget, run a query and charge its duration.

        The budget is checked after waiting for the tables, when many readers wake at once.
        """

        def query_within_budget(db: sqlite3.Connection) -> tuple[T] | None:
            """Run the query, charge its time to the account and return `(result,)`; None if it must wait its turn."""
            if not self.budget.has_time_left(self.account):
                return None
            with self.budget.charging(self.account, self.clock.mono_s):
                return (query(db),)

        while (found := await self.node.read(query_within_budget)) is None:
            await self.budget.wait(self.account)
        return found[0]

    async def scan(self, search: Sliced[T]) -> T:
        """Read the slices of a search, yielding to the event loop whenever this credential has used its time."""
        result = slices.advance(search, None)
        while result is None:
            result = await self.read(partial(slices.advance, search))
        return result[0]

    async def run_budgeted(self, step: Callable[[], T]) -> T:
        """Wait for this credential's time budget, call `step` and charge its time to the credential."""
        await self.budget.wait(self.account)
        with self.budget.charging(self.account, self.clock.mono_s):
            return step()


def read_in_slices(search: Sliced[object]) -> object:
    """Return a `Read` that continues with a search's next slice, for a route's query to return."""

    def read_slice(db: sqlite3.Connection | None) -> object:
        result = slices.advance(search, db)
        return Read(read_slice) if result is None else result[0]

    return read_slice(None)


def _advance(steps: Steps[object]) -> tuple[object] | None:
    """Run a generator to its next yield and return None, or `(result,)` if it finishes instead."""
    try:
        next(steps)
    except StopIteration as end:
        return (end.value,)
    return None
