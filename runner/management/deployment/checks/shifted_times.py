"""Finds the occurrences that an apply shifts into the past, leaves without a business day, or does not shift.

It asks `replan`, as the owner will when it proposes the apply.
"""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice, takewhile
from typing import Final

from fencepost.models.shift import NO_BUSINESS_DAY, SHIFT_REMOVED
from fencepost.runner.calendar import BadExpression, Occurrence, Timing, occurrences
from fencepost.runner.calendar.shifting import is_excluded, last_day_at_risk, local_day, moved_ms
from fencepost.runner.checkpoint.ops.schedule_ops import Replanned
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.management.forms import due_times
from fencepost.runner.planning.calendars import whole_timing
from fencepost.runner.planning.edited_rows import edited_row
from fencepost.runner.planning.late_starts import may_start
from fencepost.runner.planning.shift.moves import Placed, place
from fencepost.runner.planning.shift.pauses import is_paused, unexcused
from fencepost.runner.planning.shift.replanning import replan
from fencepost.runner.schedule_spec import LATENESS_MS, MAX_MOVE_MS, Moves, ScheduleSpec, max_lateness_ms

_MAX_NAMED: Final = 3
"""Occurrences with a warning of their own, for each schedule and code."""
_MAX_COMING: Final = 62
"""How many coming occurrences are checked for a business day: a year of weekly ones, or two months of daily ones."""


def check_shifted_times(context: Context, spec: ScheduleSpec) -> Iterator[Finding]:
    row = context.continued_row(spec)
    if not (spec.shift or (row is not None and row.is_shifted)) or spec.shadow:
        return
    # The owner replans a rename too. After a restore, that can release occurrences that were waiting for earlier ones.
    if context.is_unchanged(spec) and context.plan.rows[spec.full_name].spec.name == spec.name:
        return
    commit = context.commit
    before = Moves() if row is None else row.move_state
    found: list[tuple[Code, int, int]] = []
    with suppress(BadExpression):  # the apply refuses it, and gives the reason
        replanned = replan(row, spec, commit.head, commit.now_ms, context.cutover_of(spec))
        moves = replanned.moves
        timing = whole_timing(_edited_row(context, row, spec, replanned))
        skipped = [skip.first_ms for skip in replanned.skipped if skip.reason != SHIFT_REMOVED]
        moved = {*moves.overdue, *_moved_in_pause(context, row, spec, replanned)}
        for at_ms in sorted(moved.difference(before.overdue, skipped)):
            placed = place(timing, moves, Occurrence(at_ms))
            found.append((_code_of_overdue(context, spec, replanned, placed), at_ms, placed.due_ms))
        found += ((Code.SHIFTED_AND_SKIPPED, at_ms, moved_ms(timing, at_ms) or at_ms) for at_ms in skipped)
        found += _find_unmoved(context, spec, timing, moves)
        if spec.shift:
            after_ms = max(commit.now_ms, replanned.watermark_ms, moves.calendar_from_ms)
            found += ((Code.SHIFTED_TOO_FAR, at_ms, at_ms) for at_ms in _without_business_day(timing, moves, after_ms))
    for code in dict.fromkeys(code for code, _, _ in found):
        times_ms = [(at_ms, due_ms) for each, at_ms, due_ms in dict.fromkeys(found) if each is code]
        for count, (at_ms, due_ms) in enumerate(times_ms[:_MAX_NAMED], 1):
            others = len(times_ms) - count if count == _MAX_NAMED else 0
            at = format_timestamp(at_ms) + (f" (and {others} more)" if others else "")
            yield Finding(code, spec.qualified_name, {"at": at, "due": format_timestamp(due_ms)})


def _find_unmoved(
    context: Context, spec: ScheduleSpec, timing: Timing, moves: Moves
) -> Iterator[tuple[Code, int, int]]:
    """Yield the occurrences that a new `shift` does not move, and the unmoved ones that an edit places in lost history."""
    row, now_ms = context.continued_row(spec), context.commit.now_ms
    before = Moves() if row is None else row.move_state
    is_shift_new = moves.unmoved_until_ms > before.unmoved_until_ms
    lost_until_ms = 0 if spec.is_delivery else moves.lost_until_ms
    if not (is_shift_new or lost_until_ms > before.lost_until_ms):
        return
    for code, at_ms, due_ms in _not_shifted(timing, row, moves, now_ms):
        if at_ms in moves.carried or (row is not None and _has_run_or_is_stranded(context, row, at_ms)):
            continue
        if now_ms < at_ms <= lost_until_ms:
            yield Code.SHIFTED_INTO_LOST_HISTORY, at_ms, due_ms
        elif is_shift_new:
            yield code, at_ms, due_ms


def _moved_in_pause(context: Context, row: Schedule | None, spec: ScheduleSpec, replanned: Replanned) -> set[int]:
    """Return the occurrences that an edit moves into a pause or out of it, if that ends at its `until`, or else now."""
    if row is None or not is_paused(row):
        return set()
    edited = _edited_row(context, row, spec, replanned)
    end_ms = context.commit.now_ms if row.resume_ms is None else row.resume_ms - 1
    before_ms, after_ms = ({each.at_ms for each in unexcused(version, end_ms)} for version in (row, edited))
    # Someone may have counted on the pause to stop these.
    postponed_ms = {
        at_ms for at_ms in before_ms if has_same_times(spec, row) and due_times.due_ms(edited, at_ms) > end_ms
    }
    return (after_ms - before_ms) | postponed_ms


def _edited_row(context: Context, row: Schedule | None, spec: ScheduleSpec, replanned: Replanned) -> Schedule:
    return edited_row(row, spec, context.commit.head, context.cutover_of(spec), replanned)


def _code_of_overdue(context: Context, spec: ScheduleSpec, replanned: Replanned, placed: Placed) -> Code:
    """Return what becomes of an occurrence that was still to come, and is due at once or in a pause."""
    restored_ms = context.commit.head.restored_ms or 0
    if not spec.is_delivery and (placed.at_ms <= replanned.moves.lost_until_ms or placed.due_ms <= restored_ms):
        return Code.SHIFTED_INTO_LOST_HISTORY
    if placed.skipped is not None:
        return Code.SHIFT_STRANDED if placed.skipped == SHIFT_REMOVED else Code.SHIFTED_TOO_FAR
    row = context.continued_row(spec)
    if row is not None and not row.enabled:
        return Code.SHIFTED_DURING_PAUSE
    catches_up = spec.is_delivery or spec.catch_up.policy != "none"
    allowed_ms = max_lateness_ms(spec) if catches_up else LATENESS_MS
    is_in_time = context.commit.now_ms - placed.due_ms <= allowed_ms
    if catches_up and row is not None:
        edited = _edited_row(context, row, spec, replanned)
        is_in_time = may_start(edited, placed.at_ms, placed.due_ms, context.commit.now_ms)
    return Code.SHIFTED_TO_CATCH_UP if is_in_time else Code.SHIFTED_AND_MISSED


def _has_run_or_is_stranded(context: Context, row: Schedule, at_ms: int) -> bool:
    """Return whether an earlier `shift` has dealt with an occurrence, so that doing it by hand could repeat it."""
    record = queries.run_or_skip_at(context.db, row.schedule_id, at_ms)
    return record is not None and (isinstance(record, Run) or record.reason == SHIFT_REMOVED)


def _without_business_day(timing: Timing, moves: Moves, after_ms: int) -> list[int]:
    """Return the coming occurrences that will be skipped because every day in their reach is excluded."""
    if timing.shift is None or last_day_at_risk(timing.shift) < local_day(timing, after_ms) - 1:
        return []  # the margin is for a clock change that takes the date back
    placed = (place(timing, moves, each) for each in islice(occurrences(timing, after_ms), _MAX_COMING))
    return [each.at_ms for each in placed if each.skipped == NO_BUSINESS_DAY and each.at_ms not in moves.overdue]


def _not_shifted(timing: Timing, row: Schedule | None, moves: Moves, now_ms: int) -> Iterator[tuple[Code, int, int]]:
    """Yield the occurrences that a new `shift` leaves alone, although one of their two times is still to come."""
    has_run_past = row is not None and row.deleted_ms is None
    can_postpone = timing.shift is not None and timing.shift.to == "next"
    after_ms = now_ms - MAX_MOVE_MS if can_postpone else now_ms
    for each in takewhile(lambda each: each.at_ms <= moves.unmoved_until_ms, occurrences(timing, after_ms)):
        due_ms = moved_ms(timing, each.at_ms) or each.at_ms
        if due_ms == each.at_ms or max(due_ms, each.at_ms) <= now_ms:
            continue
        if each.at_ms > now_ms:
            code = Code.UNSHIFTED_AND_EXCLUDED if is_excluded(timing, each.at_ms) else Code.UNSHIFTED
            yield code, each.at_ms, due_ms
        elif not has_run_past or is_excluded(timing, each.at_ms):
            yield Code.UNSHIFTED_PAST, each.at_ms, due_ms
