"""Combines triggers, bounds, DST policy and exclusions into a schedule's occurrences."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from datetime import tzinfo
from heapq import merge
from itertools import groupby, takewhile
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from fencepost.runner.calendar.cron.expression import parse
from fencepost.runner.calendar.cron.fire_times import (
    HORIZON_S,
    LAST_S,
    cron_fire_times,
    offset_periods,
    offset_s,
    steady_offset_s,
)
from fencepost.runner.calendar.cron.wall import DAY_S, SEARCH_DAYS
from fencepost.runner.calendar.dst import DEFAULT_DST_POLICY, DstPolicy
from fencepost.runner.calendar.errors import BadExpression, Key
from fencepost.runner.calendar.exclusions import NO_EXCLUSIONS, Exclusions
from fencepost.runner.calendar.local_clock import format_local_time, format_wall_time, is_in_fold, is_second_pass
from fencepost.runner.calendar.pinned_zone import Pin, decode_pin, planning_zone
from fencepost.runner.calendar.trigger import check_trigger
from fencepost.runner.schedule_spec import (
    After,
    AnyOf,
    At,
    Cron,
    Every,
    Manual,
    OnEvents,
    Splice,
    Times,
    TriggerSpec,
    at_times,
    recurring_part,
)

MAX_SKIPS: Final = 150
"""The number of skips after which `next_run` gives up. An excluded interval of any length counts as a few."""

Rule = Literal["gap", "fold", "excluded"]
Skip = Literal["dst_gap", "excluded"]


class BusinessDays(Struct, frozen=True):
    """A schedule's `shift`, with the exclusions that define its business days."""

    to: Literal["previous", "next"]
    days: int
    closed: Exclusions


class Timing(Struct, frozen=True):
    """The inputs that determine when a schedule is due.

    Attributes:
        timezone: IANA name.
        anchor_ms: the time from which `every` counts unless it has an origin; other triggers ignore it.
        start_ms: earliest scheduled time, inclusive.
        end_ms: latest scheduled time, inclusive.
        defined_ms: when the definition took effect. If it has multiple triggers, the recurring ones start after this.
        pin: the UTC offsets stored with the schedule; None to use the installed tzdata.
        shift: how `shifting` moves the occurrences. It then has the exclusions, and `occurrences` skips no date.
        splice: the former times of a stored schedule. The exclusions, bounds and `shift` apply to those too.
    """

    trigger: TriggerSpec
    timezone: str
    anchor_ms: int = 0
    policy: DstPolicy = DEFAULT_DST_POLICY
    exclusions: Exclusions = NO_EXCLUSIONS
    start_ms: int | None = None
    end_ms: int | None = None
    defined_ms: int | None = None
    pin: Pin | None = None
    shift: BusinessDays | None = None
    splice: Splice | None = None

    @property
    def zone(self) -> tzinfo:
        """The time zone to plan in. Raises `BadExpression` if it is unknown."""
        return planning_zone(self.timezone, self.pin)

    def is_within_end(self, at_ms: int) -> bool:
        """Return whether a time is at or before the schedule's end."""
        return self.end_ms is None or at_ms <= self.end_ms

    def in_force(self, at_ms: int) -> Timing:
        """Return the timing whose trigger, zone and DST policy apply to a time."""
        if self.splice is None or not self.splice.since_ms < at_ms <= self.splice.until_ms:
            return self
        return with_times(self, next(each for each in self.splice.former if at_ms <= each.until_ms))


class Occurrence(Struct, frozen=True, gc=False):
    """A scheduled time and whether it runs.

    Attributes:
        at_ms: the scheduled time, which identifies the occurrence.
        rule: the special case that applied, if any: a DST gap, a DST fold or an exclusion.
        skipped: the skip reason; None if it runs.
    """

    at_ms: int
    rule: Rule | None = None
    skipped: Skip | None = None


def with_times(timing: Timing, times: Times) -> Timing:
    """Return a timing with another trigger, zone and DST policy, and without a splice."""
    return replace(
        timing,
        trigger=times.trigger,
        timezone=times.timezone,
        anchor_ms=times.anchor_ms,
        policy=DstPolicy(times.dst_gap, times.dst_fold),
        pin=decode_pin(times.timezone, times.offsets),
        defined_ms=None,
        splice=None,
    )


def is_spliced_after(timing: Timing, after_ms: int) -> bool:
    """Return whether former times affect the occurrences after a time."""
    return timing.splice is not None and after_ms < timing.splice.after_ms


def pieces(timing: Timing, after_ms: int) -> Iterator[Timing]:
    """Split a spliced timing into plain ones with bounds, leaving out those that end by `after_ms`.

    They are in order, except that `at` times beside a recurring trigger overlap the others. Those wait for no cutover.
    """
    splice, own = timing.splice, replace(timing, splice=None)
    assert splice is not None, "the caller asks `is_spliced_after`"
    listed_ms = sorted(set(at_times(timing.trigger)))
    listed = At(tuple(listed_ms)) if listed_ms and recurring_part(timing.trigger) != timing.trigger else None
    # A past `at` takes the watermark back. No other occurrence must become due for that.
    held_ms = (timing.defined_ms or 0) if listed_ms else 0
    spans: list[tuple[Timing, int, int | None]] = [(own, after_ms, splice.since_ms)]
    until_ms = splice.since_ms
    for times in splice.former:
        if times.until_ms > after_ms:
            former = with_times(timing, times)
            spans.append((former, max(times.after_ms, held_ms), times.until_ms))
            spans += [(replace(former, trigger=listed), until_ms, times.until_ms)] if listed else []
        until_ms = times.until_ms
    spans += [(replace(own, trigger=listed), until_ms, splice.after_ms)] if listed else []
    for piece, from_ms, to_ms in (*spans, (own, splice.after_ms, None)):
        start_ms = max(from_ms + 1, after_ms + 1, timing.start_ms or 0)
        end_ms = timing.end_ms if to_ms is None or not timing.is_within_end(to_ms) else to_ms
        if end_ms is None or start_ms <= end_ms:
            yield replace(piece, start_ms=start_ms, end_ms=end_ms)


def occurrences(timing: Timing, after_ms: int) -> Iterator[Occurrence]:
    """Yield the occurrences after a time, including skipped ones, strictly ascending.

    Stops near the year 9996, or after 48 years without a match. The work per result is bounded.

    Raises:
        BadExpression: the timing is invalid. For a stored schedule, this means that tzdata changed since it was applied.
    """
    if is_spliced_after(timing, after_ms):
        yield from _merged(occurrences(piece, after_ms) for piece in pieces(timing, after_ms))
        return
    tz = timing.zone
    excluding = bool(timing.exclusions.dates or timing.exclusions.week)
    if timing.start_ms is not None:
        after_ms = max(after_ms, timing.start_ms - 1)
    if isinstance(timing.trigger, Every) and not excluding:  # fast path: an overloaded owner calls this per run
        times = _interval_times(timing.trigger, timing.anchor_ms, after_ms)
        end_ms = times.stop if timing.end_ms is None else min(times.stop, timing.end_ms + 1)
        yield from map(Occurrence, range(times.start, end_ms, times.step))
        return
    for each in takewhile(
        lambda each: timing.is_within_end(each.at_ms), _trigger_occurrences(timing, timing.trigger, tz, after_ms)
    ):
        if excluding and each.skipped is None and timing.exclusions.covering(_wall_time_s(each.at_ms, tz)) is not None:
            yield Occurrence(each.at_ms, "excluded", "excluded")
        else:
            yield each


def next_occurrence(timing: Timing, after_ms: int) -> Occurrence | None:
    """Return the first occurrence after `after_ms`, even a skipped one; None if there is none."""
    return next(occurrences(timing, after_ms), None)


def next_run(timing: Timing, after_ms: int) -> Occurrence | None:
    """Return the first occurrence after `after_ms` that is not skipped; None if none is within `MAX_SKIPS` skips."""
    if is_spliced_after(timing, after_ms):
        firsts = (next_run(piece, after_ms) for piece in pieces(timing, after_ms))
        return min(filter(None, firsts), key=_at_ms, default=None)
    tz, skips_left, excluded_ms = timing.zone, MAX_SKIPS, after_ms
    while skips_left > 0:
        for found in occurrences(timing, max(after_ms, excluded_ms)):
            if found.skipped is None:
                return found
            if skips_left == 0 or found.at_ms <= excluded_ms:
                break  # more than one in the same excluded interval: jump to its end
            after_ms, skips_left = found.at_ms, skips_left - 1
            if found.skipped == "excluded":
                excluded_ms = _excluded_until_ms(timing.exclusions, tz, after_ms)
        else:
            return None
    return None


def last_run_ms(timing: Timing, after_ms: int, until_ms: int) -> int | None:
    """Return the latest time in `(after_ms, until_ms]` that is not skipped, or None."""
    last_ms = None
    probe_ms = after_ms
    # Calendars only iterate forward. Each probe of the middle is followed by one that can end the search.
    while after_ms < until_ms:
        found = next_run(timing, probe_ms)
        is_middle = probe_ms > after_ms
        if found is not None and found.at_ms <= until_ms:
            after_ms = last_ms = found.at_ms
        else:
            until_ms = probe_ms
        probe_ms = after_ms if is_middle else (after_ms + until_ms) // 2
    return last_ms


def check_timing(timing: Timing, now_ms: int) -> None:
    """Raise BadExpression if the timing is invalid, or its bounds, exclusions or DST gaps prevent all future runs."""
    check_trigger(timing.trigger, timing.timezone)
    _check_bounds(timing)
    if next_run(timing, now_ms) is not None:
        return
    first = next_occurrence(timing, now_ms)
    if first is None and next_occurrence(replace(timing, start_ms=None, end_ms=None), now_ms) is not None:
        key: Key = "start" if timing.end_ms is None else "end"
        bounds = " and ".join(
            f"{name} {format_local_time(at_ms, timing.zone)}"
            for name, at_ms in (("start", timing.start_ms), ("end", timing.end_ms))
            if at_ms is not None
        )
        raise BadExpression(key, f"nothing would run: no future occurrence is within {bounds}; move {key}")
    if first is None:
        if isinstance(timing.trigger, Cron) and now_ms // 1000 < LAST_S - HORIZON_S:
            cron, years = timing.trigger.expression, SEARCH_DAYS // 366
            why = f"it falls in a DST gap of {timing.timezone} for the next {years} years"
            raise BadExpression("cron", f"cron {cron!r} never matches: {why}; choose another time of day")
        return
    key = "exclude" if first.skipped == "excluded" else "dst_gap"
    at = format_local_time(first.at_ms, timing.zone)
    raise BadExpression(key, f"nothing would run: every occurrence checked from {at} is skipped; change {key}")


def _check_bounds(timing: Timing) -> None:
    """Raise `BadExpression` if start or end is outside the supported years, or end precedes start."""
    bounds: tuple[tuple[Literal["start", "end"], int | None], ...] = (
        ("start", timing.start_ms),
        ("end", timing.end_ms),
    )
    for key, at_ms in bounds:
        if at_ms is not None and not 0 <= at_ms < LAST_S * 1000:
            raise BadExpression(key, f"{key} {at_ms} ms is outside the years 1970 to 9995")
    if timing.start_ms is not None and timing.end_ms is not None and timing.end_ms < timing.start_ms:
        start, end = (format_local_time(at_ms, timing.zone) for at_ms in (timing.start_ms, timing.end_ms))
        raise BadExpression("end", f"end {end} is before start {start}; swap them, or leave one out")


def describe_rule(timing: Timing, occurrence: Occurrence) -> str | None:
    """Describe the DST or exclusion rule that applied to an occurrence, if any."""
    at_ms = occurrence.at_ms
    tz = timing.in_force(at_ms).zone
    match occurrence.rule:
        case "gap":
            before_s = at_ms // 1000 + offset_s(tz, at_ms // 1000 - 1)
            jump = f"the clock jumps from {format_wall_time(before_s)} to {format_wall_time(_wall_time_s(at_ms, tz))}"
            return f"{jump}; an occurrence in the gap {'runs' if occurrence.skipped is None else 'is skipped'} here"
        case "fold":
            which = "second" if is_second_pass(at_ms, tz) else "first"
            return f"the clock shows {format_wall_time(_wall_time_s(at_ms, tz))} twice; this is the {which} time"
        case "excluded":
            interval = timing.exclusions.covering(_wall_time_s(at_ms, tz))
            assert interval is not None, "what was excluded is covered"
            return f"excluded from {format_wall_time(interval[0])} until {format_wall_time(interval[1])}"
        case None:
            return None


def _trigger_occurrences(timing: Timing, trigger: TriggerSpec, tz: tzinfo, after_ms: int) -> Iterator[Occurrence]:
    """Yield a trigger's occurrences after `after_ms`, with DST gaps and folds marked, ignoring exclusions and bounds.

    Multiple triggers are merged without duplicates, and their recurring parts start after `timing.defined_ms`.
    Dependency, manual and notification triggers yield none.
    """
    if isinstance(trigger, AnyOf):
        later_ms = after_ms if timing.defined_ms is None else max(after_ms, timing.defined_ms)
        froms = ((part, after_ms if isinstance(part, At) else later_ms) for part in trigger.triggers)
        yield from _merged(_trigger_occurrences(timing, part, tz, from_ms) for part, from_ms in froms)
        return
    if isinstance(trigger, Cron):
        for fire_time in cron_fire_times(parse(trigger.expression), tz, after_ms // 1000, timing.policy):
            rule: Rule | None = None
            if fire_time.replaces_gap or fire_time.skipped is not None:
                rule = "gap"
            elif steady_offset_s(tz, fire_time.at_s // DAY_S) is None and is_in_fold(fire_time.at_s * 1000, tz):
                rule = "fold"
            yield Occurrence(fire_time.at_s * 1000, rule, fire_time.skipped)
        return
    if not isinstance(trigger, After | Manual | OnEvents):  # these fire on events, not at times
        yield from map(Occurrence, _absolute_times(trigger, timing.anchor_ms, after_ms))


def _merged(parts: Iterable[Iterator[Occurrence]]) -> Iterator[Occurrence]:
    """Merge ascending occurrences without duplicates. A time is skipped only if every part skips it."""
    for _, same in groupby(merge(*parts, key=_at_ms), key=_at_ms):
        yield min(same, key=lambda each: each.skipped is not None)


def _absolute_times(trigger: Every | At, anchor_ms: int, after_ms: int) -> Iterable[int]:
    """Return the ascending fire times after `after_ms` of a trigger that is independent of time zones."""
    if isinstance(trigger, At):
        return trigger.instants_ms[bisect_right(trigger.instants_ms, after_ms) :]
    return _interval_times(trigger, anchor_ms, after_ms)


def _interval_times(trigger: Every, anchor_ms: int, after_ms: int) -> range:
    """Return an interval's fire times after `after_ms`. The anchor itself is not one."""
    interval_ms = trigger.interval_s * 1000
    anchor_ms = trigger.counts_from_ms(anchor_ms)
    first_ms = anchor_ms + max(1, (after_ms - anchor_ms) // interval_ms + 1) * interval_ms
    return range(first_ms, LAST_S * 1000, interval_ms)


def _at_ms(occurrence: Occurrence) -> int:
    """Return the scheduled time, as the key for merging the occurrences of several triggers."""
    return occurrence.at_ms


def _excluded_until_ms(exclusions: Exclusions, tz: tzinfo, at_ms: int) -> int:
    """Return a time up to which everything from the excluded `at_ms` on is excluded too, so a search can skip ahead.

    It may fall short of the end of the exclusion.
    """
    at_s = at_ms // 1000
    offset, interval = offset_s(tz, at_s), exclusions.covering(_wall_time_s(at_ms, tz))
    assert interval is not None, "an excluded instant is covered"
    from_s, to_s = interval
    # No offset change reaches two days, so times that far from both ends are certainly excluded.
    inside_s = to_s - offset - 2 * DAY_S
    if inside_s > at_s and at_s + offset - 2 * DAY_S >= from_s:
        return inside_s * 1000
    until_s = at_s
    while until_s < to_s - offset:
        first = offset_periods(tz, until_s)[0]
        if first.offset_s != offset:
            break
        until_s = first.to_s
    return min(until_s, to_s - offset) * 1000 - 1


def _wall_time_s(at_ms: int, tz: tzinfo) -> int:
    """Return the local time in `tz` at `at_ms`, as seconds since local 1970-01-01."""
    return at_ms // 1000 + offset_s(tz, at_ms // 1000)
