"""The note on an `expect` that is shorter than a coming wait for an occurrence."""

from collections.abc import Generator, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Final

from fencepost.runner.calendar import BadExpression, Timing
from fencepost.runner.calendar.cron.expression import parse, split_fields
from fencepost.runner.calendar.dst import DEFAULT_DST_POLICY
from fencepost.runner.calendar.exclusions import NO_EXCLUSIONS
from fencepost.runner.calendar.shifting import moved_ms
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.definitions.notes.coming_year import UpcomingRuns
from fencepost.runner.schedule_spec import After, Cron, Every, FullName, ScheduleSpec

HORIZON_MS: Final = 366 * 86_400_000
MAX_SEARCHES: Final = 1_000
"""Per schedule, each of one trigger. Those of a frequent schedule are a quarter of its `expect` apart."""
MAX_SEARCHES_IN_ALL: Final = 20_000
_MAX_LINKS: Final = 100
"""More than any valid chain of `after` has. A longer chain or a cycle is refused elsewhere."""
_ADVICE: Final = "so it will be overdue although no run failed; raise expect, or use required and required_within"


def find_short_expects(
    specs: Sequence[ScheduleSpec], timings: Mapping[FullName, Timing], now_ms: int
) -> Generator[None, object, list[tuple[ScheduleSpec, str]]]:
    """Return each schedule whose `expect` is too short, with its note, yielding between short steps."""
    alike: dict[tuple[Timing, int], list[ScheduleSpec]] = {}
    for spec in specs:
        if spec.expect_s is None:
            continue
        if timing := _root_timing(spec, timings):
            alike.setdefault((timing, spec.expect_s * 1_000), []).append(spec)
        yield
    found: list[tuple[ScheduleSpec, str]] = []
    for (timing, expect_ms), group in alike.items():
        budget = min(MAX_SEARCHES, MAX_SEARCHES_IN_ALL // len(alike))
        with suppress(BadExpression):  # the apply refuses it, and gives the reason
            if problem := (yield from _describe_long_wait(timing, expect_ms, now_ms, budget)):
                note = f"{problem}, {_ADVICE}"
                found += [(spec, note) for spec in group]
        yield
    return found


def _root_timing(spec: ScheduleSpec, timings: Mapping[FullName, Timing]) -> Timing | None:
    """Return the calendar that a schedule has or follows; None if that is not among these."""
    timing = timings.get(spec.full_name)
    for _ in range(_MAX_LINKS):
        if timing is None or not isinstance(timing.trigger, After):
            return timing
        timing = timings.get((spec.namespace, timing.trigger.schedule))
    return None


def _has_only_short_gaps(timing: Timing, expect_ms: int) -> bool:
    """Recognize the usual intervals and daily calendars that meet `expect`, which spares the owner their search."""
    if timing.shift is not None or timing.exclusions != NO_EXCLUSIONS or timing.policy != DEFAULT_DST_POLICY:
        return False
    if isinstance(timing.trigger, Every):
        return timing.trigger.interval_s * 1000 <= expect_ms
    if not isinstance(timing.trigger, Cron) or split_fields(timing.trigger.expression)[-3:] != ["*", "*", "*"]:
        return False
    expression = parse(timing.trigger.expression)
    minutes = (*expression.minutes_of_day, expression.minutes_of_day[0] + 24 * 60)
    longest_min = max(later - earlier for earlier, later in pairwise(minutes))
    # A DST change drops an occurrence of a wildcard expression, and delays that of any other by an hour.
    longest_min += longest_min if expression.wildcard else 60
    return longest_min * 60_000 <= expect_ms


def _describe_long_wait(
    timing: Timing, expect_ms: int, now_ms: int, budget: int
) -> Generator[None, object, str | None]:
    """Describe the first wait that is longer than `expect`. One that takes more than `budget` searches is not found."""
    runs = UpcomingRuns(timing)
    first_ms = yield from runs.next_after(now_ms)
    if first_ms is None:
        return None
    max_searches = 0 if _has_only_short_gaps(timing, expect_ms) else runs.searches.count + budget
    from_ms = first_ms
    while runs.searches.count < max_searches and from_ms <= now_ms + HORIZON_MS:
        next_ms = yield from runs.next_after(from_ms)
        if next_ms is None:
            break
        start_ms, end_ms = _due_ms(timing, from_ms), _due_ms(timing, next_ms)
        if end_ms - start_ms > expect_ms:
            start, end = format_timestamp(start_ms), format_timestamp(end_ms)
            return f"nothing is due from {start} until {end}, which is longer than expect"
        # Only an occurrence has a moved time, so the search passes over none of a schedule with `shift`.
        from_ms = next_ms if timing.shift else max(next_ms, from_ms + expect_ms // 4)
    first_ms = _due_ms(timing, first_ms)
    if first_ms - now_ms > expect_ms:  # it counts from the schedule's creation, whatever its `start`
        return f"expect expires before the next occurrence, at {format_timestamp(first_ms)}"
    return None


def _due_ms(timing: Timing, at_ms: int) -> int:
    return moved_ms(timing, at_ms) or at_ms
