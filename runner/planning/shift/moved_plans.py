"""Plans the due occurrences of a schedule with `shift`. Each skip is a range of one occurrence. See DESIGN.md."""

from collections.abc import Mapping
from itertools import islice
from typing import Final

from msgspec import UNSET

from fencepost.runner.calendar import ForcedSkip, Timing, jittered_starts_ms
from fencepost.runner.calendar.shifting import local_day
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, Moved
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.planning.calendars import stored_timing
from fencepost.runner.planning.late_starts import late_deadline_ms, may_start
from fencepost.runner.planning.shift import moves
from fencepost.runner.planning.shift.moves import Placed
from fencepost.runner.schedule_spec import LATENESS_MS, Missed, MissedReason, max_lateness_ms

MAX_PLANNED: Final = 100
"""Occurrences per plan. It exceeds the number that can move to one day."""


def next_due_ms(row: Schedule) -> int | None:
    """Return when the schedule next needs a plan, or None.

    Raises:
        BadExpression: as `occurrences` does.
    """
    first = next(moves.undecided(row), None)
    if _passed_over_until_ms(row, first) > row.watermark_ms:
        return row.move_state.edited_ms
    times_ms = [] if first is None else [first.due_ms]
    omission = row.omission
    if omission is not None and (first is None or omission.at_ms < first.at_ms):
        times_ms.append(omission.at_ms)  # the plan that reaches it records its period
    return min(times_ms, default=None)


def plan_moved(
    row: Schedule, now_ms: int, cutoffs_ms: Mapping[ForcedSkip, int], behind_ms: int | None
) -> tuple[Materialise | None, bool]:
    """Return the plan of the occurrences that are due, if there is anything to record, and whether it has them all.

    Args:
        cutoffs_ms: occurrences that fell due by these times are skipped for these reasons.
        behind_ms: as for `calendar.plan`.

    Raises:
        BadExpression: as `occurrences` does.
    """
    due_ms = next_due_ms(row)
    if due_ms is None or due_ms > now_ms:
        return None, True
    timing = stored_timing(row)
    planned, following = _due_occurrences(row, timing, now_ms)
    reasons = {each.at_ms: _skip_reason(row, each, now_ms, cutoffs_ms) for each in planned}
    late_ms = min(now_ms, behind_ms or now_ms) - LATENESS_MS
    runnable = [each for each in planned if reasons[each.at_ms] is None]
    if not row.spec.is_delivery:
        kept = _within_policy(row, timing, runnable, late_ms)
        reasons |= {each.at_ms: "missed_window" for each in runnable if each not in kept}
        runnable = kept
    shared = moves.shared_days(row, runnable) if runnable else set()
    queued_ms = {
        *row.move_state.overdue,
        *(each.at_ms for each in runnable if local_day(timing, each.due_ms) in shared),
    }
    due = tuple(each.at_ms for each in runnable)
    op = Materialise(
        row.schedule_id,
        row.definition_revision,
        row.watermark_ms,
        _new_watermark_ms(row, planned, following, now_ms),
        missed=tuple(Missed(at_ms, at_ms, 1, reason) for at_ms, reason in reasons.items() if reason is not None),
        due=due,
        caught_up=0 if row.spec.is_delivery else sum(each.due_ms < late_ms for each in runnable),
        starts_ms=jittered_starts_ms(row.spec, row.schedule_id, timing, max_lateness_ms(row.spec), due),
        moved=tuple(Moved(each.due_ms, each.at_ms in queued_ms) for each in runnable),
        last_deadline_ms=late_deadline_ms(row, runnable[-1].at_ms, runnable[-1].due_ms) if runnable else UNSET,
    )
    # Once `shift` is removed, the ordinary planner continues from here.
    is_complete = bool(row.spec.shift) and (following is None or following.due_ms > now_ms)
    return op, is_complete


def _due_occurrences(row: Schedule, timing: Timing, now_ms: int) -> tuple[list[Placed], Placed | None]:
    """Return the occurrences to plan, and the first that remains. A limit does not separate those of one day."""
    planned: list[Placed] = []
    for each in islice(moves.undecided(row), 2 * MAX_PLANNED + 1):
        is_full = len(planned) >= MAX_PLANNED and (
            len(planned) == 2 * MAX_PLANNED or local_day(timing, each.due_ms) != local_day(timing, planned[-1].due_ms)
        )
        if is_full or each.due_ms > now_ms:
            return planned, each
        planned.append(each)
    return planned, None


def _skip_reason(
    row: Schedule, placed: Placed, now_ms: int, cutoffs_ms: Mapping[ForcedSkip, int]
) -> MissedReason | None:
    """Return why a due occurrence does not run, whatever the catch-up policy; or None."""
    restored_ms = cutoffs_ms.get("restored", -1)
    if placed.due_ms <= restored_ms and not row.spec.is_delivery:
        return "restored"
    if placed.skipped is not None:
        return placed.skipped
    # Retention may have deleted the record of one that was decided under a wrong clock, or ahead of a rewind.
    if row.early_until_ms(placed.at_ms) is not None or placed.due_ms <= row.move_state.rewound_ms < placed.at_ms:
        return "pruned"
    if placed.due_ms <= cutoffs_ms.get("frozen", -1):
        return "frozen"
    if row.spec.shadow:
        return "shadow"
    # A restore skips no webhook, and restarts its deadline.
    return None if may_start(row, placed.at_ms, max(placed.due_ms, restored_ms), now_ms) else "missed_window"


def _within_policy(row: Schedule, timing: Timing, runnable: list[Placed], late_ms: int) -> list[Placed]:
    """Apply the catch-up policy to those due before `late_ms`. The occurrences of one day count as one."""
    catch_up = row.spec.catch_up
    punctual_days = {local_day(timing, each.due_ms) for each in runnable if each.due_ms >= late_ms}
    late_days = sorted({local_day(timing, each.due_ms) for each in runnable} - punctual_days, reverse=True)
    limit = {"none": 0, "latest": 0 if punctual_days else 1, "all": catch_up.limit}[catch_up.policy]
    days = punctual_days.union(late_days[:limit])
    return [each for each in runnable if local_day(timing, each.due_ms) in days]


def _new_watermark_ms(row: Schedule, planned: list[Placed], following: Placed | None, now_ms: int) -> int:
    """Return the latest nominal time up to which a plan leaves nothing undecided, and hides no new calendar's time."""
    reached_ms = now_ms if following is None else min(now_ms, following.at_ms - 1)
    if not row.spec.shift:
        reached_ms = min(reached_ms, row.move_state.until_ms)
    decided_ms = planned[-1].at_ms if planned else row.watermark_ms
    return max(decided_ms, reached_ms, _passed_over_until_ms(row, following))


def _passed_over_until_ms(row: Schedule, following: Placed | None) -> int:
    """Return how far an edit has already decided everything, if nothing undecided precedes that; else 0."""
    state = row.move_state
    until_ms = state.calendar_from_ms if row.spec.shift else state.until_ms
    return until_ms if following is None or following.at_ms > until_ms else 0
