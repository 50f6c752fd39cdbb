"""Warns when a date in `--since` or `--until` selects other work than the whole day that a person would read in it.

There, a date means midnight UTC, and released scripts rely on that. The work between the two readings is found with the
command's own dry run, before the change, and no failure here stops the command.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from functools import cache, partial
from typing import Final, NamedTuple, TypeAlias

from fencepost.cli.arguments import parse_time_ms, query_time_ms
from fencepost.cli.shell import Shell
from fencepost.client import api
from fencepost.client.records import is_of_job, printed_name
from fencepost.errors import Failure
from fencepost.models.runs import RunForm
from fencepost.models.wording import MAX_NAMED
from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.timestamps import is_day
from fencepost.runner.calendar.zones import zone
from fencepost.runner.ids import MAX_TIMESTAMP_MS

SCHEDULE_DELETED: Final = "schedule_deleted"
_EXTREME_ZONES: Final = ("Etc/GMT-14", "Etc/GMT+12")
"""The zones in which a day begins first and last."""


class Work(NamedTuple):
    """A run, a job or an occurrence that a command would change."""

    name: str
    at_ms: int
    timezone: str


Find: TypeAlias = Callable[[int, int], Iterable[Work]]
"""Returns the work that the command would change between two inclusive times. Raises Failure."""


@dataclass(frozen=True, slots=True)
class Bound:
    """One inclusive end of a selection.

    Attributes:
        at_ms: the time that the command uses.
        day: set if the option gave a date without a time.
    """

    option: str
    at_ms: int
    is_upper: bool
    day: date | None = None

    def whole_day_ms(self, timezone: str) -> int:
        """Return the time that includes the whole day in a zone."""
        if self.day is None:
            return self.at_ms
        midnight = datetime.combine(self.day + timedelta(days=self.is_upper), time(), zone(timezone))
        return min(max(0, round(midnight.timestamp() * 1_000) - self.is_upper), MAX_TIMESTAMP_MS)

    def disputed_span(self) -> tuple[int, int]:
        """Return the inclusive span on which the readings disagree in any zone. It may be empty."""
        times_ms = [self.at_ms, *map(self.whole_day_ms, _EXTREME_ZONES)]
        return (min(times_ms) + 1, max(times_ms)) if self.is_upper else (min(times_ms), max(times_ms) - 1)


def parse_bound(option: str, text: str | None, now_ms: int | None = None) -> Bound:
    """Read a time option, which may be relative if `now_ms` is given. A missing one bounds nothing."""
    is_upper = option == "--until"
    if text is None:
        return Bound(option, MAX_TIMESTAMP_MS if is_upper else 0, is_upper)
    at_ms = parse_time_ms(text, option) if now_ms is None else query_time_ms(text, now_ms, option)
    day = datetime.fromtimestamp(at_ms / 1_000, UTC).date() if is_day(text) else None
    return Bound(option, at_ms, is_upper, day)


def schedule_zone(shell: Shell, name: str) -> str:
    """Fetch the zone of a schedule's times. Those of a dependant come from the start of its chain. Raises Failure."""
    try:
        (schedule,) = shell.client.read(api.schedules(schedule=name)).value
    except Failure as error:
        if error.code != SCHEDULE_DELETED:
            raise
        history = shell.client.read_to_limit(api.runs(schedule=name, limit=1), "before").value
        return history[0].timezone if history else "UTC"
    return schedule_zone(shell, f"{schedule.namespace}/{schedule.after}") if schedule.after else schedule.timezone


def zone_finder(shell: Shell) -> Callable[[str], str]:
    """Return a `schedule_zone` that fetches each schedule once."""
    return cache(partial(schedule_zone, shell))


def warn_of_selection(shell: Shell, first: Bound, last: Bound, find: Find) -> None:
    """Print one warning for each zone in which the two readings select different work."""
    by_zone: dict[str, list[Work]] = {}
    try:
        for each in sorted(_find_disputed(first, last, find), key=lambda each: each.at_ms):
            by_zone.setdefault(each.timezone, []).append(each)
    except (BadExpression, Failure) as error:  # this host lacks the zone, or the dry run failed
        shell.warn(f"a date means midnight UTC, and whole days may select other work (cannot list it: {error})")
    for timezone, found in by_zone.items():
        included = [each for each in found if first.at_ms <= each.at_ms <= last.at_ms]
        omitted = [each for each in found if not first.at_ms <= each.at_ms <= last.at_ms]
        effects = [f"{verb} {_list(work)}" for verb, work in (("leaves out", omitted), ("includes", included)) if work]
        advice = _advise(first, last, timezone)
        shell.warn(f"a date means midnight UTC, so this {' and '.join(effects)}; {advice}")


def warn_of_listing(shell: Shell, option: str, text: str | None) -> None:
    """Warn that a list which ends at a date leaves out that day, so that nobody takes its work for missing."""
    last = parse_bound(option, text, shell.now_ms())
    if last.day is not None:
        advice = f"to include it, write {option} {_format_local(last.whole_day_ms('UTC'), 'UTC')}"
        shell.warn(f"a date means midnight UTC, so this leaves out the rest of {last.day}; {advice}")


def _find_disputed(first: Bound, last: Bound, find: Find) -> set[Work]:
    found: set[Work] = set()
    for bound in (first, last):
        first_ms, last_ms = bound.disputed_span()
        if first_ms <= last_ms:
            found.update(find(first_ms, last_ms))
    return {each for each in found if _is_disputed(each, first, last)}


def _is_disputed(work: Work, first: Bound, last: Bound) -> bool:
    is_selected = first.at_ms <= work.at_ms <= last.at_ms
    is_in_whole_days = first.whole_day_ms(work.timezone) <= work.at_ms <= last.whole_day_ms(work.timezone)
    return is_selected != is_in_whole_days


def _list(work: Sequence[Work]) -> str:
    more = len(work[MAX_NAMED:])
    return ", ".join(each.name for each in work[:MAX_NAMED]) + (f" and {more:,} more" if more else "")


def _advise(first: Bound, last: Bound, timezone: str) -> str:
    options = [
        f"{each.option} {_format_local(each.whole_day_ms(timezone), timezone)}"
        for each in (first, last)
        if each.day is not None
    ]
    return f"for whole days in {timezone}, write {' '.join(options)}"


def _format_local(at_ms: int, timezone: str) -> str:
    local = datetime.fromtimestamp(at_ms // 1_000, zone(timezone)) + timedelta(milliseconds=at_ms % 1_000)
    return local.isoformat(timespec="milliseconds" if at_ms % 1_000 else "seconds").replace("+00:00", "Z")


def occurrence(schedule: str, at: str, timezone: str) -> Work:
    """Return an occurrence of a schedule, given its API timestamp."""
    return Work(f"{schedule} of {at}", parse_time_ms(at, "at"), timezone)


def run_work(run: RunForm, zone_of: Callable[[str], str]) -> Work:
    """Return the run of a schedule or job."""
    name, due = printed_name(run), run.scheduled_for or run.triggered_at
    assert due, "a run is scheduled or triggered"
    may_be_dependant = run.timezone == "UTC" and not is_of_job(run)
    return occurrence(name, due, zone_of(f"{run.namespace}/{run.schedule}") if may_be_dependant else run.timezone)
