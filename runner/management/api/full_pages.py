"""Fills a list's page from several short searches, and yields to the event loop between them."""

import sqlite3
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain
from typing import Final, Generic, TypeVar

from fencepost.runner.checkpoint.tables.selection import Selection
from fencepost.runner.management.api.request_kinds import Page, Read, Steps, after_yield

MAX_SEARCHES: Final = 10
"""Searches per request, so that the response comes within any client's timeout."""
ROWS_PER_STEP: Final = 50
"""Most rows take microseconds, but any may be outstanding, and its advice takes about a millisecond."""

R = TypeVar("R")
C = TypeVar("C")


@dataclass(frozen=True)
class PageSearch(Generic[R, C]):
    """The search for one page.

    Attributes:
        find: returns up to a number of rows past a cursor, and the cursor that it reached, which is None at the end.
        must_fill: ignore `MAX_SEARCHES`, for lists in which released clients take a short page for the last.
    """

    selection: Selection
    find: Callable[[sqlite3.Connection, Selection, C | None, int], tuple[Sequence[R], C | None]]
    to_forms: Callable[[sqlite3.Connection, Sequence[R]], Iterable[object]]
    must_fill: bool = False

    def read(
        self, db: sqlite3.Connection, cursor: C | None, limit: int, parts: Sequence[Iterable[object]] = ()
    ) -> Page | Steps[Read]:
        """Search once, and return the page or the read that continues it. `parts` holds the forms so far."""
        rows, reached = self.find(db, self.selection, cursor, limit)
        parts = [*parts, self.to_forms(db, rows)]
        if reached is None or len(rows) == limit or (len(parts) == MAX_SEARCHES and not self.must_fill):
            page = Page(chain(*parts), None if reached is None else str(reached))
            return page if self.selection.outstanding else replace(page, rows_per_step=ROWS_PER_STEP)
        return after_yield(Read(partial(self.read, cursor=reached, limit=limit - len(rows), parts=parts)))
