"""Fills a list's page from several short searches, and yields to the event loop between them."""

import sqlite3
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Final

import msgspec

from fencepost.runner.checkpoint.tables.runs.selection import Selection
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.management.api.request_kinds import Page

MAX_SEARCHES: Final = 10
"""Searches per request, so that the response comes within any client's timeout."""
ROWS_PER_STEP: Final = 50
"""Most rows take microseconds, but any may be outstanding, and its advice takes about a millisecond."""
MAX_PAGE_BYTES: Final = 4 << 20
"""A page of jobs or decisions ends with the step that reaches this size."""


def encoded_size(forms: Sequence[object]) -> int:
    return len(msgspec.json.encode(forms))


@dataclass(frozen=True)
class PageSearch[R, C]:
    """The search for one page.

    Attributes:
        find: returns up to a number of rows past a cursor, and the cursor that it reached, which is None at the end.
        must_fill: ignore `MAX_SEARCHES`, for lists in which released clients take a short page for the last.
    """

    selection: Selection
    find: Callable[[sqlite3.Connection, Selection, C | None, int], tuple[Sequence[R], C | None]]
    to_forms: Callable[[sqlite3.Connection, Sequence[R]], Iterable[object]]
    must_fill: bool = False

    def read(self, db: sqlite3.Connection, cursor: C | None, limit: int) -> Sliced[Page]:
        """Search until the page is full, the list ends or the searches are used up."""
        parts: list[Iterable[object]] = []
        while True:
            rows, cursor = self.find(db, self.selection, cursor, limit)
            parts.append(self.to_forms(db, rows))
            limit -= len(rows)
            if cursor is None or limit == 0 or (len(parts) == MAX_SEARCHES and not self.must_fill):
                break
            db = yield
        page = Page(chain(*parts), None if cursor is None else str(cursor))
        return page if self.selection.outstanding else replace(page, rows_per_step=ROWS_PER_STEP)

    def read_in_steps(self, db: sqlite3.Connection, cursor: C | None, limit: int) -> Sliced[Page]:
        """Like `read`, but describe each row in the step that finds it, and end the page at `MAX_PAGE_BYTES`."""
        forms, size, short_searches = list[object](), 0, 0
        while True:
            wanted = min(ROWS_PER_STEP, limit - len(forms))
            rows, cursor = self.find(db, self.selection, cursor, wanted)
            found = list(self.to_forms(db, rows))
            forms += found
            size += encoded_size(found)
            short_searches += len(rows) < wanted
            if cursor is None or len(forms) >= limit or size >= MAX_PAGE_BYTES or short_searches == MAX_SEARCHES:
                return Page(forms, None if cursor is None else str(cursor), rows_per_step=len(forms) + 1)
            db = yield
