"""Reads the schedule file of `dev` and `up` in their own process. Without a file, they do not import the calendars."""

from pathlib import Path

from msgspec.structs import replace

from fencepost.process.dev.loading_process import Loaded
from fencepost.process.source_notes import source_notes
from fencepost.schedules.calendar_files import referenced_files
from fencepost.schedules.schedule_file import load_schedules
from fencepost.schedules.schedule_set import file_source


def load(file: Path, *, allow_empty: bool) -> Loaded:
    """Load a file that has no task modules. Raises InputError."""
    body = load_schedules(file, allow_empty=allow_empty)
    source = file_source(file)
    return Loaded(replace(body, sources=(source,) if source else ()), notes=source_notes(body, has_modules=False))


def with_calendars(file: Path) -> list[Path]:
    """Return the file, and the calendar files that it names."""
    return [file, *referenced_files(file)]
