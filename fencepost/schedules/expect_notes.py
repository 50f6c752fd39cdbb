"""The note of `validate` and `apply` on an `expect` that makes a healthy schedule overdue."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from fencepost.models.definitions import ApplyBody, ScheduleBody
from fencepost.runner.calendar import BadExpression, next_run, timing_of
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import BadCalendar, Calendars
from fencepost.runner.schedule_spec import ScheduleSpec

HORIZON_MS: Final = 366 * 86_400_000
MAX_PROBES: Final = 1_000
"""Per schedule. Those of a frequent one are a quarter of its `expect` apart."""
MAX_PROBES_IN_ALL: Final = 100_000


def expect_notes(body: ApplyBody, now_ms: int) -> Iterator[str]:
    """Yield a note for each schedule whose `expect` is shorter than a coming gap between its occurrences."""
    by_name = {(each.namespace, each.name): each for each in body.schedules}
    expecting = [each for each in body.schedules if each.expect_s]
    for schedule in expecting:
        if (root := _root_of(schedule, by_name)) is None or schedule.expect_s is None:
            continue
        probes = min(MAX_PROBES, MAX_PROBES_IN_ALL // len(expecting))
        with suppress(InvalidDefinition, BadCalendar, BadExpression):  # the cluster refuses it, and gives the reason
            spec = spec_of(root, Calendars.of(body.calendars), "")
            if gap := _first_gap_ms(spec, schedule.expect_s * 1_000, now_ms, probes):
                yield (
                    f"{schedule.namespace}/{schedule.name}: nothing is due from {format_timestamp(gap[0])} until"
                    f" {format_timestamp(gap[1])}, which is longer than expect, so it will be overdue although no run"
                    " failed; raise expect, or use required and required_within"
                )


def _root_of(schedule: ScheduleBody, by_name: dict[tuple[str, str], ScheduleBody]) -> ScheduleBody | None:
    """Return the schedule whose calendar applies, or None if there is none in these files."""
    link: ScheduleBody | None = schedule
    for _ in by_name:  # a cycle is refused elsewhere
        if link is None or link.manual:
            return None
        if not link.after:
            return link
        link = by_name.get((link.namespace, link.after))
    return None


def _first_gap_ms(spec: ScheduleSpec, expect_ms: int, now_ms: int, probes: int) -> tuple[int, int] | None:
    timing = timing_of(spec, now_ms // 1000 * 1000)
    found = next_run(timing, now_ms)
    if found is None:
        return None
    from_ms = found.at_ms
    for _ in range(probes):
        if from_ms > now_ms + HORIZON_MS or (found := next_run(timing, from_ms)) is None:
            return None
        if found.at_ms - from_ms > expect_ms:
            return from_ms, found.at_ms
        from_ms = max(found.at_ms, from_ms + expect_ms // 4)
    return None
