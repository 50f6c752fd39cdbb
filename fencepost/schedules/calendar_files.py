"""Loads the `[[calendar]]` tables of a schedule file and the date files that they include."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Final

from msgspec import Struct

from fencepost.config.nearest import quoted
from fencepost.config.toml_file import NAME_FORM, TomlError, TomlFile, read_text
from fencepost.config.toml_lines import Keys
from fencepost.config.toml_types import TypeContext
from fencepost.errors import InputError
from fencepost.models.common import MAX_CALENDARS
from fencepost.models.definitions import CalendarBody
from fencepost.runner.ids import NAME
from fencepost.runner.management.definitions.spelling import Normalizer
from fencepost.runner.management.definitions.triggers import BadCalendar, Calendars

MAX_INCLUDED_CHARS: Final = 2 << 20  # of all date files together; twice the size of an apply request
_EXPECTED_FORMAT: Final = (
    'a date file has one date such as 2026-12-25 on each line, or is TOML with dates = ["2026-12-25"]'
)
_TOML_KEY: Final = re.compile(r"""^[ \t]*+[\w"']++[ \t]*+=""", re.MULTILINE)
_DATE_OR_RANGE: Final = re.compile(r"\d{4}-\d\d-\d\d(\.\.\d{4}-\d\d-\d\d)?")


class CalendarForm(Struct, forbid_unknown_fields=True):
    """A named list of dates, given inline, in a separate file, or both.

    Attributes:
        name: a name that is unique in the schedule file.
        dates: up to 10,000 dates and ranges.
        file: a file in or below the schedule file's directory, with one date or range on each line, or in TOML with
            only `dates = [...]`.
    """

    name: str
    dates: list[str] | None = None
    file: str | None = None


class _DatesForm(Struct, forbid_unknown_fields=True):
    """The content of a date file."""

    dates: list[str]


@dataclass(frozen=True, slots=True)
class _DateFile:
    """The dates of a file.

    Attributes:
        size: in characters.
        line_of: returns the line of the date with an index.
    """

    path: Path
    size: int
    dates: Sequence[str]
    line_of: Callable[[int], int | None]


def load_calendars(file: TomlFile, label: Callable[[Keys], str]) -> tuple[tuple[CalendarBody, ...], Calendars]:
    """Load a schedule file's calendars, reading their date files; return them as request bodies and parsed.

    `label` returns the error prefix for a key path.

    Raises:
        InputError: a calendar is invalid; the message points at the file and line that hold the error.
    """
    forms = file.table.get("calendar", [])
    if len(forms) > MAX_CALENDARS:
        raise file.error_at(("calendar", MAX_CALENDARS), f"more than {MAX_CALENDARS} calendars in one file; split it")
    bodies, calendars, included_chars = list[CalendarBody](), Calendars(), 0
    for i, table in enumerate(forms):
        value = Normalizer(file.literal).normalize(table, CalendarForm)
        form = file.convert(CalendarForm, label, value=value, context=TypeContext(CalendarForm, ("calendar", i)))
        if NAME.fullmatch(form.name) is None:
            raise file.error_at(("calendar", i, "name"), f"calendar: {quoted(form.name)} is not a name: {NAME_FORM}")
        body, date_file = _load_dates(file, i, form)
        try:
            calendars.add(i, body)
        except BadCalendar as error:
            raise _locate_error(file, body, date_file, error) from error
        bodies.append(body)
        included_chars += date_file.size if date_file else 0
        if included_chars > MAX_INCLUDED_CHARS:
            raise file.error_at(
                ("calendar", i), f"date files exceed {MAX_INCLUDED_CHARS >> 20} MiB in total; split the file"
            )
    return tuple(bodies), calendars


def referenced_files(path: Path) -> list[Path]:
    """Return the date files that a schedule file refers to, even if they are missing or its schedules are invalid.

    Reads the schedule file; returns [] if it is unreadable or not TOML.
    """
    try:
        tables = TomlFile.read(path).table.get("calendar") if path.is_file() else None
    except InputError, OSError:
        return []
    names = [each.get("file") for each in tables if isinstance(each, dict)] if isinstance(tables, list) else []
    return [path.parent / name for name in names[:MAX_CALENDARS] if isinstance(name, str)]


def _load_dates(file: TomlFile, index: int, form: CalendarForm) -> tuple[CalendarBody, _DateFile | None]:
    """Return a calendar with its inline dates and those read from its file, and that file."""
    if form.dates is None and form.file is None:
        message = f'calendar {form.name}: write dates = ["2026-12-25"], file = "holidays.toml", or both'
        raise file.error_at(("calendar", index), message)
    inline = tuple(form.dates or ())
    if form.file is None:
        return CalendarBody(form.name, inline), None
    try:
        path = _resolve_date_file(file.path, form.file)
        text = read_text(path)
    except InputError as error:
        raise file.error_at(("calendar", index, "file"), f"calendar {form.name}: file: {error}") from error
    date_file = _parse_toml(path, text) if _TOML_KEY.search(text) else _parse_list(path, text)
    return CalendarBody(form.name, (*inline, *date_file.dates)), date_file


def _parse_toml(path: Path, text: str) -> _DateFile:
    file = TomlFile.parse(path, text)
    form = file.convert(_DatesForm, value=Normalizer(file.literal).normalize(file.table, _DatesForm))
    return _DateFile(path, len(text), form.dates, lambda index: file.line_of(("dates", index)))


def _parse_list(path: Path, text: str) -> _DateFile:
    """Read one date or range from each line, apart from blanks and `#` comments. Errors quote nothing of the file."""
    lines = (line.partition("#")[0].strip() for line in text.splitlines())
    dates = {number: line for number, line in enumerate(lines, 1) if line}
    if not dates:
        raise TomlError(path, None, f"no dates; {_EXPECTED_FORMAT}")
    for number, line in dates.items():
        if not _DATE_OR_RANGE.fullmatch(line):
            raise TomlError(path, number, f"not a date; {_EXPECTED_FORMAT}")
    return _DateFile(path, len(text), list(dates.values()), list(dates).__getitem__)


def _resolve_date_file(path: Path, name: str) -> Path:
    """Resolve a name to a regular file in or below the directory of `path`.

    Raises:
        InputError: there is no such file, or the name or a symbolic link escapes the directory.
    """
    parts = PurePosixPath(name).parts
    if not parts or "\0" in name or "\\" in name or name.startswith("/") or ".." in parts:
        raise InputError(
            f'{quoted(name)} must be a relative path within the schedule directory, such as "holidays.toml"'
        )
    folder = path.parent.resolve()
    date_file = folder / name
    try:
        if not date_file.resolve().is_relative_to(folder):
            raise InputError(f"{quoted(name)} links outside the schedule directory; copy the file there")
        if not date_file.is_file():
            raise InputError(f"{quoted(name)} is not a file in {folder}")
    except OSError as error:  # such as a name that is too long
        raise InputError(f"{quoted(name)} cannot be accessed: {error.strerror}") from error
    except RuntimeError as error:
        raise InputError(f"{quoted(name)} is a symbolic link loop") from error
    return date_file


def _locate_error(file: TomlFile, body: CalendarBody, date_file: _DateFile | None, error: BadCalendar) -> InputError:
    """Return the error positioned at its line in the schedule file, or in the date file that holds the bad date."""
    message = f"calendar {body.name}: {_key_prefix(error.keys)}{error}"
    inline = len(body.dates) - (len(date_file.dates) if date_file else 0)
    match error.keys:
        case ("dates", int(index)) if date_file is not None and index >= inline:
            return TomlError(date_file.path, date_file.line_of(index - inline), message)
        case _:
            return file.error_at(("calendar", error.index, *error.keys), message)


def _key_prefix(keys: Keys) -> str:
    """Return the message prefix `dates: ` for an error under that key, otherwise an empty string."""
    return "dates: " if keys[:1] == ("dates",) else ""
