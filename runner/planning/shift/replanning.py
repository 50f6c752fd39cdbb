"""Decides what an edit, a resumption or a removal means for the occurrences of a schedule with `shift`.

The owner calls these at the time of the change, after planning what is due. See DESIGN.md.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.models.shift import PARTLY_PAUSED, SHIFT_REMOVED
from fencepost.runner.calendar import BadExpression, Occurrence, Timing, occurrences
from fencepost.runner.calendar.shifting import is_at_most_daily, is_excluded, moved_by
from fencepost.runner.checkpoint.apply.schedules.first_watermark import keeps_planning
from fencepost.runner.checkpoint.ops.schedule_ops import Cutover, Replanned
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.planning.calendars import stored_timing
from fencepost.runner.planning.edited_rows import edited_row
from fencepost.runner.planning.shift import moves as placing
from fencepost.runner.planning.shift.pauses import is_paused, unexcused
from fencepost.runner.schedule_spec import (
    MAX_MOVE_MS,
    AnyOf,
    Missed,
    MissedReason,
    Moves,
    PauseStart,
    ScheduleSpec,
    at_times,
)

_TIME_KEYS: Final = ("trigger", "timezone", "dst_gap", "dst_fold")


def replan(
    row: Schedule | None, spec: ScheduleSpec, head: Head, now_ms: int, cutover: Cutover | None = None
) -> Replanned:
    """Return where planning continues once `spec` has replaced or revived `row`, or created a schedule.

    In the result's `moves`, `overdue` has the occurrences that were still to come, and whose new time has passed.

    Raises:
        BadExpression: `spec` is invalid.
    """
    edited = edited_row(row, spec, replace(head, now_ms=now_ms), cutover)
    timing = stored_timing(edited)
    watermark_ms = max(0 if row is None else row.watermark_ms, 0 if cutover is None else cutover.planned_ms)
    passed_ms = moved_by(timing, max(watermark_ms, now_ms), now_ms)
    moves, coming_ms = (Moves(edited_ms=now_ms), []) if row is None else _survey(row, head, now_ms, passed_ms)
    lost_ms: list[int] = []
    if head.restored_ms is not None:  # the lost cluster may have had this very definition
        lost_ms = moved_by(timing, max(watermark_ms, head.restored_ms), head.restored_ms)
        lost_ms += [] if row is None else _no_longer_waiting(row, timing, moves, head.restored_ms)
        moves = replace(moves, lost_until_ms=max([moves.lost_until_ms, *lost_ms]))
    displaced_ms = _displaced(row, timing, moves, passed_ms)
    moves = _with_unmoved(row, spec, moves, passed_ms)
    moves = replace(moves, carried=tuple(sorted({*moves.carried, *displaced_ms})))
    passed_ms = [at_ms for at_ms in passed_ms if at_ms > moves.unmoved_until_ms]
    decided_ms = max(watermark_ms, now_ms, 0 if spec.is_delivery else moves.lost_until_ms)
    if passed_ms and _has_unmoved(timing, moves, decided_ms):
        passed_ms = []  # they wait for the last unmoved one, and passing over them would drop it too
    if row is not None and is_paused(row):
        moves = _in_pause(row, spec, timing, moves)
        passed_ms = passed_ms if _is_idle(row) else []  # the end of the pause decides them
    continues = row is not None and _keeps_planning(spec, row, cutover)
    if continues and cutover is not None:
        coming_ms += passed_ms  # the replacement of an edit can bring back a former time
    overdue_ms = {*_stranded(moves, timing), *set(coming_ms).intersection(passed_ms)}
    if row is not None and row.enabled:
        overdue_ms.update(at_ms for at_ms in moves.carried if _due_ms(timing, moves, at_ms) <= now_ms)
    moves = replace(moves, overdue=tuple(sorted(overdue_ms)), carried=tuple(sorted({*moves.carried, *overdue_ms})))
    # The apply records these itself, because no plan would during a pause.
    recorded = [Missed(at_ms, at_ms, 1, SHIFT_REMOVED) for at_ms in _stranded(moves, timing)]
    # These must not catch up. The end of a pause sees to that itself.
    recorded += (Missed(at_ms, at_ms, 1, "missed_window") for at_ms in displaced_ms if at_ms in overdue_ms)
    removed = () if spec.shadow else tuple(recorded)
    identity = (spec.schedule_id, 0) if row is None else (row.schedule_id, row.definition_revision)
    if continues:
        return Replanned(*identity, watermark_ms, moves, removed)
    return Replanned(*identity, *_pass_over(moves, max([edited.watermark_ms, *passed_ms])), removed)


def _keeps_planning(spec: ScheduleSpec, row: Schedule, cutover: Cutover | None) -> bool:
    """A cutover changes no time that has passed, unless `at` adds one."""
    if cutover is not None and not at_times(spec.trigger):
        row = replace(row, spec=replace(row.spec, **{key: getattr(spec, key) for key in _TIME_KEYS}))
    return keeps_planning(spec, row)


def replan_resumption(row: Schedule, head: Head, resumed_ms: int) -> Replanned:
    """Return where planning continues after a pause. What fell due by `resumed_ms` is excused or skipped."""
    moves, _ = _survey(row, head, resumed_ms)
    left_out = {each.at_ms: _reason_after_pause(row, head, moves, each) for each in unexcused(row, resumed_ms)}
    skipped = tuple(Missed(at_ms, at_ms, 1, reason) for at_ms, reason in left_out.items())
    waiting_ms = tuple(at_ms for at_ms in moves.carried if at_ms not in left_out)
    moves = replace(moves, carried=waiting_ms, pause_start=UNSET)
    from_ms = max(resumed_ms, _due_until_ms(row, resumed_ms))
    return Replanned(row.schedule_id, row.definition_revision, *_pass_over(moves, from_ms), skipped)


def replan_removal(row: Schedule, head: Head, now_ms: int) -> Replanned:
    """Return the progress that a deleted or pruned schedule keeps. Its waiting occurrences become outstanding.

    So do those that its pause has not excused by then.
    """
    moves, _ = _survey(row, head, now_ms)
    waiting_ms = sorted({*moves.carried, *(each.at_ms for each in unexcused(row, now_ms))})
    skipped = tuple(Missed(at_ms, at_ms, 1, SHIFT_REMOVED) for at_ms in waiting_ms if not row.spec.shadow)
    from_ms = max([now_ms, _due_until_ms(row, now_ms), *waiting_ms])
    kept = replace(moves, carried=(), pause_start=UNSET)
    return Replanned(row.schedule_id, row.definition_revision, *_pass_over(kept, from_ms), skipped)


def _reason_after_pause(row: Schedule, head: Head, moves: Moves, placed: placing.Placed) -> MissedReason:
    is_lost = placed.at_ms <= moves.lost_until_ms or placed.due_ms <= (head.restored_ms or 0)
    if is_lost and not row.spec.is_delivery:
        return "restored"  # the lost cluster may have ended the pause
    return placed.skipped or PARTLY_PAUSED


def _in_pause(row: Schedule, spec: ScheduleSpec, new: Timing, moves: Moves) -> Moves:
    """Keep what the end of a pause needs to know, and an edit during it would hide."""
    if not spec.shift:  # an occurrence that fell due early must not become a mere exclusion
        early_ms = (each.at_ms for each in unexcused(row, moves.edited_ms) if is_excluded(new, each.at_ms))
        moves = replace(moves, carried=tuple(sorted({*moves.carried, *early_ms})))
    return replace(moves, pause_start=_pause_start(row, spec))


def _pause_start(row: Schedule, spec: ScheduleSpec) -> PauseStart | UnsetType:
    parts = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else (spec.trigger,)
    if not all(map(is_at_most_daily, parts)):
        return UNSET  # no `shift` can place the new times
    if row.move_state.pause_start or not (row.spec.shift or spec.shift):
        return row.move_state.pause_start
    return PauseStart(row.spec.shift or None, row.spec.exclude, row.spec.calendars)


def _no_longer_waiting(row: Schedule, new: Timing, moves: Moves, restored_ms: int) -> list[int]:
    """Return the occurrences that were waiting at a restore, and that a new definition makes due before it."""
    waited_ms = list(moves.waited)
    if row.spec.shift and row.deleted_ms is None:  # the plan that precedes this edit may add these
        with suppress(BadExpression):  # as in `_survey`
            waited_ms += _nominal_times(row, max(row.watermark_ms, restored_ms - MAX_MOVE_MS), restored_ms)
    return [at_ms for at_ms in waited_ms if _due_ms(new, moves, at_ms) <= restored_ms]


def _has_unmoved(timing: Timing, moves: Moves, after_ms: int) -> bool:
    """Return whether an occurrence after `after_ms` runs at its nominal time, because it predates `shift`."""
    earlier = takewhile(lambda each: each.at_ms <= moves.unmoved_until_ms, occurrences(timing, after_ms))
    unmoved = (each for each in earlier if each.at_ms not in moves.carried)  # a carried one moves all the same
    return any(placing.place(timing, moves, each).skipped is None for each in unmoved)


def _with_unmoved(row: Schedule | None, spec: ScheduleSpec, moves: Moves, passed_ms: list[int]) -> Moves:
    """Set the time up to which occurrences do not move. `passed_ms` has those that would move into the past."""
    now_ms = moves.edited_ms
    if not spec.shift:  # planning will pass over to `until_ms`, which must not hide a coming time
        return replace(moves, unmoved_until_ms=min(moves.unmoved_until_ms, now_ms))
    if row is not None and row.spec.shift and (row.deleted_ms is None or row.was_pruned):
        return moves
    moves = replace(moves, unmoved_until_ms=max([now_ms, *passed_ms]))  # what is past may have been paid by hand
    return moves if row is None else _without_stranded(row, moves)


def _stranded(moves: Moves, timing: Timing) -> list[int]:
    """Return the carried occurrences that a definition without `shift` excludes."""
    return [at_ms for at_ms in moves.carried if timing.shift is None and is_excluded(timing, at_ms)]


def _displaced(row: Schedule | None, new: Timing, moves: Moves, passed_ms: list[int]) -> list[int]:
    """Return the occurrences that were going to run, and that a new `shift` comes too late to move off an excluded date."""
    excluded_ms = [at_ms for at_ms in passed_ms if at_ms > moves.lost_until_ms and is_excluded(new, at_ms)]
    if not excluded_ms or row is None or row.spec.shift or row.deleted_ms is not None or _is_idle(row):
        return []
    with suppress(BadExpression):  # as in `_survey`
        former = takewhile(lambda each: each.at_ms <= excluded_ms[-1], placing.placements(row, excluded_ms[0] - 1))
        return [each.at_ms for each in former if each.skipped is None and each.at_ms in excluded_ms]
    return []


def _without_stranded(row: Schedule, moves: Moves) -> Moves:
    """Forget the occurrences that the removal of `shift` has recorded as skipped, so that its return moves none.

    A second removal must not hand them to the ordinary planner, which expects no record after the watermark.
    `unmoved_until_ms` prevents that for past nominal times. The later ones stay carried.
    """
    with suppress(BadExpression):  # as in `_survey`
        stranded_ms = _stranded(moves, stored_timing(row))
        carried = tuple(at_ms for at_ms in moves.carried if at_ms not in stranded_ms or at_ms > moves.edited_ms)
        return replace(moves, carried=carried, overdue=tuple(at_ms for at_ms in moves.overdue if at_ms in carried))
    return moves


def _is_idle(row: Schedule) -> bool:
    """Return whether a schedule would not have paid its latest period anyway."""
    return row.reached_max_runs or row.spec.shadow


def _survey(row: Schedule, head: Head, now_ms: int, wanted_ms: Sequence[int] = ()) -> tuple[Moves, list[int]]:
    """Return a schedule's state as its current definition leaves it, and the nominal times that are still to come soon.

    The state carries the undecided occurrences whose nominal times have passed, unless a pause excuses them.
    The search for times goes only as far as the last of `wanted_ms` and of the carried ones.
    """
    moves = replace(row.move_state, edited_ms=now_ms, overdue=(), paused_until_ms=0)
    coming_ms = [at_ms for at_ms in moves.carried if at_ms > row.watermark_ms]
    if not row.is_shifted or row.deleted_ms is not None:
        return replace(moves, carried=tuple(at_ms for at_ms in coming_ms if at_ms > now_ms)), []
    lost_until_ms = 0
    with suppress(BadExpression):  # the stored zone is not installed any more, and this edit may be the repair
        until_ms = min(max([now_ms, *wanted_ms, *moves.carried]), now_ms + MAX_MOVE_MS)
        coming_ms = list(_nominal_times(row, placing.due_until_ms(row, now_ms), until_ms))
        if head.restored_ms is not None:
            after_ms = max(row.watermark_ms, head.restored_ms - MAX_MOVE_MS)
            lost_until_ms = max(_due_by(row, after_ms, head.restored_ms), default=0)
    undecided_ms = [*(each.at_ms for each in unexcused(row, now_ms)), *coming_ms]
    waiting_ms = tuple(at_ms for at_ms in undecided_ms if at_ms <= now_ms or at_ms in moves.carried)
    return replace(moves, carried=waiting_ms, lost_until_ms=max(moves.lost_until_ms, lost_until_ms)), coming_ms


def _due_until_ms(row: Schedule, now_ms: int) -> int:
    with suppress(BadExpression):  # as in `_survey`
        return placing.due_until_ms(row, now_ms)
    return now_ms


def _nominal_times(row: Schedule, after_ms: int, until_ms: int) -> Iterator[int]:
    last_ms = until_ms if row.spec.shift else row.move_state.until_ms
    if row.reached_max_runs or last_ms <= after_ms:
        return
    for each in takewhile(lambda each: each.at_ms <= last_ms, placing.placements(row, after_ms)):
        if each.skipped not in {"excluded", "dst_gap"}:
            yield each.at_ms


def _due_by(row: Schedule, after_ms: int, due_ms: int) -> Iterator[int]:
    """Yield the nominal times after `after_ms` that `shift` makes due by `due_ms`."""
    placed = placing.placements(row, after_ms) if row.spec.shift else ()
    return (each.at_ms for each in takewhile(lambda each: each.due_ms <= due_ms, placed))


def _due_ms(timing: Timing, moves: Moves, at_ms: int) -> int:
    return placing.place(timing, moves, Occurrence(at_ms)).due_ms


def _pass_over(moves: Moves, from_ms: int) -> tuple[int, Moves]:
    """Return the watermark and the state with which only the carried occurrences remain up to `from_ms`."""
    from_ms = max(from_ms, moves.calendar_from_ms)
    watermark_ms = min([from_ms, *(at_ms - 1 for at_ms in moves.carried)])
    return watermark_ms, replace(moves, calendar_from_ms=from_ms)
