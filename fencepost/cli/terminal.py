"""Renders pages for a terminal, with wrapping, color, relative times and short run IDs.

Colors come from the terminal's palette and never carry information alone. `NO_COLOR` and `TERM=dumb` are honored.
Only this module and `live` import `rich`.
"""

import re
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from rich.cells import cell_len
from rich.console import Console
from rich.text import Text

from fencepost.cli.output import (
    Bad,
    Good,
    Page,
    Part,
    RelativeTime,
    ShellCommand,
    Table,
    Verbatim,
    Warn,
    cell,
    parse_time,
    plain,
    replace_timestamps,
)

GAP: Final = 2  # columns between two cells
MIN_PROSE: Final = 28  # a narrower free-text column moves below its row
BELOW: Final = 4  # its indentation there
FAR: Final = timedelta(days=2)  # more distant times are shown as dates
HEADING: Final = "bold"
STYLES: Final[dict[type, str]] = {Bad: "red", Warn: "yellow", Good: "green"}
MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_RUN_ID: Final = re.compile(r"\b[0-9a-f]{8}-[0-9a-f]{4}-8[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{4}([0-9a-f]{8})\b")
"""Only run IDs are version 8 UUIDs, and every command accepts their last 8 digits."""
_COMMAND: Final = re.compile(r"`[^`]+`")
GLUE: Final = "\N{NO-BREAK SPACE}"


@dataclass(frozen=True, slots=True)
class Terminal:
    """A renderer. Ages are relative to `now`; `local` selects this host's time zone instead of UTC."""

    console: Console
    now: datetime
    local: bool

    def render(self, page: Page) -> str:
        """Return a page with ANSI color codes."""
        if isinstance(page, str):
            return page
        with self.console.capture() as written:
            for line in self.lines(page):
                self.console.print(line, soft_wrap=True, highlight=False)
        return written.get().removesuffix("\n")

    def lines(self, page: Sequence[Part]) -> Iterator[Text]:
        """Yield a page's lines, fitted to the terminal's width."""
        for part in page:
            match part:
                case Table():
                    yield from self._table(part)
                case Verbatim():
                    yield from map(Text, part.split("\n"))
                case ShellCommand():
                    yield from _wrap_command(plain([part]), self.console.width)
                case _:
                    yield from self._prose(part)

    def _prose(self, line: str) -> Iterator[Text]:
        """Wrap a line with a hanging indent."""
        text = self._abbreviate(plain([line]))
        indent = len(text) - len(text.lstrip(" -"))
        style = STYLES.get(type(line), "")
        for n, each in enumerate(wrap_text(text[indent:], self.console.width - indent)):
            yield Text(f"{text[:indent] if n == 0 else ' ' * indent}{each}", style)

    def _table(self, table: Table) -> Iterator[Text]:
        """Fit a table by dropping spare columns, then moving long first cells above and long last cells below."""
        if not table.rows:
            yield from self._prose(table.empty)
            return
        kept = list(range(len(table.rows[0])))
        rows = [[self._cell(each) for each in row] for row in table.rows]
        rows = [[Text(each, HEADING) for each in table.headings], *rows] if table.headings else rows
        for heading in table.spare:
            if _min_width(rows, kept) > self.console.width:
                kept.remove(table.headings.index(heading))
        rows = [[row[i] for i in kept] for row in rows]
        between = [max(row[i].cell_len for row in rows) for i in range(1, len(kept) - 1)]
        widths = [_first_width(rows, self.console.width - sum(between) - GAP * (len(between) + 1)), *between]
        for row, following in zip(rows, [*rows[1:], None], strict=True):
            yield from self._row(row, widths, shares=following is not None and following[-1] == row[-1])

    def _row(self, row: list[Text], widths: Sequence[int], *, shares: bool) -> Iterator[Text]:
        """Yield a row's lines. If the next row `shares` its overflowing last cell, that cell is printed only there."""
        if row[0].cell_len > widths[0]:
            yield row[0]
            row = [Text(), *row[1:]]
        line = Text()
        for each, width in zip(row, widths, strict=False):
            line += each
            line.append(" " * (width - each.cell_len + GAP))
        rest = self.console.width - line.cell_len
        if row[-1].cell_len > rest and rest < MIN_PROSE:
            line.rstrip()
            yield line
            if shares or row[-1].style == HEADING:
                return
            line, rest = Text(" " * BELOW), self.console.width - BELOW
        indent = line.cell_len
        for n, part in enumerate(wrap_text(row[-1].plain, rest)):
            yield (line if n == 0 else Text(" " * indent)) + Text(part, row[-1].style)

    def _cell(self, value: object) -> Text:
        """Render a table cell as a relative time, verbatim text, or abbreviated and styled text."""
        match value:
            case RelativeTime():
                return Text(self._relative_time(parse_time(value)))
            case Verbatim():
                return Text(cell(value))
            case _:
                return Text(self._abbreviate(cell(value)), STYLES.get(type(value), ""))

    def _abbreviate(self, text: str) -> str:
        """Shorten the timestamps and run IDs in a text."""
        return _RUN_ID.sub(r"\1", replace_timestamps(text, self._absolute_time))

    def _absolute_time(self, at: datetime) -> str:
        """Format a time with its zone: `Dec 17 06:18:36Z`, `Dec 17 07:30 CET`."""
        there = at.astimezone(None if self.local else UTC)
        year = "" if there.year == self.now.astimezone(there.tzinfo).year else f" {there.year}"
        form = "%H:%M:%S" if there.second else "%H:%M"
        return f"{MONTHS[there.month - 1]} {there.day:2}{year} {there:{form}}{f' {there:%Z}' if self.local else 'Z'}"

    def _relative_time(self, at: datetime) -> str:
        """Format a time as `3 min ago` or `in 4 h`, or as a date if it is days away."""
        away = at - self.now
        if abs(away) >= FAR:
            return self._absolute_time(at)
        duration = format_coarse_duration(abs(away).total_seconds())
        return f"in {duration}" if away > timedelta() else f"{duration} ago"


def format_coarse_duration(seconds: float) -> str:
    """Format a duration in one unit: `42 s`, `3 min`, `5 h`."""
    for size_s, unit in ((3_600, "h"), (60, "min")):
        if seconds >= size_s:
            return f"{seconds // size_s:.0f} {unit}"
    return f"{seconds:.0f} s"


def wrap_text(text: str, width: int) -> list[str]:
    """Wrap between words, keeping a command in backticks on one line if it fits."""
    glued = _COMMAND.sub(lambda found: found[0].replace(" ", GLUE) if len(found[0]) <= width else found[0], text)
    lines = textwrap.wrap(glued, width, break_long_words=False, break_on_hyphens=False)
    return [line.replace(GLUE, " ") for line in lines] or [""]


def _first_width(rows: Sequence[Sequence[Text]], available: int) -> int:
    """Return the first column's width that wraps the fewest rows; it shares `available` with the last column."""

    def broken(width: int) -> int:
        return sum(row[0].cell_len > width or row[-1].cell_len > available - width for row in rows)

    return min(
        sorted({row[0].cell_len for row in rows if row[0].cell_len <= available}, reverse=True), key=broken, default=0
    )


def _min_width(rows: Sequence[Sequence[Text]], kept: Sequence[int]) -> int:
    """Return the width that the `kept` columns need, counting at most `MIN_PROSE` for the last."""
    *widths, last = (max(row[i].cell_len for row in rows) for i in kept)
    return sum(widths) + GAP * len(widths) + min(last, MIN_PROSE)


def _wrap_command(command: str, width: int) -> Iterator[Text]:
    """Wrap a shell command with backslash continuations."""
    line, indent = "", " " * (len(command) - len(command.lstrip()))
    for word in re.split(r" (?=--)", command.strip()):  # an option stays with its value
        longer = f"{line} {word}" if line else f"{indent}{word}"
        if line and cell_len(longer) > width - GAP:
            yield Text(f"{line} \\")
            longer = f"{indent}  {word}"
        line = longer
    yield Text(line)
