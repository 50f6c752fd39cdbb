"""Runs the importer, loads its output as `fencepost apply` does, and lists occurrences."""

import tomllib
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path

from fencepost.errors import InputError
from fencepost.models.definitions import ScheduleBody
from fencepost.runner.calendar import occurrences, timing_of
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.schedules.importing.formats import Format, schedule_files
from fencepost.schedules.importing.job import Defaults, Source
from fencepost.schedules.schedule_file import load_schedules

NOW = "2026-10-28 23:30:00"


@dataclass(frozen=True)
class Imported:
    """A generated schedule file and its loaded schedules by name."""

    text: str
    schedules: dict[str, ScheduleBody]

    def comments(self) -> str:
        return "\n".join(line for line in self.text.splitlines() if line.startswith("#"))

    def job_comments(self) -> str:
        """Return the comments after the file's header."""
        return Imported(self.text.partition("\n\n")[2], {}).comments()

    def only(self) -> ScheduleBody:
        """Return the schedule, asserting that there is exactly one."""
        assert len(self.schedules) == 1, self.job_comments()
        return next(iter(self.schedules.values()))

    def draft(self) -> dict:
        """Return the only job, which must be commented out, as it parses once uncommented."""
        assert not self.schedules
        lines = self.text.partition("then uncomment:\n")[2].splitlines()
        (schedule,) = tomllib.loads("\n".join(line.removeprefix("# ") for line in lines))["schedule"]
        return schedule


def run_import(
    folder: Path, text: str | Source, *, form: Format | None = None, defaults: Defaults | None = None, now: str = NOW
) -> Imported:
    """Import `text` into `folder/schedules.toml` and load it. Fail if `apply` would reject the file."""
    source = Source({"": text}) if isinstance(text, str) else text
    (written,) = schedule_files(source, form, defaults or Defaults(), at_ms(now)).files
    path = folder / "schedules.toml"
    path.write_text(written)
    try:
        found = load_schedules(path).schedules if "\n[[schedule]]" in written else ()
    except InputError as error:
        raise AssertionError(f"apply rejects the imported file: {error}") from error
    return Imported(written, {each.name: each for each in found})


def at_ms(text: str) -> int:
    """Convert an ISO time, taken as UTC, to Unix milliseconds, dropping fractions of a second."""
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()) * 1000


def runs(schedule: ScheduleBody, after: str = NOW, count: int = 3) -> list[str]:
    """Return the next occurrences that run, in UTC."""
    when = timing_of(spec_of(schedule, Calendars(), ""), at_ms(after))
    found = (each.at_ms for each in occurrences(when, at_ms(after)) if each.skipped is None)
    return [f"{datetime.fromtimestamp(each / 1000, UTC):%Y-%m-%d %H:%M:%S}" for each in islice(found, count)]
