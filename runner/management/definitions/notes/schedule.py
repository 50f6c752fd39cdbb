"""Gathers the notes on a set of schedules and notification rules."""

from collections import defaultdict
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from fencepost.models.wording import abbreviate
from fencepost.runner.calendar import BadExpression, Timing, timing_of
from fencepost.runner.calendar.cron.fire_times import LAST_S
from fencepost.runner.calendar.exclusions import WeeklyWindow, parse_exclusion
from fencepost.runner.management.definitions.notes import cron, excluded_dates, expect, intervals, shell_syntax
from fencepost.runner.schedule_spec import At, FullName, Manual, ScheduleSpec
from fencepost.worker.protocol import KILLED_EXIT_CODES

_UNUSED_CALENDAR: Final = 'no schedule excludes it, so jobs run on its dates; add "calendar:NAME" to their exclude'


def notes_on_schedule(spec: ScheduleSpec, timing: Timing, now_ms: int) -> Generator[None, object, list[str]]:
    """Return the notes that one definition suffices for, without its name, yielding between short steps."""
    notes = [
        *describe_killed_exit_codes(spec),
        *describe_partial_catch_up(spec),
        *describe_shift_without_weekend(spec),
        *shell_syntax.describe_unread_syntax(spec),
    ]
    from_ms = min(max(now_ms, timing.start_ms or 0), LAST_S * 1000)
    notes += yield from intervals.find_start_without_origin(timing)
    notes += yield from intervals.find_changing_date(timing, from_ms)
    notes += yield from cron.find_mistakes(timing, from_ms)
    return notes + (yield from excluded_dates.find_excluded_dates(spec, timing, from_ms))


def collect_notes(
    specs: Sequence[ScheduleSpec], anchors_ms: Mapping[FullName, int], now_ms: int, calendars: Iterable[str] = ()
) -> Generator[None, object, list[str]]:
    """Return the notes on these definitions, yielding between short steps. Schedules with the same note share a line.

    Args:
        anchors_ms: the time from which each `every` counts; by default, now.
        calendars: the names of those that are defined beside them.
    """
    affected = defaultdict[str, list[str]](list)
    timings: dict[FullName, Timing] = {}
    unused = set(calendars)
    for spec in specs:
        unused.difference_update(each.name for each in spec.calendars)
        with suppress(BadExpression):  # the apply refuses it, and gives the reason
            timing = timing_of(spec, anchors_ms.get(spec.full_name, now_ms // 1000 * 1000))
            for note in (yield from notes_on_schedule(spec, timing, now_ms)):
                affected[note].append(spec.qualified_name)
            timings[spec.full_name] = timing
        yield
    for spec, note in (yield from expect.find_short_expects(specs, timings, now_ms)):
        affected[note].append(spec.qualified_name)
    affected[_UNUSED_CALENDAR] += (f"calendar {name}" for name in sorted(unused))
    return [f"{abbreviate(names)}: {note}" for note, names in affected.items() if names]


def describe_killed_exit_codes(spec: ScheduleSpec) -> Iterator[str]:
    codes = [str(each) for each in KILLED_EXIT_CODES if each in (spec.retry.on_exit_codes or ())]
    if codes and (spec.idempotent is False or spec.is_undeclared):
        yield (
            f"it is not idempotent, but is retried after exit code {' or '.join(codes)}; a killed shell or pod"
            " exits with that, possibly after an effect, so list only a code that the job itself chooses, such as 75"
        )


def describe_partial_catch_up(spec: ScheduleSpec) -> Iterator[str]:
    if spec.is_rule or spec.catch_up.policy != "all" or spec.overlap == "queue_all":
        return
    runs_once = isinstance(spec.trigger, At) and len(spec.trigger.instants_ms) == 1
    if not (runs_once or isinstance(spec.trigger, Manual)):
        yield (
            'catch-up policy "all" covers an outage of the voters, but while only workers are down, the overlap policy'
            ' can drop occurrences; set overlap = "queue_all" to keep them'
        )


def describe_shift_without_weekend(spec: ScheduleSpec) -> Iterator[str]:
    if spec.shift and not any(isinstance(parse_exclusion(text), WeeklyWindow) for text in spec.exclude):
        yield 'it has shift but excludes no day of the week, so it can run on a weekend; add "sat,sun" to exclude'
