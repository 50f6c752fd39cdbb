"""Splits long results into parts and keeps them until they are requested."""

import json
from collections import deque
from collections.abc import Iterator
from itertools import count
from typing import Any, Final

MAX_CHARS: Final = 24_000
"""About 8,000 tokens. Clients truncate or reject much longer results."""
MAX_STORED_RESULTS: Final = 8
REST: Final = "rest"
_MIN_LIMIT: Final = 100

ToolResult = dict[str, Any]


class ResultPager:
    """Keeps the last `MAX_STORED_RESULTS` long results, so that all parts of one come from the same response."""

    def __init__(self) -> None:
        """Start empty; only the parts of the latest `MAX_STORED_RESULTS` long results are retained."""
        self._stored: deque[dict[str, ToolResult]] = deque(maxlen=MAX_STORED_RESULTS)
        self._numbers = count(1)

    def first_part(self, result: ToolResult) -> ToolResult:
        """Return a short result unchanged; otherwise store its parts and return the first, with a cursor in `more`.

        Storing evicts the oldest result beyond `MAX_STORED_RESULTS`.
        """
        parts = list(split_json(result.get("answer")))
        if len(parts) == 1:
            return result
        number = next(self._numbers)
        cursors = [f"{number}:{n}" for n in range(1, len(parts) + 1)]
        results = [{**result, "answer": part, "part": f"{n} of {len(parts)}"} for n, part in enumerate(parts, 1)]
        for one, next_cursor in zip(results, cursors[1:], strict=False):  # the last one has the `more` of the whole
            one["more"] = {REST: next_cursor}
        self._stored.append(dict(zip(cursors, results, strict=True)))
        return results[0]

    def part_at(self, cursor: str) -> ToolResult | None:
        """Return the part for a cursor; None if it has been evicted."""
        return next((parts[cursor] for parts in list(self._stored) if cursor in parts), None)


def split_json(value: Any, limit: int = MAX_CHARS) -> Iterator[Any]:  # noqa: ANN401  # any JSON value
    """Split a value into values of the same shape, each at most `limit` characters of JSON.

    Items, fields and lines are split only if they exceed the limit on their own.
    """
    if json_size(value) <= limit:
        yield value
        return
    match value:
        case str():
            yield from _split_string(value, limit)
        case list():
            pieces = (piece for row in value for piece in split_json(row, _inner_limit(limit)))
            yield from _pack_lists(pieces, limit)
        case dict():
            members = (
                (key, piece) for key, inner in value.items() for piece in split_json(inner, _inner_limit(limit, key))
            )
            yield from _pack_objects(members, limit)
        case _:
            yield value


def json_size(value: object) -> int:
    return len(json.dumps(value, ensure_ascii=False))


def _inner_limit(limit: int, key: str = "") -> int:
    """Return the size left for a nested value after its key and JSON punctuation, at least _MIN_LIMIT."""
    return max(limit - len(json.dumps(key)) - len('{: , ""}'), _MIN_LIMIT)


def _split_string(text: str, limit: int) -> Iterator[str]:
    """Yield pieces whose JSON size is within `limit`, breaking after a newline where possible."""
    while text:
        piece = text[:limit]
        while (length := json_size(piece)) > limit:
            piece = piece[: len(piece) * limit // (length + 1)]
        if len(piece) < len(text) and "\n" in piece:
            piece = piece[: piece.rindex("\n") + 1]
        yield piece
        text = text[len(piece) :]


def _pack_lists(pieces: Iterator[Any], limit: int) -> Iterator[list[Any]]:
    """Group the pieces into lists, starting a new one when the JSON size would exceed `limit`."""
    part, length = list[Any](), len("[]")
    for piece in pieces:
        added = json_size(piece) + len(", ")
        if part and length + added > limit:
            yield part
            part, length = [], len("[]")
        part.append(piece)
        length += added
    yield part


def _pack_objects(members: Iterator[tuple[str, Any]], limit: int) -> Iterator[dict[str, Any]]:
    """Group members into objects, starting a new one at a repeated key or when `limit` would be exceeded."""
    part, length = dict[str, Any](), len("{}")
    for key, piece in members:
        added = json_size(key) + json_size(piece) + len(": , ")
        if part and (key in part or length + added > limit):
            yield part
            part, length = {}, len("{}")
        part[key] = piece
        length += added
    yield part
