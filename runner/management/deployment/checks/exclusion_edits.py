"""Finds the coming occurrences that an edit of exclusions adds or removes.

Such an edit is no retiming. But a date that comes back may have been paid on another day, and one that goes is lost.
"""

from collections.abc import Iterator
from contextlib import suppress
from datetime import date
from typing import Final

from msgspec.structs import replace

from fencepost.runner.calendar import BadExpression, Timing, next_run, timing_of
from fencepost.runner.calendar.cron.fire_times import offset_s
from fencepost.runner.calendar.cron.wall import DAY_S, EPOCH_ORDINAL
from fencepost.runner.calendar.exclusions import NO_EXCLUSIONS, Exclusions, differences
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.planning.calendars import whole_timing
from fencepost.runner.schedule_spec import ScheduleSpec

_HORIZON_S: Final = 366 * DAY_S
_MAX_NAMED: Final = 3
_MAX_SEARCHES: Final = 30
"""For each of the two notes. A search passes every changed interval that has no occurrence, so few are needed."""


def check_exclusion_edit(context: Context, spec: ScheduleSpec) -> Iterator[Finding]:
    row = context.plan.replaced.get(spec.full_name) or context.plan.live_row(spec)
    if row is None or (row.spec.exclude, row.spec.calendars) == (spec.exclude, spec.calendars):
        return
    if spec.shift or row.spec.shift:
        return  # an excluded date moves, and does not come or go
    with suppress(BadExpression):  # the apply refuses it, and gives the reason
        new = whole_timing(context.row_after(spec))
        old = timing_of(row.spec, row.anchor_ms)
        for code, excluding, allowing in (
            (Code.NO_LONGER_EXCLUDED, old.exclusions, new.exclusions),
            (Code.NEWLY_EXCLUDED, new.exclusions, old.exclusions),
        ):
            if dates := _find_dates(new, excluding, allowing, context.commit.now_ms):
                named = ", ".join(map(str, dates[:_MAX_NAMED]))
                yield Finding(
                    code, spec.qualified_name, {"dates": named + (" and later" if dates[_MAX_NAMED:] else "")}
                )


def _find_dates(timing: Timing, excluding: Exclusions, allowing: Exclusions, now_ms: int) -> list[date]:
    """Return the first few local dates with a coming occurrence that only `excluding` covers."""
    every_time = replace(timing, exclusions=NO_EXCLUSIONS)

    def wall_s_of(at_ms: int) -> int:
        return at_ms // 1000 + offset_s(timing.zone, at_ms // 1000)

    def first_from(wall_s: int) -> int | None:
        # Of the offsets around a clock change, the greatest gives the earliest instant.
        offset = max(offset_s(timing.zone, wall_s + days * DAY_S) for days in (-1, 1))
        after_ms = max((wall_s - offset) * 1000 - 1, now_ms)
        found = next_run(every_time, after_ms)
        if found is not None and wall_s_of(found.at_ms) < wall_s:
            found = next_run(
                every_time, max(found.at_ms, (wall_s - offset_s(timing.zone, found.at_ms // 1000)) * 1000 - 1)
            )
        return None if found is None else wall_s_of(found.at_ms)

    dates: list[date] = []
    from_s = wall_s_of(now_ms)
    until_s = from_s + _HORIZON_S
    for _ in range(_MAX_SEARCHES):
        changed = next(differences(excluding, allowing, from_s, until_s), None)
        found_s = None if changed is None else first_from(changed[0])
        if found_s is None or len(dates) > _MAX_NAMED:
            break
        from_s = found_s
        if found_s < until_s and excluding.covering(found_s) and not allowing.covering(found_s):
            dates.append(date.fromordinal(EPOCH_ORDINAL + found_s // DAY_S))
            from_s = (found_s // DAY_S + 1) * DAY_S
    return dates
