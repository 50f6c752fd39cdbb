"""Joins the pages of a list. A voter bounds each search, so a page can be short or empty and yet have a successor."""

from dataclasses import replace
from typing import Literal

from fencepost.client.results import Result
from fencepost.models.calls import Read


def remaining_call[T](
    call: Read[T], cursor: Literal["before", "after"], rows: int, next_page: str | None
) -> Read[T] | None:
    """Return the request for the rest of a call's `limit` after `rows` rows; None if it is filled or the list ended."""
    missing = int(call.query["limit"] or 0) - rows
    rest: dict[str, str | int | None] = {"limit": missing, cursor: next_page}
    return None if next_page is None or missing <= 0 else call.with_query(**rest)


def join_pages[T](first: Result[T], second: Result[T]) -> Result[T]:
    """Return two consecutive pages as one, which is stale if either is."""
    stale_index = second.stale_index if first.stale_index is None else first.stale_index
    return replace(second, json=[*first.json, *second.json], stale_index=stale_index)
