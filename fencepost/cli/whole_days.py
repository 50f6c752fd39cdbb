"""Warns when a bare date in a change's bounds selects other work than the whole day that a person would read in it.

A date means midnight UTC, and released scripts rely on that. The work between the two readings is found with the
command's own dry run, before the change, and no failure here stops the command.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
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
from fencepost.runner.calendar.zones import zone
from fencepost.runner.ids import MAX_TIMESTAMP_MS

CLOCK_MARGIN_MS: Final = 5_000
"""Voters refuse a range that ends in their future, and this host's clock may be ahead of theirs."""
SCHEDULE_DELETED: Final = "schedule_deleted"
_DAY_WORDS: Final = ("yesterday", "today", "tomorrow")
_EXTREME_ZONES: Final = ("Etc/GMT-14", "Etc/GMT+12")
"""The zones in which a day begins first and last."""


class Work(NamedTuple):
    """A run, a job or consecutive occurrences that a command would change."""

    name: str
    at_ms: int
    timezone: str
    size: int = 1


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

    def disputed_span(self, timezones: Sequence[str]) -> tuple[int, int]:
        """Return the inclusive span on which the readings disagree in any of these zones. It may be empty."""
        times_ms = [self.at_ms, *map(self.whole_day_ms, timezones)]
        return (min(times_ms) + 1, max(times_ms)) if self.is_upper else (min(times_ms), max(times_ms) - 1)


def parse_bound(option: str, text: str | None, now_ms: int | None = None) -> Bound:
    """Read a time option, which may be relative if `now_ms` is given. A missing one bounds nothing."""
    is_upper = option in {"--to", "--until"}
    if text is None:
        return Bound(option, MAX_TIMESTAMP_MS if is_upper else 0, is_upper)
    at_ms = parse_time_ms(text, option) if now_ms is None else query_time_ms(text, now_ms, option)
    day = datetime.fromtimestamp(at_ms / 1_000, UTC).date() if _is_date(text) else None
    return Bound(option, at_ms, is_upper, day)


def _is_date(text: str) -> bool:
    with suppress(ValueError):
        return bool(date.fromisoformat(text.strip()))
    return text.strip().lower() in _DAY_WORDS


def schedule_zone(shell: Shell, name: str) -> str:
    """Fetch the zone of a schedule's times. Those of a dependant come from the start of its chain. Raises Failure."""
    try:
        (schedule,) = shell.client.read(api.schedules(schedule=name)).value
    except Failure as error:
        if error.code != SCHEDULE_DELETED:
            raise
        history = shell.client.read(api.runs(schedule=name, limit=1)).value
        return history[0].timezone if history else "UTC"
    return schedule_zone(shell, f"{schedule.namespace}/{schedule.after}") if schedule.after else schedule.timezone


def zone_finder(shell: Shell) -> Callable[[str], str]:
    """Return a `schedule_zone` that fetches each schedule once."""
    return cache(partial(schedule_zone, shell))


def warn_of_range(shell: Shell, schedule: str, first: Bound, last: Bound, find: Callable[..., Iterable[Work]]) -> None:
    """Warn about a range of one schedule's past occurrences. `find` also takes the zone."""
    if first.day is None and last.day is None:
        return
    try:
        timezone = schedule_zone(shell, schedule)
    except Failure as error:
        if error.code != "no_such_schedule":  # the command reports that itself
            _warn_unchecked(shell, error)
        return
    past_ms = shell.now_ms() - CLOCK_MARGIN_MS
    warn_of_selection(shell, first, last, partial(find, timezone=timezone), [timezone], past_ms)


def warn_of_selection(
    shell: Shell,
    first: Bound,
    last: Bound,
    find: Find,
    timezones: Sequence[str] = _EXTREME_ZONES,
    until_ms: int = MAX_TIMESTAMP_MS,
) -> None:
    """Print one warning for each zone in which the two readings select different work.

    Args:
        timezones: those that the work can have.
        until_ms: the command changes no later work.
    """
    by_zone: dict[str, list[Work]] = {}
    try:
        for each in sorted(_find_disputed(first, last, find, timezones, until_ms), key=lambda each: each.at_ms):
            by_zone.setdefault(each.timezone, []).append(each)
    except BadExpression as error:  # this host lacks the zone
        _warn_unchecked(shell, error)
    except Failure as error:
        advice = f"; {_advise(first, last, timezones[0], until_ms)}" if len(timezones) == 1 else ""
        _warn_unchecked(shell, error, advice)
    for timezone, found in by_zone.items():
        included = [each for each in found if first.at_ms <= each.at_ms <= last.at_ms]
        omitted = [each for each in found if not first.at_ms <= each.at_ms <= last.at_ms]
        effects = [f"{verb} {_list(work)}" for verb, work in (("leaves out", omitted), ("includes", included)) if work]
        advice = _advise(first, last, timezone, until_ms)
        shell.warn(f"a date means midnight UTC, so this {' and '.join(effects)}; {advice}")


def warn_of_listing(shell: Shell, option: str, text: str | None) -> None:
    """Warn that a list which ends at a date leaves out that day, so that nobody takes its work for missing."""
    last = parse_bound(option, text, shell.now_ms())
    if last.day is not None:
        advice = f"to include it, write {option} {_format_local(last.whole_day_ms('UTC'), 'UTC')}"
        shell.warn(f"a date means midnight UTC, so this leaves out the rest of {last.day}; {advice}")


def _find_disputed(first: Bound, last: Bound, find: Find, timezones: Sequence[str], until_ms: int) -> set[Work]:
    found: set[Work] = set()
    for bound in (first, last):
        first_ms, last_ms = bound.disputed_span(timezones)
        if first_ms <= min(last_ms, until_ms):
            found.update(find(first_ms, min(last_ms, until_ms)))
    return {each for each in found if _is_disputed(each, first, last)}


def _is_disputed(work: Work, first: Bound, last: Bound) -> bool:
    is_selected = first.at_ms <= work.at_ms <= last.at_ms
    is_in_whole_days = first.whole_day_ms(work.timezone) <= work.at_ms <= last.whole_day_ms(work.timezone)
    return is_selected != is_in_whole_days


def _list(work: Sequence[Work]) -> str:
    more = sum(each.size for each in work[MAX_NAMED:])
    return ", ".join(each.name for each in work[:MAX_NAMED]) + (f" and {more:,} more" if more else "")


def _advise(first: Bound, last: Bound, timezone: str, until_ms: int) -> str:
    options = [
        f"{each.option} {_format_local(min(each.whole_day_ms(timezone), until_ms), timezone)}"
        for each in (first, last)
        if each.day is not None
    ]
    return f"for whole days in {timezone}, write {' '.join(options)}"


def _format_local(at_ms: int, timezone: str) -> str:
    local = datetime.fromtimestamp(at_ms // 1_000, zone(timezone)) + timedelta(milliseconds=at_ms % 1_000)
    return local.isoformat(timespec="milliseconds" if at_ms % 1_000 else "seconds").replace("+00:00", "Z")


def _warn_unchecked(shell: Shell, error: Exception, advice: str = "") -> None:
    shell.warn(f"a date means midnight UTC, and whole days may select other work{advice} (cannot list it: {error})")


def occurrence(schedule: str, at: str, timezone: str, last: str = "", count: int = 1) -> Work:
    """Return an occurrence of a schedule, or `count` of them up to `last`, given API timestamps."""
    times = at if count == 1 else f"{at} to {last} ({count:,} times)"
    return Work(f"{schedule} of {times}", parse_time_ms(at, "at"), timezone, count)


def run_work(run: RunForm, zone_of: Callable[[str], str]) -> Work:
    """Return the run of a schedule or job."""
    name, due = printed_name(run), run.scheduled_for or run.triggered_at
    assert due, "a run is scheduled or triggered"
    may_be_dependant = run.timezone == "UTC" and not is_of_job(run)
    return occurrence(name, due, zone_of(f"{run.namespace}/{run.schedule}") if may_be_dependant else run.timezone)
