"""Pages on a terminal: lines that fit without a broken word, states in colour, ages, short ids, in the time that is asked for.

Colours are those of the terminal's own palette, so that they suit its background; each only repeats what a word says.
`NO_COLOR` and `TERM=dumb` are honoured. Only this module and `live` import `rich`, and only for a person at a terminal.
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
MIN_PROSE: Final = 28  # a column of free text that would be narrower stands below its row
BELOW: Final = 4  # how far it is indented there
FAR: Final = timedelta(days=2)  # from there on a date says more than an age
HEADING: Final = "bold"
STYLES: Final[dict[type, str]] = {Bad: "red", Warn: "yellow", Good: "green"}
MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_RUN_ID: Final = re.compile(r"\b[0-9a-f]{8}-[0-9a-f]{4}-8[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{4}([0-9a-f]{8})\b")
"""No other id is a UUID of version 8; wherever a command takes a run, its last 8 digits do."""
_COMMAND: Final = re.compile(r"`[^`]+`")
GLUE: Final = "\N{NO-BREAK SPACE}"


@dataclass(frozen=True, slots=True)
class Terminal:
    """How a page is written at one moment.

    Attributes:
        console: the person's terminal.
        now: for ages.
        local: whether instants are told in this machine's time zone, else in UTC.
    """

    console: Console
    now: datetime
    local: bool

    def render(self, page: Page) -> str:
        """Return a page with everything that gives it its colours."""
        if isinstance(page, str):
            return page
        with self.console.capture() as written:
            for line in self.lines(page):
                self.console.print(line, soft_wrap=True, highlight=False)
        return written.get().removesuffix("\n")

    def lines(self, page: Sequence[Part]) -> Iterator[Text]:
        """Yield the lines of a page, each as it fits."""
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
        """Yield a line of prose, wrapped between words, and indented as it begins."""
        told = self._told(plain([line]))
        indent = len(told) - len(told.lstrip(" -"))
        style = STYLES.get(type(line), "")
        for n, each in enumerate(wrap_text(told[indent:], self.console.width - indent)):
            yield Text(f"{told[:indent] if n == 0 else ' ' * indent}{each}", style)

    def _table(self, table: Table) -> Iterator[Text]:
        """Yield a table.

        A narrow terminal leaves spare columns out. A first cell that is still too long stands above its row, a last one
        below it.
        """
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
        """Yield a row; free text that stands below it and that the next row shares stands below that one."""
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
        match value:
            case RelativeTime():
                return Text(self._distance(parse_time(value)))
            case Verbatim():
                return Text(cell(value))
            case _:
                return Text(self._told(cell(value)), STYLES.get(type(value), ""))

    def _told(self, text: str) -> str:
        """Return a text with its instants in the time that is asked for, and its runs by their last digits."""
        return _RUN_ID.sub(r"\1", replace_timestamps(text, self._instant))

    def _instant(self, at: datetime) -> str:
        """Return an instant, its zone always beside it: `Dec 17 06:18:36Z`, `Dec 17 07:30 CET`."""
        there = at.astimezone(None if self.local else UTC)
        year = "" if there.year == self.now.astimezone(there.tzinfo).year else f" {there.year}"
        form = "%H:%M:%S" if there.second else "%H:%M"
        return f"{MONTHS[there.month - 1]} {there.day:2}{year} {there:{form}}{f' {there:%Z}' if self.local else 'Z'}"

    def _distance(self, at: datetime) -> str:
        """Return how far away an instant is: `3 min ago`, `in 4 h`; one that is days away as it is."""
        away = at - self.now
        if abs(away) >= FAR:
            return self._instant(at)
        length = format_coarse_duration(abs(away).total_seconds())
        return f"in {length}" if away > timedelta() else f"{length} ago"


def format_coarse_duration(length_s: float) -> str:
    """Return a length of time in one unit: `42 s`, `3 min`, `5 h`."""
    for size_s, unit in ((3_600, "h"), (60, "min")):
        if length_s >= size_s:
            return f"{length_s // size_s:.0f} {unit}"
    return f"{length_s:.0f} s"


def wrap_text(text: str, width: int) -> list[str]:
    """Return a text as lines that end between words; a longer word stays whole, and a command in backticks that fits."""
    glued = _COMMAND.sub(lambda found: found[0].replace(" ", GLUE) if len(found[0]) <= width else found[0], text)
    lines = textwrap.wrap(glued, width, break_long_words=False, break_on_hyphens=False)
    return [line.replace(GLUE, " ") for line in lines] or [""]


def _first_width(rows: Sequence[Sequence[Text]], room: int) -> int:
    """Return the width of a first column with which the fewest rows need a further line.

    Args:
        rows: with their headings.
        room: columns of the terminal that the first and the last column share.
    """

    def broken(width: int) -> int:
        return sum(row[0].cell_len > width or row[-1].cell_len > room - width for row in rows)

    return min(
        sorted({row[0].cell_len for row in rows if row[0].cell_len <= room}, reverse=True), key=broken, default=0
    )


def _min_width(rows: Sequence[Sequence[Text]], kept: Sequence[int]) -> int:
    """Return how wide some columns are at least; free text needs no more than `MIN_PROSE`."""
    *widths, last = (max(row[i].cell_len for row in rows) for i in kept)
    return sum(widths) + GAP * len(widths) + min(last, MIN_PROSE)


def _wrap_command(command: str, width: int) -> Iterator[Text]:
    """Yield a command in lines that a shell takes as one."""
    line, indent = "", " " * (len(command) - len(command.lstrip()))
    for word in re.split(r" (?=--)", command.strip()):  # an option stays with its value
        longer = f"{line} {word}" if line else f"{indent}{word}"
        if line and cell_len(longer) > width - GAP:
            yield Text(f"{line} \\")
            longer = f"{indent}  {word}"
        line = longer
    yield Text(line)
