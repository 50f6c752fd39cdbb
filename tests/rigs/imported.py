"""What `fencepost import` makes of a text, as `fencepost apply` reads it, and when that runs."""

from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path

from fencepost.models.requests import ScheduleBody
from fencepost.runner.calendar import occurrences, timing_of
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.schedules.importing.formats import Format, schedule_files
from fencepost.schedules.importing.job import Defaults
from fencepost.schedules.schedule_file import load_schedules

NOW = "2026-10-28 23:30:00"


@dataclass(frozen=True)
class Imported:
    text: str
    schedules: dict[str, ScheduleBody]

    def comments(self) -> str:
        return "\n".join(line for line in self.text.splitlines() if line.startswith("#"))


def imported(
    folder: Path, text: str, *, form: Format | None = None, defaults: Defaults | None = None, now: str = NOW
) -> Imported:
    (written,) = schedule_files(text, form, defaults or Defaults(), at_ms(now)).files
    path = folder / "schedules.toml"
    path.write_text(written)
    found = load_schedules(path).schedules if "\n[[schedule]]" in written else ()
    return Imported(written, {each.name: each for each in found})


def at_ms(text: str) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()) * 1000


def runs(schedule: ScheduleBody, after: str = NOW, count: int = 3) -> list[str]:
    """Return its next instants that run, UTC."""
    when = timing_of(spec_of(schedule, Calendars(), ""), at_ms(after))
    found = (each.at_ms for each in occurrences(when, at_ms(after)) if each.skipped is None)
    return [f"{datetime.fromtimestamp(each / 1000, UTC):%Y-%m-%d %H:%M:%S}" for each in islice(found, count)]
