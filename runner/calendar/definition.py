"""Builds a `Timing` from a stored schedule definition."""

from functools import cache, lru_cache

from fencepost.runner.calendar.dst import DstPolicy
from fencepost.runner.calendar.errors import BadExpression
from fencepost.runner.calendar.exclusions import NO_EXCLUSIONS, DateRange, Exclusions, parse_exclusion, parse_exclusions
from fencepost.runner.calendar.jitter import start_ms
from fencepost.runner.calendar.pinned_zone import decode_pin
from fencepost.runner.calendar.timing import BusinessDays, Timing, next_occurrence
from fencepost.runner.schedule_spec import NamedDates, ScheduleSpec, Splice

_dst_policy = cache(DstPolicy)


def timing_of(
    spec: ScheduleSpec,
    anchor_ms: int,
    defined_ms: int | None = None,
    *,
    offsets: str | None = None,
    splice: Splice | None = None,
) -> Timing:
    """Collect what determines a schedule's occurrences: trigger, zone, DST policy, parsed exclusions and bounds.

    Args:
        anchor_ms: the time from which `every` counts.
        defined_ms: when this definition took effect; may be None if no earlier time will be queried.
        offsets: `Schedule.zone_offsets`. A stored schedule needs this and its `splice`; see `planning.calendars`.

    Raises:
        BadExpression: an exclusion is invalid.
    """
    exclusions = NO_EXCLUSIONS if not spec.exclude else _parse_spec_exclusions(spec.exclude, spec.calendars)
    shift = None
    if spec.shift:
        shift, exclusions = BusinessDays(spec.shift.to, spec.shift.days, exclusions), NO_EXCLUSIONS
    return Timing(
        spec.trigger,
        spec.timezone,
        anchor_ms,
        _dst_policy(spec.dst_gap, spec.dst_fold),
        exclusions,
        spec.start_ms,
        spec.end_ms,
        defined_ms,
        decode_pin(spec.timezone, offsets),
        shift,
        splice,
    )


def jittered_starts_ms(
    spec: ScheduleSpec, schedule_id: str, timing: Timing, window_ms: int, due: tuple[int, ...]
) -> tuple[int, ...]:
    """Return the jittered start time of each due occurrence; empty if the schedule has no jitter.

    Args:
        window_ms: the catch-up window, which caps the delay.

    Raises:
        BadExpression: see `occurrences`.
    """
    if spec.jitter_ms == 0:
        return ()
    found: list[int] = []
    for at_ms in due:
        following = next_occurrence(timing, at_ms)
        next_ms = None if following is None else following.at_ms
        found.append(start_ms(schedule_id, at_ms, spec.jitter_ms, next_ms=next_ms, window_ms=window_ms))
    return tuple(found)


@lru_cache(maxsize=1024)
def _parse_spec_exclusions(texts: tuple[str, ...], calendars: tuple[NamedDates, ...]) -> Exclusions:
    """Parse `exclude` entries, resolving the named calendars. The result is cached."""
    return parse_exclusions(texts, tuple((each.name, tuple(_parse_calendar(each))) for each in calendars))


def _parse_calendar(calendar: NamedDates) -> list[DateRange]:
    """Parse a named calendar's entries; raise `BadExpression` for one that is not a date or date range."""
    found: list[DateRange] = []
    for text in calendar.dates:
        each = parse_exclusion(text)
        if not isinstance(each, DateRange):
            raise BadExpression(
                "calendars",
                f"calendar {calendar.name}: {text[:60]!r} is not a date; write 2026-12-25 or a range of dates",
            )
        found.append(each)
    return found
