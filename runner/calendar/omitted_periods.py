"""Finds the periods of `once` that an edit leaves without an occurrence."""

from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.once import Per
from fencepost.runner.calendar.cron.fire_times import offset_s
from fencepost.runner.calendar.due_twice import day_of
from fencepost.runner.calendar.periods import Span, Unit, unbounded, unit_of
from fencepost.runner.calendar.retiming import last_occurrence_ms
from fencepost.runner.calendar.timing import Timing, next_run
from fencepost.runner.local_dates import Dates, local_date, period_dates
from fencepost.runner.schedule_spec import Omission

_MAX_SEARCHES: Final = 16
"""How many searches in a row may find nothing. Each passes a stretch that one of the calendars omits, such as a weekend."""


class OmittedPeriod(NamedTuple):
    """A period in which the old calendar has an occurrence, and the new one has a time that will not run.

    Attributes:
        placed_ms: that time, which is past or precedes `start`.
        from_ms: it is omitted only by a commit from this time on; 0 for any.
    """

    omission: Omission
    placed_ms: int
    from_ms: int = 0

    @property
    def dates(self) -> Dates:
        return dates_of(self.omission)


def dates_of(omission: Omission) -> Dates:
    return period_dates(omission.per, local_date(omission.at_ms, omission.utc_offset_s))


def is_whole_period(per: Per, *timings: Timing) -> bool:
    """Return False if a run stands for more than `per`. A monthly job that moves to another day omits nothing."""
    return all((unit_of(timing.trigger) or Unit.YEAR) <= Unit[per.upper()] for timing in timings)


def span_of(dates: Dates, timing: Timing) -> Span:
    """Return the times at which a calendar's zone has these dates."""
    midnights = (datetime.combine(day, time(), timing.zone) for day in (dates.first, dates.last + timedelta(days=1)))
    return Span(*(int(midnight.timestamp()) * 1000 for midnight in midnights))


def check_omission(omission: Omission, new: Timing, after_ms: int) -> OmittedPeriod | None:
    """Return the period of a former occurrence, if a calendar that runs after `after_ms` leaves it out.

    Exclusions, `end` and the dates that the trigger never has leave out nothing: the definition states them.
    """
    span = span_of(dates_of(omission), new)
    placed = next_run(_regular(new), span.start_ms - 1)
    if placed is None or not span.covers(placed.at_ms):
        return None
    coming = next_run(new, max(after_ms, span.start_ms - 1))
    if coming is None or not span.covers(coming.at_ms):
        return OmittedPeriod(_beside_occurrences(omission, new), placed.at_ms)
    # The new time may pass between the review of an apply and its commit.
    return OmittedPeriod(omission, coming.at_ms, from_ms=coming.at_ms) if coming.at_ms < omission.at_ms else None


def find_omitted(old: Timing, new: Timing, per: Per, now_ms: int, after_ms: int) -> Iterator[OmittedPeriod]:
    """Yield the periods that replacing `old` by `new` leaves out, oldest first.

    Raises:
        BadExpression: see `occurrences`.
    """
    following = next_run(new, after_ms)
    searches = 0
    while searches < _MAX_SEARCHES:
        searches += 1
        if (former := next_run(old, now_ms)) is None:
            return
        if following is not None and (following.at_ms, new.zone) == (former.at_ms, old.zone):
            return  # the new calendar's first run is the one that was expected
        omission = Omission(former.at_ms, offset_s(old.zone, former.at_ms // 1000), per)
        dates = dates_of(omission)
        if following is not None and day_of(new, following.at_ms) < dates.first:
            return  # from its first run on, a calendar has all of its times
        if found := check_omission(omission, new, after_ms):
            searches = 0
            yield found
        if (placed := next_run(_regular(new), span_of(dates, new).end_ms - 1)) is None:
            return
        now_ms = max(former.at_ms, span_of(period_dates(per, day_of(new, placed.at_ms)), old).start_ms - 1)


def last_omitted_day(old: Timing, new: Timing, first: OmittedPeriod, next_ms: int) -> date:
    """Return the last date of the last period that is left out before the new calendar's next run."""
    per = first.omission.per
    resumed = period_dates(per, day_of(new, next_ms))
    placed_ms = last_occurrence_ms(_regular(new), first.placed_ms, span_of(resumed, new).start_ms - 1)
    until_ms = span_of(period_dates(per, day_of(new, placed_ms)), old).end_ms - 1
    former_ms = last_occurrence_ms(old, first.omission.at_ms, until_ms)
    return max(first.dates.last, period_dates(per, day_of(old, former_ms)).last)


def _regular(timing: Timing) -> Timing:
    return replace(unbounded(timing), end_ms=timing.end_ms)


def _beside_occurrences(omission: Omission, new: Timing) -> Omission:
    """Move a former time by a second, within its local date, if the new calendar has it too. A time has only one run."""
    found = next_run(new, omission.at_ms - 1)
    if found is None or found.at_ms != omission.at_ms:
        return omission
    earlier_ms, utc_offset_s = omission.at_ms - 1000, omission.utc_offset_s
    keeps_date = local_date(earlier_ms, utc_offset_s) == local_date(omission.at_ms, utc_offset_s)
    return replace(omission, at_ms=earlier_ms if keeps_date else omission.at_ms + 1000)
