"""Command output as styled parts, and their plain rendering.

`plain` serves pipes and a runner's standard input: no truncation, no color and stable columns. `terminal.Terminal`
serves terminals. Both replace control characters in untrusted text.
"""

import json
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final, NamedTuple, Self, TypeAlias

import msgspec

from fencepost.client.formatting import cell, printable

CODE_SPAN: Final = re.compile(r"""`fencepost (?:'[^']*'|"'"|[^`'])*`|`[^`]+`(?!fencepost )""")
"""Text in backticks, which is never reformatted.

A quoted argument can contain a backtick. So can a job's error, and that one must not pair with the start of a command.
"""
_TIMESTAMP: Final = re.compile(r'(?<!")(?<!--from )(?<!--to )\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z')
"""A time in prose. One in quotes or after an option is a value to copy, which would be invalid if it were shortened."""


class RelativeTime(str):
    """A timestamp that a terminal shows as an age: `3 min ago`."""

    __slots__ = ()


class Dated(NamedTuple):
    """An item of a list that a terminal begins with its age: `- 3 min ago: ...`."""

    at: str
    text: str


class Bad(str):
    """Text that needs attention; red."""

    __slots__ = ()


class Warn(str):
    """Text about a waiting or degraded state; yellow."""

    __slots__ = ()


class Good(str):
    """Text about a healthy state; green."""

    __slots__ = ()


class Verbatim(str):
    """Text that is never wrapped or abbreviated, such as a file or job output."""

    __slots__ = ()


class ShellCommand(str):
    """A command to copy. A terminal wraps it with backslashes."""

    __slots__ = ()


class LabeledCommand(str):  # noqa: SLOT000 -- a subclass of str cannot have slots
    """The line `label: command`. A terminal prints the command below its label if the line is too long."""

    label: str
    command: str

    def __new__(cls, label: str, command: str) -> Self:
        line = super().__new__(cls, f"{label}: {command}")
        line.label = label
        line.command = command
        return line


@dataclass(frozen=True, slots=True)
class Table:
    """Rows under headings.

    Attributes:
        headings: the free-text column comes last; empty for a list of names and values.
        droppable: columns that a narrow terminal drops, in this order.
        empty: printed instead of the table if there are no rows.
        continues: `widest_cells` of the rows already printed. A pipe then gets no headings, and no column narrows.
        hidden: columns that a terminal omits at any width. A pipe keeps them, because scripts count its columns.
        appended: columns that were added to a released table, in order. A pipe gets them last, for the same reason.
    """

    headings: tuple[str, ...]
    rows: Sequence[Sequence[object]]
    droppable: tuple[str, ...] = ()
    empty: str = ""
    continues: Sequence[str] = ()
    hidden: tuple[str, ...] = ()
    appended: tuple[str, ...] = ()

    def in_pipe_order(self, row: Sequence[str]) -> list[str]:
        """Return a row with its `appended` columns moved to the end."""
        moved = [self.headings.index(heading) for heading in self.appended]
        return [text for index, text in enumerate(row) if index not in moved] + [row[index] for index in moved]

    def widest_cells(self) -> list[str]:
        """Return each column's longest text, including the headings or earlier pages' widest cells (`continues`)."""
        rows = [self.continues or self.headings, *self.rows]
        return [max(map(cell, dict.fromkeys(column)), key=len) for column in zip(*rows, strict=True)]


@dataclass(frozen=True, slots=True)
class ByDestination:
    """Parts that differ for a person at a terminal, and for a pipe, where scripts rely on the released output."""

    terminal: Sequence[Part] = ()
    pipe: Sequence[Part] = ()


Part: TypeAlias = str | Dated | Table | ByDestination
"""A plain `str` is a line of prose; an empty one separates paragraphs."""
Page: TypeAlias = str | Sequence[Part]
"""A command's whole output; a `str` is printed unchanged."""
Render: TypeAlias = Callable[[Page, bool], str]
"""Renders a page; the second argument selects local time instead of UTC."""

_STATE_STYLES: Final[dict[str, type[str]]] = {
    "Succeeded": Good,
    "Active": Good,
    "Pending": Warn,
    "Cancelling": Warn,
    "Failed": Bad,
    "Unknown": Bad,
}


def state(text: str, *, stuck: bool = False) -> str:
    """Return a run state tagged with its color; always red if `stuck`, that is, only an operator can resolve it."""
    return (Bad if stuck else _STATE_STYLES.get(text, str))(text)


def as_json(value: object) -> str:
    """Return indented JSON, in ASCII so that any terminal encoding works."""
    try:  # several times as fast as `indent`, which bypasses the C encoder
        return msgspec.json.format(json.dumps(value), indent=2)
    except msgspec.DecodeError:  # NaN or a lone surrogate
        return json.dumps(value, indent=2)


def plain(page: Page, local: bool = False) -> str:  # noqa: FBT001, FBT002 -- signature of `Render`
    """Render a page as unstyled text, with timestamps in local time if `local`."""
    if isinstance(page, str):
        return page
    return "\n".join(_render_plain_part(part, local=local) for part in select_parts(page, is_terminal=False))


def select_parts(parts: Sequence[Part], *, is_terminal: bool) -> Iterator[str | Dated | Table]:
    """Yield the parts that a terminal or a pipe receives."""
    for part in parts:
        if isinstance(part, ByDestination):
            yield from select_parts(part.terminal if is_terminal else part.pipe, is_terminal=is_terminal)
        else:
            yield part


def _render_plain_part(part: str | Dated | Table, *, local: bool) -> str:
    if isinstance(part, Dated):
        part = f"- {part.at}: {part.text}"
    if isinstance(part, Verbatim):
        return part
    if isinstance(part, ShellCommand | LabeledCommand):
        return printable(part)
    localize = _in_local_time if local else str
    if isinstance(part, Table):
        if not part.rows:
            return printable(part.empty)
        rows = [list(map(localize, map(cell, row))) for row in part.rows]
        if top := list(map(localize, part.continues or part.headings)):
            rows.insert(0, top)
        lines = aligned(list(map(part.in_pipe_order, rows)) if part.appended else rows)
        return "\n".join(lines[1:] if part.continues else lines)
    return localize(printable(part))


def _in_local_time(text: str) -> str:
    return reformat_prose(text, lambda prose: replace_timestamps(prose, lambda at: at.astimezone().isoformat()))


def reformat_prose(text: str, reformat: Callable[[str], str]) -> str:
    """Reformat the parts of a text that are outside backticks."""
    pieces = []
    position = 0
    for code in CODE_SPAN.finditer(text):
        pieces += [reformat(text[position : code.start()]), code[0]]
        position = code.end()
    return "".join([*pieces, reformat(text[position:])])


def replace_timestamps(text: str, format_time: Callable[[datetime], str]) -> str:
    """Reformat the timestamps in a text, except those that are values to copy."""

    def replace_match(match: re.Match[str]) -> str:
        """Return the reformatted timestamp; leave an invalid one unchanged."""
        with suppress(ValueError, OverflowError):  # untrusted text may only resemble a timestamp
            return format_time(parse_time(match[0]))
        return match[0]

    return _TIMESTAMP.sub(replace_match, text)


def aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return rows as lines, each column but the last as wide as its widest cell."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in rows]


def parse_time(text: str) -> datetime:
    """Parse an API timestamp to UTC."""
    return datetime.fromisoformat(text).astimezone(UTC)
