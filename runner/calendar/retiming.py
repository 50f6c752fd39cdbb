"""Finds the run that a change of trigger, time zone or `start` repeats or leaves out.

The current period gets the old calendar's past occurrences and the new one's future occurrences. If those are more than
either calendar would give it, a run is repeated; if they are fewer, one is left out. `periods` defines the periods.

Runs are counted twice. The count by the local dates that the jobs receive decides what a person is advised to do. The
count by instants, in one zone at a time, is for jobs that compute their own dates. It only warns if it disagrees.
"""

from collections.abc import Iterator, Sequence
from datetime import tzinfo
from itertools import pairwise
from typing import Final, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.calendar.cron.fire_times import offset_s
from fencepost.runner.calendar.cron.wall import DAY_S
from fencepost.runner.calendar.periods import (
    Period,
    SharedPeriod,
    Unit,
    are_close,
    half_interval_ms,
    has_date_periods,
    local_periods,
    nominal_times,
    period_in,
    period_of,
    shared_periods,
    times_within,
    unbounded,
    unit_of,
)
from fencepost.runner.calendar.searches import next_run
from fencepost.runner.calendar.timing import Timing
from fencepost.runner.schedule_spec import AnyOf, Cron, Every, ServedPeriod, TriggerSpec

LONG_GAP: Final = 1.75
"""A new interval leaves a run out if it begins with a gap of this many periods."""

_COUNTED_INTERVALS_S: Final = (DAY_S, 7 * DAY_S)
"""With an origin, these intervals have one run in each day or week, like a cron expression."""


class Dated(NamedTuple):
    """A past occurrence or manual run, with the UTC offset that its job received."""

    at_ms: int
    utc_offset_s: int
    has_run: bool = True

    @property
    def wall_time_ms(self) -> int:
        return self.at_ms + self.utc_offset_s * 1000

    def period(self, unit: Unit) -> Period:
        return period_of(unit, self.at_ms, self.utc_offset_s)


def latest_dated(*candidates: Dated | None) -> Dated | None:
    """Return the first of those with the latest local time. After a change of zone, that need not be the last one."""
    return max(filter(None, candidates), key=lambda each: each.wall_time_ms, default=None)


def dated_in(timing: Timing, at_ms: int, *, has_run: bool = True) -> Dated:
    return Dated(at_ms, offset_s(timing.zone, at_ms // 1000), has_run)


class History(NamedTuple):
    """What a schedule has done so far.

    Attributes:
        last_ms: its latest occurrence that has, or may have had, a run or a skip.
        has_run: that occurrence was not skipped.
        old_since_ms: the old calendar's occurrences after this time have run only if they are recorded.
        dated: the occurrence with the latest local time; by default, the last one in the old calendar's zone.
        served: what earlier edits found, oldest first. Neither the old calendar nor pruned records show those runs.
    """

    last_ms: int | None
    has_run: bool
    old_since_ms: int
    dated: Dated | None = None
    served: Sequence[ServedPeriod] = ()

    def latest_by_date(self, old: Timing) -> Dated | None:
        if self.dated is not None or self.last_ms is None:
            return self.dated
        return dated_in(old, self.last_ms, has_run=self.has_run)


class Repeat(NamedTuple):
    """An occurrence `at_ms` that repeats the run of `ran_ms`. Beginning at `start_ms` instead repeats nothing.

    `start_ms` equals `at_ms` if that occurrence has a local period of its own, which a later start would leave out.
    """

    ran_ms: int
    at_ms: int
    start_ms: int


class Gap(NamedTuple):
    """An occurrence `dropped_ms` of the old calendar that nothing replaces.

    Attributes:
        missed_ms: the past occurrences of the new calendar that would have replaced it; none for an interval.
        is_certain: no earlier run can be meant for one of those.
        is_current: a manual run would now get a local time in the period that is left out.
        is_local: False if the jobs' local dates have no gap, and only another way to count has one.
        start_ms: the new calendar's `start` or `origin`, if that is the cause.
    """

    dropped_ms: int
    next_ms: int
    missed_ms: tuple[int, ...] = ()
    is_certain: bool = False
    is_current: bool = True
    is_local: bool = True
    start_ms: int | None = None


def compare_calendars(
    old: Timing, new: Timing, history: History, now_ms: int, *, counts_origin: bool = False
) -> Repeat | Gap | None:
    """Return what replacing `old` by `new` at `now_ms` would repeat or leave out, if anything.

    Args:
        counts_origin: count the runs of a daily or weekly interval with an origin by their dates too.

    Raises:
        BadExpression: see `occurrences`.
    """
    following = next_run(new, now_ms)
    if following is None:
        return None
    found = _compare_instants(old, new, history, now_ms, following.at_ms)
    if not _counts_dates(old, new, counts_origin=counts_origin):
        return found
    local = _compare_local_dates(old, new, history, now_ms, following.at_ms)
    if isinstance(local, Gap):
        # A backfill needs no force only if it is right whichever dates the job uses.
        is_confirmed = isinstance(found, Gap) and found.is_certain and found.missed_ms == local.missed_ms
        return local._replace(is_certain=is_confirmed)
    if local is not None or found is None:
        return local
    if isinstance(found, Repeat):
        return found._replace(start_ms=found.at_ms)
    return Gap(found.dropped_ms, found.next_ms, is_local=False)


def is_counted_by_date(trigger: TriggerSpec) -> bool:
    """Return whether a trigger's occurrences keep their place in the calendar, unlike those of most intervals."""
    if not isinstance(trigger, Every):
        return True
    return trigger.origin_ms is not UNSET and trigger.interval_s in _COUNTED_INTERVALS_S


def _counts_dates(old: Timing, new: Timing, *, counts_origin: bool) -> bool:
    if isinstance(new.trigger, Every) and not counts_origin:
        return False
    return is_counted_by_date(new.trigger) and has_date_periods(old.trigger, new.trigger)


def has_own_period(old: Timing, new: Timing, history: History, now_ms: int, *, at_ms: int) -> bool:
    """Return whether the new occurrence `at_ms` is in a later local period than any run that there may have been."""
    last = history.latest_by_date(old)
    if last is None or not _counts_dates(old, new, counts_origin=True):
        return False
    since_ms = max(history.old_since_ms, (old.start_ms or 0) - 1)
    for unit in filter(None, {unit_of(old.trigger), unit_of(new.trigger)}):
        period = period_in(unit, at_ms, new.zone)
        if period <= last.period(unit):
            return False
        # A pause leaves no record of an occurrence, although someone may have done its work.
        old_times = times_within(unbounded(old), period.span_in(old.zone))
        if old_times is None or any(since_ms < old_ms <= now_ms for old_ms in old_times):
            return False
    return True


def find_delay(old: Timing, new: Timing, history: History, now_ms: int) -> Gap | None:
    """Return the first run that a future `start` or origin leaves out, unless it only avoids a repeat.

    Raises:
        BadExpression: see `occurrences`.
    """
    if isinstance(new.trigger, Every) and is_counted_by_date(new.trigger):
        new = replace(new, start_ms=max(new.start_ms or 0, new.trigger.origin_ms or 0))
    if new.start_ms is None or new.start_ms <= now_ms or (following := next_run(new, now_ms)) is None:
        return None
    repeat = compare_calendars(old, replace(new, start_ms=None), history, now_ms, counts_origin=True)
    if isinstance(repeat, Repeat) and repeat.at_ms < following.at_ms <= repeat.start_ms:
        return None
    unit = max(unit_of(old.trigger) or Unit.YEAR, unit_of(new.trigger) or Unit.YEAR)
    after_ms = now_ms
    # The first of these periods may have had enough runs already.
    for _ in range(2):
        if (dropped := next_run(old, after_ms)) is None:
            return None
        period = period_in(unit, dropped.at_ms, old.zone)
        if _is_short_of_runs(old, new, period, history, now_ms):
            return Gap(dropped.at_ms, following.at_ms, start_ms=new.start_ms)
        after_ms = period.span_in(old.zone).end_ms - 1
    return None


def _is_short_of_runs(old: Timing, new: Timing, period: Period, history: History, now_ms: int) -> bool:
    """Return whether `start` leaves a period with fewer runs than either calendar would give it."""
    assert new.start_ms is not None
    old_span, new_span = period.span_in(old.zone), period.span_in(new.zone)
    if new.start_ms <= new_span.start_ms:
        return False
    old_times, new_times = times_within(unbounded(old), old_span), times_within(unbounded(new), new_span)
    if old_times is None or new_times is None:  # too many to count, so only a whole period is missed
        return new_span.end_ms <= new.start_ms and now_ms < new_span.start_ms
    passed = max(sum(at_ms <= now_ms for at_ms in old_times), _has_last_run(period, old, history))
    kept = sum(at_ms >= new.start_ms for at_ms in new_times)
    planned = sum(at_ms > now_ms and at_ms >= (old.start_ms or 0) and old.is_within_end(at_ms) for at_ms in old_times)
    if new_times:
        return passed + kept < min(passed + planned, len(new_times))
    # The new calendar has other days, which matters only if `start` removes one of those.
    removed = next_run(replace(new, start_ms=None), max(now_ms, new_span.start_ms))
    return passed == 0 and removed is not None and removed.at_ms < new.start_ms


def _compare_instants(old: Timing, new: Timing, history: History, now_ms: int, next_ms: int) -> Repeat | Gap | None:
    """Compare the calendars without regard to the zone that each run has."""
    if isinstance(new.trigger, Every):
        return _find_interval_repeat(new, history, next_ms) or _find_interval_gap(old, new, history, now_ms, next_ms)
    # When the zone changes, either zone's days may be the ones that matter to the job.
    zones = {timing.timezone: timing.zone for timing in (new, old)}
    found = [_compare_in_zone(old, new, history, now_ms, zone, next_ms) for zone in zones.values()]
    if repeats := [each for each in found if isinstance(each, Repeat)]:
        return repeats[0]
    # A move from 23:30 to 00:30 gives each day one run, but only an hour lies between two of them.
    if history.has_run and history.last_ms is not None and are_close(old, new, history.last_ms, next_ms):
        return Repeat(history.last_ms, next_ms, start_after(new, next_ms))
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
        count = _Count(period, history, now_ms, next_ms, _is_since(history.last_ms, period))
        if surplus_ms := count.surplus_times(old, new):
            return _repeat_of(new, history, surplus_ms)
        if gap := count.find_gap(old, new):
            return gap
    return None


def _compare_local_dates(old: Timing, new: Timing, history: History, now_ms: int, next_ms: int) -> Repeat | Gap | None:
    last = history.latest_by_date(old)
    by_date = history
    if last is not None:
        since_ms = max(history.old_since_ms, history.last_ms or 0)
        by_date = History(last.at_ms, last.has_run, since_ms, last, history.served)
    for periods in local_periods(unbounded(old), unbounded(new), now_ms, last and (last.at_ms, last.utc_offset_s)):
        counts = {
            period: _Count(shared, by_date, now_ms, next_ms, _has_last_run(period, old, history))
            for period, shared in periods.items()
        }
        if surplus_ms := [at_ms for count in counts.values() for at_ms in count.surplus_times(old, new)]:
            return _repeat_of(new, by_date, surplus_ms)
        if gaps := {period: gap for period, count in counts.items() if (gap := count.find_gap(old, new))}:
            first_period, first_gap = next(iter(gaps.items()))
            missed_ms = tuple(at_ms for gap in gaps.values() for at_ms in gap.missed_ms)
            can_backfill = _backfills_in_new_zone(old, new, history, missed_ms)
            is_current = first_period == period_in(first_period.unit, now_ms, new.zone)
            return first_gap._replace(missed_ms=missed_ms if can_backfill else (), is_current=is_current)
    return None


def _backfills_in_new_zone(old: Timing, new: Timing, history: History, times_ms: Sequence[int]) -> bool:
    """Return whether a backfill would run these times of the new calendar, under its local dates."""
    if isinstance(new.trigger, Every) or history.last_ms in times_ms:
        return False
    if old.timezone == new.timezone:
        return True
    # A past time keeps the zone that it had, unless only a later cron expression matches it.
    parts = new.trigger.triggers if isinstance(new.trigger, AnyOf) else (new.trigger,)
    return all(isinstance(part, Cron) for part in parts) and not any(_occurrences_among(old, times_ms))


def split_backfill(old: Timing, missed_ms: Sequence[int]) -> list[tuple[int, ...]]:
    """Split missed times at each old occurrence between them, which a forced backfill of their range would repeat."""
    parts = [tuple(missed_ms[:1])]
    for earlier_ms, at_ms in pairwise(missed_ms):
        between = next_run(unbounded(old), earlier_ms)
        if between is not None and between.at_ms < at_ms:
            parts.append(())
        parts[-1] += (at_ms,)
    return parts


def _occurrences_among(timing: Timing, times_ms: Sequence[int]) -> Iterator[int]:
    for at_ms in times_ms:
        found = next_run(unbounded(timing), at_ms - 1)
        if found is not None and found.at_ms == at_ms:
            yield at_ms


def _has_last_run(period: Period, old: Timing, history: History) -> bool:
    """Return whether an occurrence has had the local time of this period, or of a later one."""
    last = history.latest_by_date(old)
    return last is not None and last.period(period.unit) >= period


def _is_known_repeat(old: Timing, history: History, at_ms: int) -> bool:
    """Return whether an earlier edit found that an occurrence would repeat the run of its local period."""
    last, unit = history.latest_by_date(old), unit_of(old.trigger)
    if last is None or not last.has_run or unit is None:
        return False
    is_surplus = any(each.covers(at_ms) for each in history.served)
    return is_surplus and last.period(unit) >= period_in(unit, at_ms, old.zone)


def _is_since(last_ms: int | None, period: SharedPeriod) -> bool:
    return last_ms is not None and last_ms >= period.span.start_ms


def _repeat_of(new: Timing, history: History, surplus_ms: Sequence[int]) -> Repeat:
    assert history.last_ms is not None, "only a run can be repeated"
    return Repeat(history.last_ms, surplus_ms[0], start_after(new, surplus_ms[-1]))


def count_passed(period: SharedPeriod, history: History, now_ms: int, *, has_last: bool | None = None) -> int:
    """Return how many of a period's runs are behind the schedule."""
    known_until_ms = max(history.last_ms or 0, history.old_since_ms)
    count = sum(at_ms <= min(now_ms, known_until_ms) for at_ms in period.old)
    # The last run may belong to a calendar before the old one.
    has_record = _is_since(history.last_ms, period) if has_last is None else has_last
    return max(count, int(has_record))


def count_room(old: Timing, period: SharedPeriod, history: History, passed: int, now_ms: int) -> int:
    """Return how many further runs a period may have, after `passed` of them."""
    room = max(len(period.old), len(period.new)) - passed
    was_judged = any((each.start_ms, each.end_ms) == period.span for each in history.served)
    if not was_judged and history.last_ms not in nominal_times(unbounded(old), period.span):
        return room  # the last run may be of an earlier calendar, which the old one would have repeated
    # An exclusion can leave both calendars with fewer runs than the period is owed. The old one still knows those.
    after_ms = max(now_ms, history.last_ms or 0, (old.start_ms or 0) - 1)
    coming = (at_ms for at_ms in period.old if at_ms > after_ms and old.is_within_end(at_ms))
    owed = sum(not any(each.covers(at_ms) for each in history.served) for at_ms in coming)
    return max(room, owed)


class _Count(NamedTuple):
    """The runs that one period gets.

    Attributes:
        next_ms: the first occurrence of the new calendar.
        has_last: the last occurrence is in this period.
    """

    period: SharedPeriod
    history: History
    now_ms: int
    next_ms: int
    has_last: bool

    @property
    def passed(self) -> int:
        return count_passed(self.period, self.history, self.now_ms, has_last=self.has_last)

    def surplus_times(self, old: Timing, new: Timing) -> Sequence[int]:
        """Return the first coming occurrences, as many as the period has too many."""
        if not (self.history.has_run and self.has_last and self.period.can_repeat):
            return ()
        coming = [at_ms for at_ms in self.period.new if at_ms >= self.next_ms and new.is_within_end(at_ms)]
        surplus = len(coming) - count_room(old, self.period, self.history, self.passed, self.now_ms)
        return coming[: max(surplus, 0)]

    def find_gap(self, old: Timing, new: Timing) -> Gap | None:
        """Return the gap if the period ends with fewer runs than either calendar gives it."""
        period, now_ms, last_ms = self.period, self.now_ms, self.history.last_ms
        # Occurrences that a pause dropped are not this change's doing.
        passed = max(self.passed, sum(at_ms <= now_ms for at_ms in period.old))
        coming = sum(at_ms > now_ms for at_ms in period.new)
        lacking = min(len(period.old), len(period.new)) - passed - coming
        if lacking <= 0:
            return None
        dropped = next_run(old, max(now_ms, period.span.start_ms - 1))
        while dropped is not None and _is_known_repeat(old, self.history, dropped.at_ms):
            dropped = next_run(old, dropped.at_ms)
        if dropped is None or dropped.at_ms not in period.old:
            return None
        missed = [at_ms for at_ms in period.new if at_ms <= now_ms and at_ms not in period.old][-lacking:]
        # `start` says that the earlier ones are not wanted.
        missed = [
            at_ms for at_ms in missed if at_ms >= (new.start_ms or 0) and not (self.has_last and at_ms == last_ms)
        ]
        if not missed:
            return None
        is_certain = last_ms is None or (last_ms < missed[0] and not are_close(old, new, last_ms, missed[0]))
        return Gap(dropped.at_ms, self.next_ms, tuple(missed), is_certain)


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
    is_daily = new.trigger.interval_s == DAY_S and _is_only_run_of_its_day(old, dropped.at_ms)
    if is_daily and period_in(Unit.DAY, next_ms, new.zone) == period_in(Unit.DAY, dropped.at_ms, old.zone):
        return None  # that day only runs later, so making up for it would run a day twice
    old_period_ms = dropped.at_ms - history.last_ms
    is_postponed_again = next_ms > dropped.at_ms and next_run(old, history.old_since_ms) == dropped
    if is_postponed_again and new.trigger.origin_ms is not UNSET and (following := next_run(old, dropped.at_ms)):
        # Otherwise each edit would take the delay of the one before for the length of a period.
        old_period_ms = min(old_period_ms, following.at_ms - dropped.at_ms)
    period_ms = max(old_period_ms, new.trigger.interval_s * 1000)
    # An occurrence that was skipped as a repeat did no work, so the gap began with the run before it.
    repeated_ms = (each.last_ms for each in history.served if not history.has_run and each.covers(history.last_ms))
    since_ms = min(filter(None, repeated_ms), default=history.last_ms)
    return Gap(dropped.at_ms, next_ms) if next_ms - since_ms > LONG_GAP * period_ms else None


def _is_only_run_of_its_day(timing: Timing, at_ms: int) -> bool:
    times = times_within(timing, period_in(Unit.DAY, at_ms, timing.zone).span_in(timing.zone))
    return times is not None and len(times) == 1


def start_after(timing: Timing, at_ms: int) -> int:
    """Return the `start` that leaves out the occurrences up to `at_ms`."""
    following = next_run(timing, at_ms)
    return at_ms + 1000 if following is None else following.at_ms
