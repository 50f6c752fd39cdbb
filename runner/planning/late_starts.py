"""Finds the next occurrence, which limits a late start under the default catch-up window. See runner/DESIGN.md.

The functions that read a calendar raise `BadExpression` as `occurrences` does.
"""

import sqlite3
from bisect import bisect_right
from itertools import islice

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.runner.calendar import Timing, next_run
from fencepost.runner.calendar.timing import MAX_SKIPS
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.planning.calendars import stored_timing
from fencepost.runner.planning.shift import moves
from fencepost.runner.schedule_spec import After, CatchUp, FullName, Manual, max_lateness_ms


def for_planning(db: sqlite3.Connection, row: Schedule) -> Schedule:
    """Return the row by which to judge a late start. That is harmless only if all the work it leads to is idempotent."""
    if row.spec.starts_until_next and _leads_to_payment(db, row.spec.full_name):
        return replace(row, spec=replace(row.spec, idempotent=False))
    return row


def _leads_to_payment(db: sqlite3.Connection, name: FullName) -> bool:
    ids = list(queries.dependants_of(db, *name).values())
    specs = (each.spec for each in queries.schedules_by_id(db, ids)) if ids else ()
    return any(is_not_idempotent(spec) or _leads_to_payment(db, spec.full_name) for spec in specs)


def following_due_ms(row: Schedule, at_ms: int, due_ms: int) -> int | None:
    """Return when the schedule is next due after an occurrence; None if never.

    `end` is ignored, so that the last occurrence has the same limit as the others.

    Args:
        due_ms: when the occurrence fell due. It differs from `at_ms` only under `shift`.
    """
    if isinstance(row.spec.trigger, After | Manual):
        return None
    endless = replace(row, spec=replace(row.spec, end_ms=None))
    if not row.spec.shift:
        found = next_run(stored_timing(endless), at_ms)
        return None if found is None else found.at_ms
    later = islice(moves.placements(endless, at_ms), MAX_SKIPS)
    return next((each.due_ms for each in later if each.skipped is None and each.due_ms > due_ms), None)


def late_deadline_ms(row: Schedule, at_ms: int, due_ms: int) -> int | UnsetType:
    """Return the first time that is too late to start an occurrence, if that is beyond `max_lateness_ms`."""
    if not row.spec.starts_until_next:
        return UNSET
    next_ms = following_due_ms(row, at_ms, due_ms)
    return next_ms if next_ms is not None and next_ms > due_ms + max_lateness_ms(row.spec) + 1 else UNSET


def may_start(row: Schedule, at_ms: int, due_ms: int, now_ms: int) -> bool:
    """Return whether an occurrence that has no run yet is within its catch-up window or webhook deadline."""
    return now_ms - due_ms <= max_lateness_ms(row.spec) or now_ms < (late_deadline_ms(row, at_ms, due_ms) or 0)


def catch_up_at(row: Schedule, timing: Timing, now_ms: int) -> CatchUp:
    """Return the catch-up policy of a schedule without `shift`, with a window that has every time which `may_start`."""
    catch_up = row.spec.catch_up
    if not row.spec.starts_until_next:
        return catch_up
    endless = replace(timing, end_ms=None)

    def next_ms(after_ms: int) -> int:
        found = next_run(endless, after_ms)
        return MAX_TIMESTAMP_MS if found is None else found.at_ms

    expired_ms = now_ms - max_lateness_ms(row.spec) - 1
    if not now_ms < next_ms(expired_ms) < MAX_TIMESTAMP_MS:
        return catch_up
    # A calendar can only be read forwards. Its latest occurrence is the first time whose successor is still to come.
    latest_ms = row.watermark_ms + bisect_right(range(row.watermark_ms, expired_ms), now_ms, key=next_ms)
    return replace(catch_up, window_s=max(catch_up.window_s, -((latest_ms - now_ms) // 1_000)))
