"""Parts of answers that are too long for one message, kept until they are asked for."""

import json
from collections import deque
from collections.abc import Iterator
from itertools import count
from typing import Any, Final

MAX_CHARS: Final = 24_000
"""Some 8,000 tokens: clients cut what is much longer, or refuse it."""
KEPT: Final = 8
REST: Final = "rest"
_SMALLEST: Final = 100

Result = dict[str, Any]


class ResultPager:
    """Keeps the newest few, so that all parts of one tell of the same instant."""

    def __init__(self) -> None:
        """Begin with none."""
        self._kept: deque[dict[str, Result]] = deque(maxlen=KEPT)
        self._numbers = count(1)

    def fitting(self, result: Result) -> Result:
        """Return a result whose answer fits, or its first part; `more` holds what `rest` takes for the next one."""
        parts = list(split_json(result.get("answer")))
        if len(parts) == 1:
            return result
        number = next(self._numbers)
        marks = [f"{number}:{n}" for n in range(1, len(parts) + 1)]
        told = [{**result, "answer": part, "part": f"{n} of {len(parts)}"} for n, part in enumerate(parts, 1)]
        for one, following in zip(told, marks[1:], strict=False):  # the last one has the `more` of the whole
            one["more"] = {REST: following}
        self._kept.append(dict(zip(marks, told, strict=True)))
        return told[0]

    def rest(self, mark: str) -> Result | None:
        """Return the part that a mark stands for, or None if it is kept no longer."""
        return next((parts[mark] for parts in list(self._kept) if mark in parts), None)


def split_json(value: Any, most: int = MAX_CHARS) -> Iterator[Any]:  # noqa: ANN401  # whatever JSON can hold
    """Yield a value in parts of its own form, each at most `most` characters of JSON long.

    Rows, members and lines stay whole where they fit into a part.
    """
    if size(value) <= most:
        yield value
        return
    match value:
        case str():
            yield from _split_string(value, most)
        case list():
            pieces = (piece for row in value for piece in split_json(row, _inner_limit(most)))
            yield from _pack_lists(pieces, most)
        case dict():
            members = (
                (key, piece) for key, inner in value.items() for piece in split_json(inner, _inner_limit(most, key))
            )
            yield from _pack_objects(members, most)
        case _:
            yield value


def size(value: object) -> int:
    """Return how many characters a value takes."""
    return len(json.dumps(value, ensure_ascii=False))


def _inner_limit(most: int, key: str = "") -> int:
    return max(most - len(json.dumps(key)) - len('{: , ""}'), _SMALLEST)


def _split_string(text: str, most: int) -> Iterator[str]:
    while text:
        piece = text[:most]
        while (length := size(piece)) > most:
            piece = piece[: len(piece) * most // (length + 1)]
        if len(piece) < len(text) and "\n" in piece:
            piece = piece[: piece.rindex("\n") + 1]
        yield piece
        text = text[len(piece) :]


def _pack_lists(pieces: Iterator[Any], most: int) -> Iterator[list[Any]]:
    part, length = list[Any](), len("[]")
    for piece in pieces:
        more = size(piece) + len(", ")
        if part and length + more > most:
            yield part
            part, length = [], len("[]")
        part.append(piece)
        length += more
    yield part


def _pack_objects(members: Iterator[tuple[str, Any]], most: int) -> Iterator[dict[str, Any]]:
    part, length = dict[str, Any](), len("{}")
    for key, piece in members:
        more = size(key) + size(piece) + len(": , ")
        if part and (key in part or length + more > most):
            yield part
            part, length = {}, len("{}")
        part[key] = piece
        length += more
    yield part
