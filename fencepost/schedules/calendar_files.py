"""Loads the `[[calendar]]` tables of a schedule file and the date files that they include."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Final

from msgspec import Struct

from fencepost.config.nearest import quoted
from fencepost.config.toml_file import NAME_FORM, TomlFile
from fencepost.config.toml_lines import Keys
from fencepost.config.toml_types import TypeContext
from fencepost.errors import Mistake
from fencepost.models.common import MAX_CALENDARS
from fencepost.models.requests import CalendarBody
from fencepost.runner.ids import NAME
from fencepost.runner.management.definitions.spelling import Normalizer
from fencepost.runner.management.definitions.triggers import BadCalendar, Calendars

MAX_INCLUDED_CHARS: Final = 2 << 20  # of all date files together; twice the size of an apply request


class CalendarForm(Struct, forbid_unknown_fields=True):
    """A named list of dates, given inline, in a separate file, or both."""

    name: str
    dates: list[str] | None = None
    file: str | None = None


class _DatesForm(Struct, forbid_unknown_fields=True):
    """The content of a date file."""

    dates: list[str]


@dataclass(frozen=True, slots=True)
class _Source:
    """The origin of a calendar's dates: the number given inline, and the file that holds the rest."""

    own: int
    other: TomlFile | None


def load_calendars(file: TomlFile, label: Callable[[Keys], str]) -> tuple[tuple[CalendarBody, ...], Calendars]:
    """Return a file's calendars, as request bodies and parsed. `label` returns the error prefix for a path.

    Raises:
        Mistake: a calendar is invalid; the message points at the file and line that hold the error.
    """
    forms = file.table.get("calendar", [])
    if len(forms) > MAX_CALENDARS:
        raise file.mistake(("calendar", MAX_CALENDARS), f"more than {MAX_CALENDARS} calendars in one file; split it")
    bodies, calendars, included_chars = list[CalendarBody](), Calendars(), 0
    for i, table in enumerate(forms):
        value = Normalizer(file.literal).normalize(table, CalendarForm)
        form = file.convert(CalendarForm, label, value=value, context=TypeContext(CalendarForm, ("calendar", i)))
        if NAME.fullmatch(form.name) is None:
            raise file.mistake(("calendar", i, "name"), f"calendar: {quoted(form.name)} is not a name: {NAME_FORM}")
        body, source = _dates(file, i, form)
        try:
            calendars.add(i, body)
        except BadCalendar as fault:
            raise _placed(file, body, source, fault) from fault
        bodies.append(body)
        included_chars += source.other.size if source.other else 0
        if included_chars > MAX_INCLUDED_CHARS:
            raise file.mistake(
                ("calendar", i), f"date files exceed {MAX_INCLUDED_CHARS >> 20} MiB in total; split the file"
            )
    return tuple(bodies), calendars


def referenced_files(path: Path) -> list[Path]:
    """Return the date files that a schedule file refers to, even if they are missing or its schedules are invalid."""
    try:
        tables = TomlFile.read(path).table.get("calendar") if path.is_file() else None
    except (Mistake, OSError):
        return []
    names = [each.get("file") for each in tables if isinstance(each, dict)] if isinstance(tables, list) else []
    return [path.parent / name for name in names[:MAX_CALENDARS] if isinstance(name, str)]


def _dates(file: TomlFile, index: int, form: CalendarForm) -> tuple[CalendarBody, _Source]:
    if form.dates is None and form.file is None:
        words = f'calendar {form.name}: write dates = ["2026-12-25"], file = "holidays.toml", or both'
        raise file.mistake(("calendar", index), words)
    own = tuple(form.dates or ())
    if form.file is None:
        return CalendarBody(form.name, own), _Source(len(own), None)
    try:
        other = TomlFile.read(_beside(file.path, form.file))
    except Mistake as fault:
        raise file.mistake(("calendar", index, "file"), f"calendar {form.name}: file: {fault}") from fault
    included = other.convert(_DatesForm, value=Normalizer(other.literal).normalize(other.table, _DatesForm))
    return CalendarBody(form.name, (*own, *included.dates)), _Source(len(own), other)


def _beside(path: Path, name: str) -> Path:
    """Resolve a name to a regular file in or below the directory of `path`.

    Raises:
        Mistake: there is no such file, or the name or a symbolic link escapes the directory.
    """
    parts = PurePosixPath(name).parts
    if not parts or "\0" in name or "\\" in name or name.startswith("/") or ".." in parts:
        raise Mistake(f'{quoted(name)} must be a relative path within the schedule directory, such as "holidays.toml"')
    folder = path.parent.resolve()
    found = folder / name
    try:
        if not found.resolve().is_relative_to(folder):
            raise Mistake(f"{quoted(name)} links outside the schedule directory; copy the file there")
        if not found.is_file():
            raise Mistake(f"{quoted(name)} is not a file in {folder}")
    except OSError as fault:  # such as a name that is too long
        raise Mistake(f"{quoted(name)} cannot be accessed: {fault.strerror}") from fault
    except RuntimeError as fault:
        raise Mistake(f"{quoted(name)} is a symbolic link loop") from fault
    return found


def _placed(file: TomlFile, body: CalendarBody, source: _Source, fault: BadCalendar) -> Mistake:
    words = f"calendar {body.name}: {_key(fault.keys)}{fault}"
    match fault.keys:
        case ("dates", int(place)) if source.other is not None and place >= source.own:
            return source.other.mistake(("dates", place - source.own), words)
        case _:
            return file.mistake(("calendar", fault.index, *fault.keys), words)


def _key(keys: Keys) -> str:
    return "dates: " if keys[:1] == ("dates",) else ""
