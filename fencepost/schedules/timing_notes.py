"""The notes of `validate` and `apply` on an `expect` or a catch-up policy that will not do what it seems to."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from fencepost.models.definitions import ApplyBody, ScheduleBody
from fencepost.runner.calendar import BadExpression, Timing, next_run, timing_of
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import BadCalendar, Calendars

HORIZON_MS: Final = 366 * 86_400_000
MAX_PROBES: Final = 1_000
"""Per schedule. Those of a frequent one are a quarter of its `expect` apart."""
MAX_PROBES_IN_ALL: Final = 100_000


def timing_notes(body: ApplyBody, now_ms: int) -> Iterator[str]:
    yield from _expect_notes(body, now_ms)
    for schedule in filter(_catches_up_only_voter_outages, body.schedules):
        yield (
            f'{schedule.namespace}/{schedule.name}: catch-up policy "all" covers an outage of the voters, but while only'
            ' workers are down, the overlap policy can drop occurrences; set overlap = "queue_all" to keep them'
        )


def _catches_up_only_voter_outages(schedule: ScheduleBody) -> bool:
    if schedule.catch_up is None or schedule.catch_up.policy != "all" or schedule.overlap == "queue_all":
        return False
    runs_once = isinstance(schedule.at, str) or len(schedule.at or ()) == 1
    return not (schedule.manual or runs_once)


def _expect_notes(body: ApplyBody, now_ms: int) -> Iterator[str]:
    """Yield a note for each schedule whose `expect` is shorter than a coming wait for one of its occurrences."""
    by_name = {(each.namespace, each.name): each for each in body.schedules}
    expecting = [each for each in body.schedules if each.expect_s]
    for schedule in expecting:
        if (root := _root_of(schedule, by_name)) is None or schedule.expect_s is None:
            continue
        probes = min(MAX_PROBES, MAX_PROBES_IN_ALL // len(expecting))
        with suppress(InvalidDefinition, BadCalendar, BadExpression):  # the cluster refuses it, and gives the reason
            spec = spec_of(root, Calendars.of(body.calendars), "")
            timing = timing_of(spec, now_ms // 1000 * 1000)
            if problem := _describe_short_expect(timing, schedule.expect_s * 1_000, now_ms, probes):
                yield (
                    f"{schedule.namespace}/{schedule.name}: {problem}, so it will be overdue although no run failed;"
                    " raise expect, or use required and required_within"
                )


def _describe_short_expect(timing: Timing, expect_ms: int, now_ms: int, probes: int) -> str | None:
    first = next_run(timing, now_ms)
    if first is None:
        return None
    if gap := _first_gap_ms(timing, expect_ms, (first.at_ms, now_ms + HORIZON_MS), probes):
        start, end = map(format_timestamp, gap)
        return f"nothing is due from {start} until {end}, which is longer than expect"
    if first.at_ms - now_ms > expect_ms:  # it counts from the schedule's creation, whatever its `start`
        return f"expect expires before the next occurrence, at {format_timestamp(first.at_ms)}"
    return None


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


def _first_gap_ms(timing: Timing, expect_ms: int, span_ms: tuple[int, int], probes: int) -> tuple[int, int] | None:
    from_ms, until_ms = span_ms
    for _ in range(probes):
        if from_ms > until_ms or (found := next_run(timing, from_ms)) is None:
            return None
        if found.at_ms - from_ms > expect_ms:
            return from_ms, found.at_ms
        from_ms = max(found.at_ms, from_ms + expect_ms // 4)
    return None
