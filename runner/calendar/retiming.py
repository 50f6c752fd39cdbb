"""Finds the run that a change of trigger or time zone repeats or leaves out.

The current period gets the old calendar's past occurrences and the new one's future occurrences. If those are more than
either calendar would give it, a run is repeated; if they are fewer, one is left out. `periods` defines the periods.
"""

from datetime import tzinfo
from typing import Final, NamedTuple

from msgspec import UNSET

from fencepost.runner.calendar.periods import SharedPeriod, are_close, half_interval_ms, shared_periods, unbounded
from fencepost.runner.calendar.timing import Timing, next_run
from fencepost.runner.schedule_spec import Every

LONG_GAP: Final = 1.75
"""A new interval leaves a run out if it begins with a gap of this many periods."""


class History(NamedTuple):
    """What a schedule has done so far.

    Attributes:
        last_ms: its latest occurrence that has, or may have had, a run or a skip.
        has_run: that occurrence was not skipped.
        old_since_ms: the old calendar's occurrences after this time have run only if they are recorded.
    """

    last_ms: int | None
    has_run: bool
    old_since_ms: int


class Repeat(NamedTuple):
    """An occurrence `at_ms` that repeats the run of `ran_ms`. Beginning at `start_ms` instead repeats nothing."""

    ran_ms: int
    at_ms: int
    start_ms: int


class Gap(NamedTuple):
    """An occurrence `dropped_ms` of the old calendar that nothing replaces.

    Attributes:
        missed_ms: the past occurrences of the new calendar that would have replaced it; none for an interval.
        is_certain: no earlier run can be meant for one of those.
    """

    dropped_ms: int
    next_ms: int
    missed_ms: tuple[int, ...] = ()
    is_certain: bool = False


def compare_calendars(old: Timing, new: Timing, history: History, now_ms: int) -> Repeat | Gap | None:
    """Return what replacing `old` by `new` at `now_ms` would repeat or leave out, if anything.

    Raises:
        BadExpression: see `occurrences`.
    """
    following = next_run(new, now_ms)
    if following is None:
        return None
    if isinstance(new.trigger, Every):
        repeat = _find_interval_repeat(new, history, following.at_ms)
        return repeat or _find_interval_gap(old, new, history, now_ms, following.at_ms)
    # When the zone changes, either zone's days may be the ones that matter to the job.
    zones = {timing.timezone: timing.zone for timing in (new, old)}
    found = [_compare_in_zone(old, new, history, now_ms, zone, following.at_ms) for zone in zones.values()]
    if repeats := [each for each in found if isinstance(each, Repeat)]:
        return repeats[0]
    # A move from 23:30 to 00:30 gives each day one run, but only an hour lies between two of them.
    if history.has_run and history.last_ms is not None and are_close(old, new, history.last_ms, following.at_ms):
        return Repeat(history.last_ms, following.at_ms, start_after(new, following.at_ms))
    gaps = [each for each in found if isinstance(each, Gap)]
    if not gaps:
        return None
    return gaps[0] if len(gaps) == len(zones) else gaps[0]._replace(is_certain=False)


def last_occurrence_ms(timing: Timing, first_ms: int, now_ms: int) -> int:
    """Return the latest occurrence that runs, from the occurrence `first_ms` up to `now_ms`."""
    # Calendars only iterate forward, so bisect.
    found_ms = first_ms
    until_ms = now_ms
    while found_ms < until_ms:
        middle_ms = (found_ms + until_ms) // 2
        later = next_run(timing, middle_ms)
        if later is not None and later.at_ms <= until_ms:
            found_ms = later.at_ms
        else:
            until_ms = middle_ms
    return found_ms


def _compare_in_zone(
    old: Timing, new: Timing, history: History, now_ms: int, zone: tzinfo, next_ms: int
) -> Repeat | Gap | None:
    for period in shared_periods(unbounded(old), unbounded(new), now_ms, zone):
        passed = count_passed(period, history, now_ms)
        coming = [at_ms for at_ms in period.new if at_ms >= next_ms and new.is_within_end(at_ms)]
        surplus = passed + len(coming) - max(len(period.old), len(period.new))
        if surplus > 0 and history.has_run and history.last_ms is not None and history.last_ms >= period.span.start_ms:
            return Repeat(history.last_ms, coming[0], start_after(new, coming[surplus - 1]))
        if gap := _find_gap(old, new, period, history, now_ms, next_ms):
            return gap
    return None


def count_passed(period: SharedPeriod, history: History, now_ms: int) -> int:
    """Return how many of a period's runs are behind the schedule."""
    known_until_ms = max(history.last_ms or 0, history.old_since_ms)
    count = sum(at_ms <= min(now_ms, known_until_ms) for at_ms in period.old)
    # The last run may belong to a calendar before the old one.
    has_record = history.last_ms is not None and history.last_ms >= period.span.start_ms
    return max(count, int(has_record))


def _find_gap(
    old: Timing, new: Timing, period: SharedPeriod, history: History, now_ms: int, next_ms: int
) -> Gap | None:
    """Return the gap if the period ends with fewer runs than either calendar gives it."""
    dropped = next_run(old, now_ms)
    if dropped is None or dropped.at_ms not in period.old:
        return None
    # Occurrences that a pause dropped are not this change's doing.
    passed = max(count_passed(period, history, now_ms), sum(at_ms <= now_ms for at_ms in period.old))
    coming = sum(at_ms > now_ms for at_ms in period.new)
    lacking = min(len(period.old), len(period.new)) - passed - coming
    if lacking <= 0:
        return None
    missed = [at_ms for at_ms in period.new if at_ms <= now_ms and at_ms not in period.old][-lacking:]
    # `start` says that the earlier ones are not wanted.
    missed = [at_ms for at_ms in missed if at_ms >= (new.start_ms or 0) and at_ms != history.last_ms]
    if not missed:
        return None
    last_ms = history.last_ms
    is_certain = last_ms is None or (last_ms < missed[0] and not are_close(old, new, last_ms, missed[0]))
    return Gap(dropped.at_ms, next_ms, tuple(missed), is_certain)


def _find_interval_repeat(new: Timing, history: History, next_ms: int) -> Repeat | None:
    """Return the repeat that a new origin causes. Without one, the first run is a whole interval away."""
    assert isinstance(new.trigger, Every)
    if new.trigger.origin_ms is UNSET or history.last_ms is None or not history.has_run:
        return None
    if next_ms - history.last_ms > half_interval_ms(new.trigger):
        return None
    return Repeat(history.last_ms, next_ms, start_after(new, next_ms))


def _find_interval_gap(old: Timing, new: Timing, history: History, now_ms: int, next_ms: int) -> Gap | None:
    """Return the gap that a new interval leaves, because it does not count from the last run."""
    assert isinstance(new.trigger, Every)
    dropped = next_run(old, now_ms)
    if dropped is None or history.last_ms is None or (new.start_ms or 0) > now_ms:
        return None
    old_period_ms = dropped.at_ms - history.last_ms
    is_postponed_again = next_ms > dropped.at_ms and next_run(old, history.old_since_ms) == dropped
    if is_postponed_again and new.trigger.origin_ms is not UNSET and (following := next_run(old, dropped.at_ms)):
        # Otherwise each edit would take the delay of the one before for the length of a period.
        old_period_ms = min(old_period_ms, following.at_ms - dropped.at_ms)
    period_ms = max(old_period_ms, new.trigger.interval_s * 1000)
    return Gap(dropped.at_ms, next_ms) if next_ms - history.last_ms > LONG_GAP * period_ms else None


def start_after(timing: Timing, at_ms: int) -> int:
    """Return the `start` that leaves out the occurrences up to `at_ms`."""
    following = next_run(timing, at_ms)
    return at_ms + 1000 if following is None else following.at_ms
