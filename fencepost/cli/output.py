"""What a command tells a person, in pieces that a pipe and a terminal write each in its own way.

`plain` is for pipes and for a runner's standard input: nothing is cut, no colour, columns stay where they are.
`terminal.drawn` is for people: lines that fit, colours, ages, short ids. Neither writes anything that a terminal obeys.
"""

import json
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final, TypeAlias

from fencepost.runner.checkpoint.records import RunState

_TIMESTAMP: Final = re.compile(r"`[^`]*`|\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z")
"""An instant as voters write it, wherever it stands in a text; or a command, in which it has to stay so."""


class RelativeTime(str):
    """An instant of which a person wants to know how far away it is."""

    __slots__ = ()


class Bad(str):
    """What needs a human."""

    __slots__ = ()


class Warn(str):
    """What waits for something."""

    __slots__ = ()


class Good(str):
    """What is as it should be."""

    __slots__ = ()


class Verbatim(str):
    """Lines that are shown as they are: a file, or what a command wrote."""

    __slots__ = ()


class ShellCommand(str):
    """A command to copy; where it does not fit, it goes on in the next line as a shell takes it."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Table:
    """Rows under headings.

    Attributes:
        headings: of the columns, the one with free text last; none for a sheet of names and values.
        spare: headings that a narrow terminal leaves out, the first one first.
        empty: the one line that stands there if there are no rows.
    """

    headings: tuple[str, ...]
    rows: Sequence[Sequence[object]]
    spare: tuple[str, ...] = ()
    empty: str = ""


Part: TypeAlias = str | Table
"""A `str` of no kind above is a line of prose; an empty one stands between paragraphs."""
Page: TypeAlias = str | Sequence[Part]
"""All that a command tells; a `str` is a text that is shown as it is."""
Render: TypeAlias = Callable[[Page, bool], str]
"""Writes a page; the second argument asks for local time in the place of UTC."""

_STATE_STYLES: Final[dict[str, type[str]]] = {
    RunState.SUCCEEDED.value: Good,
    RunState.ACTIVE.value: Good,
    RunState.PENDING.value: Warn,
    RunState.CANCELLING.value: Warn,
    RunState.FAILED.value: Bad,
    RunState.UNKNOWN.value: Bad,
}


def state(text: str, *, stuck: bool = False) -> str:
    """Return a state as good, waiting or bad; `stuck` says that it ends only if a human does something."""
    return (Bad if stuck else _STATE_STYLES.get(text, str))(text)


def as_json(answer: object) -> str:
    """Return an answer as a program reads it, in ASCII, whatever the terminal."""
    return json.dumps(answer, indent=2)


def plain(page: Page, local: bool = False) -> str:  # noqa: FBT001, FBT002 -- as `Render` says
    """Return a page for a pipe."""
    return page if isinstance(page, str) else "\n".join(_plain(part, local=local) for part in page)


def _plain(part: Part, *, local: bool) -> str:
    if isinstance(part, Verbatim):
        return part
    in_time = _in_local_time if local else str
    if isinstance(part, Table):
        if not part.rows:
            return printable(part.empty)
        rows = [[in_time(cell(each)) for each in row] for row in part.rows]
        return "\n".join(aligned([list(part.headings), *rows] if part.headings else rows))
    return in_time(printable(part))


def _in_local_time(text: str) -> str:
    return replace_timestamps(text, lambda at: at.astimezone().isoformat())


def replace_timestamps(text: str, tell: Callable[[datetime], str]) -> str:
    """Return a text with each instant told in another way; commands in backticks stay as they are."""

    def told(found: re.Match[str]) -> str:
        with suppress(ValueError, OverflowError):  # what others wrote may only look like an instant
            return found[0] if found[0][0] == "`" else tell(parse_time(found[0]))
        return found[0]

    return _TIMESTAMP.sub(told, text)


def aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return rows as lines, each column but the last as wide as its widest cell."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(text.ljust(width) for text, width in zip(row, widths, strict=True)).rstrip() for row in rows]


def parse_time(text: str) -> datetime:
    """Return the instant that a voter wrote."""
    return datetime.fromisoformat(text).astimezone(UTC)


def cell(value: object) -> str:
    """Return a value as one printable line; `-` for nothing."""
    match value:
        case None | "":
            return "-"
        case bool():
            return "yes" if value else "no"
        case _:
            return printable(str(value))


def printable(text: str) -> str:
    """Return a text as one line in which nothing is left that a terminal would obey."""
    return "".join(letter if letter.isprintable() else "\N{REPLACEMENT CHARACTER}" for letter in text)


def format_duration(length_s: float) -> str:
    """Return a length of time as people say it: `0.3 s`, `42 s`, `3 m 20 s`, `5 h 12 m`, `3 d 4 h`."""
    whole_s = round(length_s)
    for size_s, unit, part_s, part in ((86_400, "d", 3_600, "h"), (3_600, "h", 60, "m"), (60, "m", 1, "s")):
        if whole_s >= size_s:
            return f"{whole_s // size_s} {unit} {whole_s % size_s // part_s} {part}"
    return f"{length_s:.1f} s" if whole_s < 10 else f"{whole_s} s"  # noqa: PLR2004 -- from there on tenths say nothing
