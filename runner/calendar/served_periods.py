"""Finds the times at which a new calendar would give a period more runs than either calendar has in it.

This only counts occurrences. Whether the earlier ones really ran is checked when a surplus one falls due, because that
can change until then; see `checkpoint.tables.deployment.surplus`.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from fencepost.runner.calendar.due_twice import day_of
from fencepost.runner.calendar.periods import (
    SharedPeriod,
    Span,
    half_interval_ms,
    nominal_times,
    shared_periods,
    times_within,
    unbounded,
)
from fencepost.runner.calendar.retiming import History, count_passed, count_room, is_counted_by_date, last_occurrence_ms
from fencepost.runner.calendar.searches import next_run
from fencepost.runner.calendar.timing import Timing
from fencepost.runner.schedule_spec import AnyOf, At, Every, ServedPeriod, at_times, counts_from_apply


def find_served_periods(old: Timing, new: Timing, history: History, now_ms: int) -> list[ServedPeriod]:
    """Return the periods that have had occurrences when `new` replaces `old` at `now_ms`, shortest first.

    `start` and `end` are ignored, so that the result still holds after an edit of those.

    Raises:
        BadExpression: see `occurrences`.
    """
    if isinstance(new.trigger, AnyOf):
        # Its `at` times are further runs, which take the place of no recurring one.
        if history.last_ms is not None and history.last_ms in at_times(old.trigger):
            history = history._replace(last_ms=None, old_since_ms=max(history.old_since_ms, history.last_ms))
        old = _without_listed_times(old)
        new = _without_listed_times(new)
    earlier = history.served
    known_ms = [history.last_ms, *(each.last_ms for each in earlier)]
    last_ms = max((at_ms for at_ms in known_ms if at_ms is not None and at_ms <= now_ms), default=None)
    served: list[ServedPeriod]
    if isinstance(new.trigger, At) or counts_from_apply(new.trigger):
        served = []
    elif isinstance(new.trigger, Every):
        served = list(_served_interval(unbounded(old), new, last_ms, earlier, now_ms))
    else:
        current = [each for each in earlier if each.start_ms <= now_ms < each.end_ms]
        history = history._replace(last_ms=last_ms)
        served = _served_calendar_units(old, unbounded(new), history, current, now_ms)
    if served or last_ms is None:
        return served
    # This skips nothing. It tells the next edit of an occurrence whose record may be pruned by then.
    return [ServedPeriod(last_ms, last_ms + 1, passed=1, last_ms=last_ms, from_ms=now_ms + 1, until_ms=now_ms + 1)]


def surplus_times(new: Timing, period: ServedPeriod) -> Sequence[int]:
    """Return the occurrences of the new calendar that a served period has no room for."""
    return times_within(_without_listed_times(new), Span(period.from_ms, period.until_ms)) or ()


def _without_listed_times(timing: Timing) -> Timing:
    if not isinstance(timing.trigger, AnyOf):
        return timing
    recurring = tuple(part for part in timing.trigger.triggers if not isinstance(part, At))
    return replace(timing, trigger=recurring[0] if len(recurring) == 1 else AnyOf(recurring))


def _served_interval(
    old: Timing, new: Timing, last_ms: int | None, earlier: Sequence[ServedPeriod], now_ms: int
) -> Iterator[ServedPeriod]:
    """Yield the period that lasts until half an interval after the last occurrence, unless it is over."""
    assert isinstance(new.trigger, Every)
    first = next_run(replace(new, start_ms=None, end_ms=None), now_ms)
    half_ms = half_interval_ms(new.trigger)
    # A pause or a restore leaves an occurrence without a record, although its work may be done.
    unrecorded = next_run(old, max(last_ms or 0, now_ms - half_ms))
    if unrecorded is not None and unrecorded.at_ms <= now_ms:
        last_ms = last_occurrence_ms(old, unrecorded.at_ms, now_ms)
    if last_ms is None or first is None:
        return
    end_ms = last_ms + half_ms + 1
    if now_ms < end_ms:
        # The last occurrence may have been skipped, and one shortly before it have run.
        start_ms = min(last_ms, first.at_ms - half_ms)
        # If it was skipped as a repeat, the run of its local period is earlier still.
        for each in earlier if is_counted_by_date(new.trigger) else ():
            if each.dates and each.covers(last_ms) and day_of(new, first.at_ms) <= each.dates[1]:
                start_ms = min(start_ms, each.start_ms)
        yield ServedPeriod(start_ms, end_ms, passed=1, last_ms=last_ms, from_ms=now_ms + 1, until_ms=end_ms)


def _served_calendar_units(
    old: Timing, new: Timing, history: History, earlier: Sequence[ServedPeriod], now_ms: int
) -> list[ServedPeriod]:
    latest = {Span(each.start_ms, each.end_ms): each for each in earlier}
    served: list[ServedPeriod] = []
    for period in _periods_to_count(unbounded(old), new, history, earlier, now_ms):
        passed = count_passed(period, history, now_ms)
        if (known := latest.get(period.span)) is not None:
            passed_since = sum(known.until_ms <= at_ms <= now_ms for at_ms in period.old)
            passed = max(passed, known.passed + passed_since)
        if any(at_ms <= now_ms for at_ms in period.old):
            passed = max(passed, 1)  # a pause left no record of it, but a manual run may have made up for it
        if passed == 0:
            continue
        # A shorter period decides its own times: an hourly job whose hour was missed has still run today.
        start_ms, end_ms = period.span
        shorter = [each for each in served if start_ms <= each.start_ms and each.end_ms <= end_ms]
        if max(len(period.old), len(period.new)) == 1:
            shorter = []  # a weekly job that has run this week must not run on a day whose occurrence was skipped
        from_ms = max((each.until_ms for each in shorter), default=now_ms + 1)
        until_ms = _first_needed_ms(new, period, count_room(old, period, history, passed, now_ms), now_ms)
        served.append(ServedPeriod(start_ms, end_ms, passed, history.last_ms, from_ms, until_ms))
    return served


def _periods_to_count(
    old: Timing, new: Timing, history: History, earlier: Sequence[ServedPeriod], now_ms: int
) -> list[SharedPeriod]:
    """Return the periods that both calendars share, and those that an earlier edit still guards, shortest first."""
    periods: dict[Span, SharedPeriod] = {}
    for zone in {timing.timezone: timing.zone for timing in (new, old)}.values():
        for period in shared_periods(old, new, now_ms, zone, history.last_ms):
            if period.can_repeat:
                periods[period.span] = period
    for each in earlier:
        span = Span(each.start_ms, each.end_ms)
        if span in periods or each.until_ms <= now_ms:
            continue
        old_times = times_within(old, span)
        new_times = times_within(new, span)
        if old_times is not None and new_times is not None:
            periods[span] = SharedPeriod(span, old_times, new_times)
    return sorted(periods.values(), key=lambda period: period.span.end_ms - period.span.start_ms)


def _first_needed_ms(new: Timing, period: SharedPeriod, room: int, now_ms: int) -> int:
    """Return the first coming occurrence that the period has room for, or else its end."""
    coming = [at_ms for at_ms in period.new if at_ms > now_ms]
    needed = coming[-room:] if room > 0 else []
    if (spare := room - len(needed)) > 0:
        # An excluded occurrence takes the remaining room if its exclusion is removed, or `shift` is added.
        excluded = [at_ms for at_ms in nominal_times(new, period.span) if at_ms > now_ms and at_ms not in coming]
        needed += excluded[-spare:]
    return min(needed, default=period.span.end_ms)
