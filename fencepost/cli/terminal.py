"""Renders pages for a terminal, with wrapping, color, relative times and short run IDs.

Colors come from the terminal's palette and never carry information alone. `NO_COLOR` and `TERM=dumb` are honored.
Only this module, `wrapping` and `live` import `rich`.
"""

import math
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache, lru_cache
from operator import attrgetter
from typing import Final, NamedTuple

from rich.cells import cell_len
from rich.console import Console
from rich.text import Text

from fencepost.cli.output import (
    Bad,
    Dated,
    Good,
    LabeledCommand,
    Page,
    Part,
    RelativeTime,
    ShellCommand,
    Table,
    Verbatim,
    Warn,
    parse_time,
    plain,
    reformat_prose,
    replace_timestamps,
    select_parts,
)
from fencepost.cli.wrapping import wrap_command, wrap_text
from fencepost.client.formatting import cell

GAP: Final = 2  # columns between two cells
MIN_PROSE: Final = 28  # a narrower free-text column moves below its row
MIN_COMMAND: Final = 56  # the same for text with a command, which has a whole run ID
OVERFLOW_INDENT: Final = 4  # its indentation there
MAX_RELATIVE_TIME: Final = timedelta(days=2)  # more distant times are shown as dates
HEADING: Final = "bold"
STYLES: Final[dict[type, str]] = {Bad: "red", Warn: "yellow", Good: "green"}
MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_RUN_ID: Final = re.compile(r"\b[0-9a-f]{8}-[0-9a-f]{4}-8[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{4}([0-9a-f]{8})\b")
"""Only run IDs are version 8 UUIDs, and every command accepts their last 8 digits."""


class Cell(NamedTuple):
    """Printable text in one style, with its width in columns. Much cheaper than a `rich.Text`."""

    text: str
    style: str
    width: int


Line = list[tuple[str, str]]
"""A table line as pairs of text and style."""


@dataclass(frozen=True, slots=True)
class Terminal:
    """A renderer. Ages are relative to `now`; `local` selects this host's time zone instead of UTC."""

    console: Console
    now: datetime
    local: bool

    def render(self, page: Page) -> str:
        if isinstance(page, str):
            return page
        styled = cache(lambda text, style: self._to_ansi([Text(text, style)]))
        lines: list[str] = []
        for part in select_parts(page, is_terminal=True):
            if isinstance(part, Table) and part.rows:
                for line in self._table_lines(part):
                    lines.append("".join([styled(text, style) if style else text for text, style in line]))  # noqa: PERF401 - nested
            else:
                lines.append(self._to_ansi(self.lines([part])))
        return "\n".join(lines)

    def _to_ansi(self, lines: Iterable[Text]) -> str:
        with self.console.capture() as capture:
            for line in lines:
                self.console.print(line, soft_wrap=True, highlight=False)
        return capture.get().removesuffix("\n")

    def lines(self, page: Sequence[Part]) -> Iterator[Text]:
        """Yield a page's lines, fitted to the terminal's width."""
        for part in select_parts(page, is_terminal=True):
            match part:
                case Table() if part.rows:
                    yield from (Text.assemble(*line) for line in self._table_lines(part))
                case Table():
                    yield from self._wrap_prose(part.empty)
                case Dated(at, text):
                    age = self._relative_time(min(parse_time(at), self.now))  # this host's clock may be behind
                    yield from self._wrap_prose(type(text)(f"- {age}: {text}"))
                case Verbatim():
                    yield from map(Text, part.split("\n"))
                case ShellCommand():
                    yield from map(Text, wrap_command(plain([part]), self.console.width))
                case LabeledCommand() if cell_len(part) <= self.console.width:
                    yield Text(plain([part]))
                case LabeledCommand():
                    yield from self.lines([f"{part.label}:", ShellCommand(f"  {part.command}")])
                case _:
                    yield from self._wrap_prose(part)

    def _wrap_prose(self, line: str) -> Iterator[Text]:
        """Yield a line styled and wrapped with a hanging indent, with its timestamps and run IDs shortened."""
        text = self._abbreviate(plain([line]))
        indent = len(text) - len(text.lstrip(" -"))
        style = STYLES.get(type(line), "")
        for n, each in enumerate(wrap_text(text[indent:], self.console.width - indent)):
            yield Text(f"{text[:indent] if n == 0 else ' ' * indent}{each}", style)

    def _table_lines(self, table: Table) -> Iterator[Line]:
        """Fit a table by dropping spare columns, then moving long first cells above and long last cells below."""
        cell_of = lru_cache(maxsize=None, typed=True)(self._render_cell)
        columns = [
            [cell_of(each if each is None or isinstance(each, str) else cell(each)) for each in column]
            for column in zip(*table.rows, strict=True)
        ]
        for heading, column in zip(table.headings, columns, strict=bool(table.headings)):
            column.insert(0, Cell(heading, HEADING, cell_len(heading)))
        widest = {i: max(map(attrgetter("width"), column)) for i, column in enumerate(columns)}
        for heading in table.hidden:
            del widest[table.headings.index(heading)]
        for heading in table.droppable:
            if heading not in table.hidden and _min_width(widest.values()) > self.console.width:
                del widest[table.headings.index(heading)]
        rows = list(zip(*(columns[i] for i in widest), strict=True))
        between, total = list(widest.values())[1:-1], self.console.width
        widths = [_first_column_width(rows, total - sum(between) - GAP * (len(between) + 1)), *between]
        for row, next_row in zip(rows, [*rows[1:], None], strict=True):
            yield from _row_lines(
                row, widths, total, next_repeats_last=next_row is not None and next_row[-1].text == row[-1].text
            )

    def _render_cell(self, value: str | None) -> Cell:
        """Render a table cell as a relative time, verbatim text, or abbreviated and styled text."""
        match value:
            case RelativeTime():
                text = self._relative_time(parse_time(value))
            case Verbatim():
                text = cell(value)
            case _:
                text = self._abbreviate(cell(value))
        return Cell(text, STYLES.get(type(value), ""), len(text) if text.isascii() else cell_len(text))

    def _abbreviate(self, text: str) -> str:
        """Shorten the timestamps and run IDs in a text, except in its commands."""
        if "-" not in text:  # both contain one
            return text
        return reformat_prose(text, lambda prose: _RUN_ID.sub(r"\1", replace_timestamps(prose, self._absolute_time)))

    def _absolute_time(self, at: datetime) -> str:
        """Format a time with its zone: `Dec 17 06:18:36Z`, `Dec 17 07:30 CET`."""
        zoned = at.astimezone(None if self.local else UTC)
        year = "" if zoned.year == self.now.astimezone(zoned.tzinfo).year else f" {zoned.year}"
        form = "%H:%M:%S" if zoned.second else "%H:%M"
        return f"{MONTHS[zoned.month - 1]} {zoned.day:2}{year} {zoned:{form}}{f' {zoned:%Z}' if self.local else 'Z'}"

    def _relative_time(self, at: datetime) -> str:
        """Format a time as `3 min ago` or `in 4 h`, or as a date if it is days away."""
        delta = at - self.now
        if abs(delta) >= MAX_RELATIVE_TIME:
            return self._absolute_time(at)
        duration = format_coarse_duration(abs(delta).total_seconds())
        return f"in {duration}" if delta > timedelta() else f"{duration} ago"


def count_rows(rendered: str, columns: int) -> int:
    """Return the rows that rendered text fills. The terminal itself wraps a verbatim line that is too long."""
    return sum(max(1, math.ceil(Text.from_ansi(line).cell_len / columns)) for line in rendered.split("\n"))


def format_coarse_duration(seconds: float) -> str:
    """Format a duration in one unit: `42 s`, `3 min`, `5 h`."""
    for size_s, unit in ((3_600, "h"), (60, "min")):
        if seconds >= size_s:
            return f"{seconds // size_s:.0f} {unit}"
    return f"{seconds:.0f} s"


def _row_lines(row: Sequence[Cell], widths: Sequence[int], total: int, *, next_repeats_last: bool) -> Iterator[Line]:
    """Yield a table row's lines, `total` columns wide. A long first cell goes above, and a long last cell below.

    That last cell is omitted if it is a heading or the next row repeats it.
    """
    first, last = row[0], row[-1]
    if first.width > widths[0]:
        yield [(first.text, first.style)]
        row = [Cell("", "", 0), *row[1:]]
    line: Line = []
    for (text, style, used), width in zip(row, widths, strict=False):
        line += (text, style), (" " * (width - used + GAP), "")
    indent = sum(widths) + GAP * len(widths)
    if total - indent < min(last.width, MIN_COMMAND if "`" in last.text else MIN_PROSE):
        yield line[:-1]
        if next_repeats_last or last.style == HEADING:
            return
        line, indent = [(" " * OVERFLOW_INDENT, "")], OVERFLOW_INDENT
    for part in wrap_text(last.text, total - indent):
        yield [*line, (part, last.style)]
        line = [(" " * indent, "")]


def _first_column_width(rows: Sequence[Sequence[Cell]], available: int) -> int:
    """Return the first column's width that wraps the fewest rows; it shares `available` with the last column."""
    shapes = Counter((row[0].width, row[-1].width) for row in rows)

    def count_wrapped(width: int) -> int:
        """Count the rows that would wrap in the first or last column if the first had this width."""
        return sum(count for (first, last), count in shapes.items() if first > width or last > available - width)

    return min(sorted({first for first, _ in shapes if first <= available}, reverse=True), key=count_wrapped, default=0)


def _min_width(columns: Iterable[int]) -> int:
    """Return the total width that columns of these widths need, counting at most `MIN_PROSE` for the last."""
    *widths, last = columns
    return sum(widths) + GAP * len(widths) + min(last, MIN_PROSE)
