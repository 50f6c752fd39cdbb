"""Walks through a schedule's coming year in short steps, for the notes on its calendar.

Each trigger is searched by itself. A search of the whole schedule would repeat those of all triggers for every date.
"""

from collections.abc import Generator
from datetime import date, datetime, time, timedelta
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.runner.calendar import Occurrence, Timing, next_occurrence, next_run
from fencepost.runner.schedule_spec import AnyOf

MONTHS: Final = 13
"""The current month, and a whole year."""
MAX_DATES: Final = 70
"""Enough for a weekly schedule. Beyond that, the walk advances by months, which bounds it without omitting any."""
SEARCHES_PER_STEP: Final = 10


class ComingYear(NamedTuple):
    """A schedule's local dates in `MONTHS` months.

    If there are fewer than `MAX_DATES`, none is missing. Otherwise they are a sample, which still has a run from every
    month that has one, and an excluded date from every month that has only those.

    Attributes:
        with_run: including the past dates of the current month.
        excluded: the coming dates that would have a run, but have none because of an exclusion.
    """

    with_run: set[date]
    excluded: set[date]


class Searches:
    """Counts calendar searches, and ends a step after every few."""

    def __init__(self) -> None:
        self.count = 0

    def next_occurrence(self, timing: Timing, after_ms: int) -> Generator[None, object, Occurrence | None]:
        yield from self._pace()
        return next_occurrence(timing, after_ms)

    def next_run(self, timing: Timing, after_ms: int) -> Generator[None, object, Occurrence | None]:
        yield from self._pace()
        return next_run(timing, after_ms)

    def _pace(self) -> Generator[None, object]:
        self.count += 1
        if self.count % SEARCHES_PER_STEP == 0:
            yield


class UpcomingRuns:
    """Finds a schedule's runs after ascending times. A trigger is searched again only once its next run has passed."""

    def __init__(self, timing: Timing) -> None:
        self.searches = Searches()
        self._next_runs: list[tuple[Timing, int | None]] = [(each, None) for each in split_triggers(timing)]

    def next_after(self, after_ms: int) -> Generator[None, object, int | None]:
        """Return the time of the first run after this one; None if there is none."""
        next_runs: list[tuple[Timing, int]] = []
        for timing, at_ms in self._next_runs:
            if at_ms is not None and at_ms > after_ms:
                next_runs.append((timing, at_ms))
            elif found := (yield from self.searches.next_run(timing, after_ms)):
                next_runs.append((timing, found.at_ms))
        self._next_runs = list(next_runs)
        return min((at_ms for _, at_ms in next_runs), default=None)


def split_triggers(timing: Timing) -> list[Timing]:
    """Return a timing for each distinct trigger, with the schedule's zone, bounds and exclusions."""
    if not isinstance(timing.trigger, AnyOf):
        return [timing]
    return [replace(timing, trigger=each) for each in dict.fromkeys(timing.trigger.triggers)]


def walk_coming_year(timing: Timing, from_ms: int) -> Generator[None, object, ComingYear]:
    """Return the dates of the month that contains `from_ms`, and of the following year."""
    first = following = local_date(from_ms, timing).replace(day=1)
    for _ in range(MONTHS):
        following = _following_month(following)
    bounded = _until(timing, midnight_ms(following, timing) - 1)
    year, searches = ComingYear(set(), set()), Searches()
    for each in split_triggers(bounded):
        yield from _walk_trigger(each, midnight_ms(first, timing) - 1, from_ms, year, searches)
    return ComingYear(year.with_run, year.excluded - year.with_run)


def _walk_trigger(
    timing: Timing, after_ms: int, from_ms: int, year: ComingYear, searches: Searches
) -> Generator[None, object]:
    """Add a trigger's dates to `year`. A date takes at most two searches, however many occurrences it has."""
    while found := (yield from searches.next_occurrence(timing, after_ms)):
        after_ms = found.at_ms
        if found.skipped == "dst_gap":
            continue
        day = local_date(found.at_ms, timing)
        is_sample = len(year.with_run | year.excluded) >= MAX_DATES
        last_ms = midnight_ms(_following_month(day) if is_sample else day + timedelta(days=1), timing) - 1
        run: Occurrence | None = found
        if found.skipped == "excluded":  # a window of hours may leave a later occurrence
            run = yield from searches.next_run(_until(timing, last_ms), found.at_ms)
        if run is not None:
            year.with_run.add(local_date(run.at_ms, timing))
        elif found.at_ms >= from_ms:
            year.excluded.add(day)
        else:  # a past exclusion does not count, but a later one of the same day or month does
            last_ms = min(last_ms, from_ms - 1)
        after_ms = max(after_ms, last_ms)


def _until(timing: Timing, last_ms: int) -> Timing:
    return replace(timing, end_ms=last_ms) if timing.is_within_end(last_ms) else timing


def _following_month(day: date) -> date:
    return (day.replace(day=1) + timedelta(days=31)).replace(day=1)


def local_date(at_ms: int, timing: Timing) -> date:
    return datetime.fromtimestamp(at_ms // 1000, timing.zone).date()


def midnight_ms(day: date, timing: Timing) -> int:
    return int(datetime.combine(day, time(), timing.zone).timestamp()) * 1000
