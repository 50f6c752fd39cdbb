"""Fills the page of any list from short parts, and limits it in rows, bytes and searches."""

from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.management.api.request_kinds import Page

MAX_SEARCHES: Final = 10
"""Searches per request that find too few rows, so that the response comes within any client's timeout."""
ROWS_PER_STEP: Final = 50
"""Most rows take microseconds. Advice takes about a millisecond, so the lists of runs and jobs pause after each."""
MAX_PAGE_BYTES: Final = 4 << 20
"""A page ends with the part that reaches this size."""


def encoded_size(forms: Sequence[object]) -> int:
    return len(msgspec.json.encode(forms))


def fill_page[F, C](
    read_part: Callable[[C, int], Sliced[tuple[Sequence[F], C | None]]],
    cursor: C,
    limit: int,
    max_searches: float | None = None,
) -> Sliced[Page[F]]:
    """Read parts until the page is full, the list ends or the searches are used up.

    Args:
        read_part: describes up to a number of rows past a cursor, and returns the cursor that it reached, which is
            None at the end of the list.
        max_searches: replaces `MAX_SEARCHES`.
    """
    forms, size, searches_left = list[F](), 0, max_searches or MAX_SEARCHES
    while True:
        wanted = min(ROWS_PER_STEP, limit - len(forms))
        found, reached = yield from read_part(cursor, wanted)
        forms += found
        size += encoded_size(found)
        searches_left -= len(found) < wanted
        if reached is None or len(forms) >= limit or size >= MAX_PAGE_BYTES or not searches_left:
            return Page(forms, None if reached is None else _format(reached), rows_per_step=len(forms) + 1)
        cursor = reached


def _format(cursor: object) -> str:
    return "/".join(map(str, cursor)) if isinstance(cursor, tuple) else str(cursor)
