"""Turns a plan into runs and skip ranges. Each occurrence is recorded once, however often it is proposed."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from heapq import merge
from operator import lt
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.alerts import notifications
from fencepost.runner.checkpoint.apply.once import omissions, ranges, recording
from fencepost.runner.checkpoint.apply.once.holders import is_blocked
from fencepost.runner.checkpoint.apply.once.skips import judge_skips, skip_held_occurrence
from fencepost.runner.checkpoint.apply.outstanding import outstanding_marks
from fencepost.runner.checkpoint.apply.recovery.freeze import FROZEN
from fencepost.runner.checkpoint.apply.runs import run_limit
from fencepost.runner.checkpoint.apply.runs.new_run import NewRunPlacement, planned_run
from fencepost.runner.checkpoint.apply.runs.overlap import (
    Displaced,
    Placement,
    SlotState,
    blocking_run,
    cancel_previous,
    slot_state_of,
)
from fencepost.runner.checkpoint.apply.runs.write_run import insert_run
from fencepost.runner.checkpoint.apply.shift.lost_moves import extend_lost_history, record_waited, store_moves
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, Moved
from fencepost.runner.checkpoint.records import RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import EARLIER_DEFINITION, NOT_SUCCEEDED, RESTORED, counted_runs
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import MAX_MOVE_MS, Missed


@dataclass(slots=True)
class _BatchState:
    """A schedule's mutable state while one batch is written.

    Attributes:
        blocked: consecutive occurrences that the overlap policy skipped for `blocked_reason`, not written yet.
    """

    schedule: Schedule
    slot: SlotState
    tail_skip_ms: int | None
    planned_runs: int
    blocked: list[int] = field(default_factory=list)
    blocked_reason: str = ""

    @property
    def reached_max_runs(self) -> bool:
        """Whether the schedule has planned its `max_runs`."""
        limit = self.schedule.spec.max_runs
        return limit is not None and self.planned_runs >= limit


class _Due(Struct, frozen=True, gc=False):
    """An occurrence that runs if the overlap policy allows."""

    at_ms: int
    start_ms: int | None
    caught_up: bool
    moved: Moved | None = None


def materialise(commit: Commit, op: Materialise) -> OpResult:
    """Store a plan's occurrences as runs and skip ranges, and advance the schedule's watermark to the plan's end.

    If the overlap slot is free, the first run takes it and the rest queue. If an earlier batch holds it, the overlap
    policy decides, as it does for `op.deferred`. Occurrences beyond `max_runs` are dropped.
    A stale, malformed or forbidden plan is refused without a change.
    """
    schedule = commit.cache.schedule(op.schedule_id)
    if schedule is None:
        return OpResult("refused", "no_such_schedule")
    in_order = _ordered_plan_items(schedule, op)
    reason = refusal_reason(commit, schedule, op) or ("malformed_plan" if in_order is None else None)
    if reason is not None or in_order is None:
        return OpResult("refused", reason, detail={"watermark_ms": schedule.watermark_ms})
    if schedule.omitted is not None:
        _record_omission(commit, schedule, op)
    if op.moved is not UNSET:
        return _store_moved_plan(commit, schedule, op, in_order)
    return _store_plan(commit, schedule, op, in_order)


def _store_moved_plan(
    commit: Commit, schedule: Schedule, op: Materialise, in_order: Iterable[Missed | _Due]
) -> OpResult:
    """Store the plan of a schedule that `is_shifted`. An occurrence that has any record is never placed again."""
    moved = dict(zip(op.due, op.moved or (), strict=True))
    items = [
        replace(each, moved=moved[each.at_ms]) if isinstance(each, _Due) else each
        for each in in_order
        if queries.run_or_skip_at(commit.tables, op.schedule_id, _first_ms(each)) is None
    ]
    lost_ms = [each.last_ms for each in op.missed if each.reason == RESTORED]
    store_moves(commit, schedule, replace(schedule.move_state, planned_ms=commit.now_ms))
    extend_lost_history(commit, op.schedule_id, max(lost_ms, default=0))
    record_waited(commit, op.schedule_id, _waited_through_restore(commit, schedule, items))
    return _store_plan(commit, schedule, op, items)


def _waited_through_restore(commit: Commit, schedule: Schedule, items: Iterable[Missed | _Due]) -> list[int]:
    """Return a moved plan's nominal times that precede the latest restore, although they fell due after it."""
    restored_ms = commit.head.restored_ms
    if restored_ms is None or schedule.spec.is_delivery:
        return []  # a webhook's plan does not set apart those that fell due before it
    later = (each for each in items if isinstance(each, _Due) or each.reason in {MISSED_WINDOW, FROZEN})
    return [at_ms for at_ms in map(_first_ms, later) if at_ms <= restored_ms]


def _record_omission(commit: Commit, schedule: Schedule, op: Materialise) -> None:
    """Record the periods that edits left without an occurrence, as far as the plan reaches their former times."""
    omissions.store(commit, schedule, [each for each in schedule.omissions if each.at_ms > op.until_ms])
    for omission in schedule.omissions:
        if omission.at_ms > op.until_ms:
            return
        if omission.at_ms in op.due or not omissions.needs_record(commit, schedule, omission):
            continue
        if omission.at_ms <= (commit.head.restored_ms or -1):  # the lost cluster may have backfilled it
            insert_skip(commit, schedule, (omission.at_ms, omission.at_ms, 1), RESTORED)
        else:
            omissions.record(commit, schedule, omission)


def _store_plan(commit: Commit, schedule: Schedule, op: Materialise, in_order: Iterable[Missed | _Due]) -> OpResult:
    slot = slot_state_of(commit, schedule, op.due[0] if op.due else op.until_ms)
    planning = _BatchState(schedule, slot, schedule.tail_skip_ms, schedule.planned_runs)
    displaced = _cancel_previous(commit, planning, op)
    created: list[str] = []
    skipped = {"overlap": 0}
    missed = 0
    for index, each in enumerate(in_order):
        if planning.reached_max_runs:
            break
        if op.deferred and index == len(op.due) - op.deferred:
            planning.slot = slot_state_of(commit, commit.cache.schedule(op.schedule_id) or schedule, op.due[index])
        if not isinstance(each, _Due):
            _write_missed(commit, planning, each, op.missed_times or ())
            missed += each.count
        elif not commit.cache.has_run(op.schedule_id, each.at_ms):
            # One row per occurrence, regardless of the watermark.
            if _skip_repeat(commit, planning, each):
                continue
            if each.moved is not None and each.moved.queues:
                decision = planning.slot.queue_next()
            else:
                decision = planning.slot.place_next(caught_up=each.caught_up)
            if decision.skipped is None:
                created.append(_create_run(commit, planning, each, decision, op.deadline_ms(each.at_ms)))
            else:
                _collect_blocked(commit, planning, each.at_ms, decision.skipped)
                skipped[decision.skipped] = skipped.get(decision.skipped, 0) + 1
                if rest := _remaining_skips(commit, schedule, op, index):
                    planning.blocked += rest
                    skipped[decision.skipped] += len(rest)
                    break
    _write_blocked(commit, planning)
    commit.cache.update_schedule(
        op.schedule_id,
        watermark_ms=op.until_ms,
        tail_skip_ms=planning.tail_skip_ms if op.moved is UNSET else None,
        planned_runs=planning.planned_runs,
        revision=commit.revision,
    )
    commit.mark_changed(f"schedule:{op.schedule_id}")
    detail: dict[str, Any] = {"runs": created, **skipped, "missed": missed}
    return OpResult("done", detail=detail if displaced is None else detail | displaced.detail)


def _write_missed(commit: Commit, planning: _BatchState, each: Missed, missed_times: Sequence[int]) -> None:
    """Store the overlap skips collected in `planning.blocked`, then store `each` as a skip range.

    Occurrences lost to a restore count toward `max_runs` of this schedule and of all schedules downstream.
    """
    schedule = planning.schedule
    _write_blocked(commit, planning)
    parts = ranges.split_missed(commit, schedule, each, missed_times)
    are_new = [_record_skip(commit, planning, part, each.reason) for part in parts]
    if each.reason == MISSED_WINDOW and any(are_new):
        notifications.on_missed(commit, schedule, each.first_ms, each.last_ms, each.count)
    if each.reason == RESTORED and commit.has(Feature.RESTORE_COUNTS_RUNS):
        planning.planned_runs = counted_runs(schedule.spec, planning.planned_runs, each.count)
        count_lost_runs_downstream(commit, schedule, each.count)
    _count_skips(commit, planning)


def _is_repeat(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    """Return whether an occurrence is skipped because its period has had a run, whatever the overlap policy."""
    return is_blocked(commit, schedule, at_ms) or outstanding_marks.is_surplus(commit, schedule, at_ms)


def _skip_repeat(commit: Commit, planning: _BatchState, due: _Due) -> bool:
    """Store the skip of an occurrence that `_is_repeat`, and return whether it is one."""
    schedule, at_ms = planning.schedule, due.at_ms
    if not _is_repeat(commit, schedule, at_ms):
        return False
    _write_blocked(commit, planning)
    if is_blocked(commit, schedule, at_ms):
        skip_held_occurrence(commit, schedule, at_ms, "materialise", None if due.moved is None else due.moved.due_ms)
        _judge_now(commit, planning)
    else:
        # A range of its own keeps its time known after another edit.
        insert_skip(commit, schedule, (at_ms, at_ms, 1), EARLIER_DEFINITION)
    planning.tail_skip_ms = None
    return True


def _judge_now(commit: Commit, planning: _BatchState) -> None:
    """Judge the batch's skips so far. One that a manual run replaces may be the last that `max_runs` allows."""
    schedule_id = planning.schedule.schedule_id
    commit.cache.update_schedule(schedule_id, planned_runs=planning.planned_runs, revision=commit.revision)
    judge_skips(commit)
    run_limit.recount(commit)
    (schedule,) = commit.cache.load_schedules([schedule_id])
    planning.planned_runs = schedule.planned_runs


def _count_skips(commit: Commit, planning: _BatchState) -> None:
    """Count the batch's skips so far, because an outstanding one may be the last that `max_runs` allows."""
    if run_limit.counts_skips(commit, planning.schedule):
        _judge_now(commit, planning)


def count_lost_runs_downstream(commit: Commit, schedule: Schedule, possible_runs: int) -> None:
    """Count runs that a restore may have lost toward `max_runs` of every schedule downstream."""
    for schedule_id in commit.cache.dependants(schedule.spec.namespace, schedule.spec.name):
        dependant = commit.cache.schedule(schedule_id)
        assert dependant is not None, "it was listed a moment ago"
        planned_runs = counted_runs(dependant.spec, dependant.planned_runs, possible_runs)
        commit.cache.update_schedule(schedule_id, planned_runs=planned_runs, revision=commit.revision)
        commit.mark_changed(f"schedule:{schedule_id}")
        count_lost_runs_downstream(commit, dependant, possible_runs)


def _cancel_previous(commit: Commit, planning: _BatchState, op: Materialise) -> Displaced | None:
    """Cancel or skip earlier runs for this batch, update `planning.slot` and return them; None if not needed."""
    if planning.reached_max_runs or not planning.slot.cancels_previous:
        return None
    if op.moved and op.moved[0].queues:
        return None  # it queues instead
    unplanned = (at_ms for at_ms in op.due if not commit.cache.has_run(op.schedule_id, at_ms))
    first_ms = next((at_ms for at_ms in unplanned if not _is_repeat(commit, planning.schedule, at_ms)), None)
    if first_ms is None:
        return None
    displaced = cancel_previous(
        commit, planning.schedule, commit.voter, Fact("superseded", scheduled_for=format_timestamp(first_ms))
    )
    planning.slot = planning.slot.after_displacing(displaced)
    return displaced


def refusal_reason(commit: Commit, schedule: Schedule, op: Materialise) -> str | None:
    """Return the reason code for refusing the plan, or None if it may be applied.

    Causes are a disabled schedule, a stale, future or malformed plan, pruning, a freeze and a restore.
    """
    if not schedule.enabled and not _records_restore(commit, op):
        return "disabled"
    if (op.schedule_revision, op.after_ms) != (schedule.definition_revision, schedule.watermark_ms):
        return "stale_plan"
    if op.until_ms > commit.now_ms and op.moved is UNSET:
        return "not_yet"
    if op.due and schedule.spec.shadow:
        return "malformed_plan"  # another scheduler runs them
    if op.deferred and (op.missed or op.caught_up or not 0 < op.deferred < len(op.due)):
        return "malformed_plan"
    is_ordinary = op.moved is UNSET and schedule.moves is None
    reason = None if is_ordinary else _moved_refusal_reason(commit, schedule, op)
    return reason or _forbidden_reason(commit, schedule, op)


def _moved_refusal_reason(commit: Commit, schedule: Schedule, op: Materialise) -> str | None:
    """Return the reason code for refusing a plan by its moved times, or None."""
    if op.moved is UNSET:
        return "stale_plan" if schedule.is_shifted else None
    if not schedule.is_shifted or len(op.moved) != len(op.due) or op.deferred:
        return "malformed_plan"
    if op.until_ms > commit.now_ms + MAX_MOVE_MS or any(each.due_ms > commit.now_ms for each in op.moved):
        return "not_yet"
    is_lost = any(at_ms <= schedule.move_state.lost_until_ms for at_ms in op.due)
    return "restored" if is_lost and not schedule.spec.is_delivery else None


def _records_restore(commit: Commit, op: Materialise) -> bool:
    """Return whether a plan only records occurrences lost to a restore, which a disabled schedule may do too."""
    if not commit.has(Feature.RESTORE_COUNTS_RUNS) or op.due or commit.head.restored_ms is None:
        return False
    return op.until_ms <= commit.head.restored_ms + (0 if op.moved is UNSET else MAX_MOVE_MS)


def _forbidden_reason(commit: Commit, schedule: Schedule, op: Materialise) -> str | None:
    """Return the reason code if pruning, a freeze or a restore forbids this plan."""
    if schedule.pruned_before_ms is not None and op.after_ms < schedule.pruned_before_ms:
        return "pruned"
    if schedule.early_spans is not None and any(map(schedule.early_until_ms, op.due)):
        return "pruned"
    if commit.head.frozen and (op.due or any(missed.reason == MISSED_WINDOW for missed in op.missed)):
        return FROZEN  # edits may still record other kinds of skip
    restored_ms = commit.head.restored_ms
    if restored_ms is None or not op.due or schedule.spec.is_delivery:
        return None
    first_ms = min(each.due_ms for each in op.moved) if op.moved else op.due[0]
    return "restored" if first_ms <= restored_ms else None


def _ordered_plan_items(schedule: Schedule, op: Materialise) -> Iterable[Missed | _Due] | None:
    """Merge a plan's skip ranges and due occurrences, oldest first.

    Returns None for a malformed plan: items must ascend within (after, until], and starts must be within the jitter.
    """
    starts = op.starts_ms or (None,) * len(op.due)
    if not 0 <= op.caught_up <= len(op.due) or len(starts) != len(op.due):
        return None
    jitter_ms = schedule.spec.jitter_ms
    if not all(0 <= start_ms - at_ms <= jitter_ms for at_ms, start_ms in zip(op.due, op.starts_ms, strict=False)):
        return None
    due: Iterable[Missed | _Due] = map(
        _Due, op.due, starts, (n < op.caught_up for n in range(len(op.due))), strict=False
    )
    if not op.missed:
        ascends = all(map(lt, (op.after_ms, *op.due), (*op.due, op.until_ms + 1), strict=False))
        return due if ascends else None
    found: list[Missed | _Due] = list(merge(due, op.missed, key=_first_ms))
    latest_ms = op.after_ms
    for each in found:
        if _first_ms(each) <= latest_ms or not (isinstance(each, _Due) or _is_valid_range(each)):
            return None
        latest_ms = each.at_ms if isinstance(each, _Due) else each.last_ms
    return found if latest_ms <= op.until_ms else None


def _first_ms(item: Missed | _Due) -> int:
    """Return a due occurrence's time or the start of a skip range."""
    return item.at_ms if isinstance(item, _Due) else item.first_ms


def _is_valid_range(missed: Missed) -> bool:
    """Return whether `count` distinct millisecond timestamps can span exactly the range's first to last."""
    width_ms = missed.last_ms - missed.first_ms
    return missed.count == 1 if width_ms == 0 else 1 < missed.count <= width_ms + 1


def _create_run(commit: Commit, planning: _BatchState, due: _Due, decision: Placement, deadline_ms: int | None) -> str:
    """Insert a pending run and return its id; count it in `planning` and end the current skip range.

    Skips collected in `planning.blocked` are written first.
    """
    _write_blocked(commit, planning)
    due_ms, start_ms, moved_ms = due.at_ms, due.start_ms, None
    if due.moved is not None:
        due_ms = moved_ms = due.moved.due_ms
        start_ms = due_ms if start_ms is None else due_ms + start_ms - due.at_ms
    placement = NewRunPlacement(
        skipped=None,
        holds_slot=decision.holds_slot,
        concurrent=decision.concurrent,
        overlap_exempt=decision.overlap_exempt,
        caught_up=planning.schedule.spec.catch_up.policy if due.caught_up and not decision.overlap_exempt else None,
        start_ms=start_ms,
        backlog=decision.backlog,
        # Only webhook deliveries are created for times before a restore.
        counts_from_ms=max(due_ms, commit.head.restored_ms or due_ms),
        moved_ms=moved_ms,
        deadline_ms=deadline_ms,
    )
    run = planned_run(commit, planning.schedule, due.at_ms, placement)
    insert_run(commit, run, Cause(commit.voter, "materialise"))
    planning.tail_skip_ms = None
    planning.planned_runs += 1
    return run.run_id


def _remaining_skips(commit: Commit, schedule: Schedule, op: Materialise, index: int) -> tuple[int, ...]:
    """Return the due times after the skipped one at `index` to skip in bulk; empty if each needs its own decision.

    A skip leaves the slot unchanged, so the overlap policy would skip the rest for the same reason.
    """
    if op.missed or op.moved or index < op.caught_up or not commit.has(Feature.BULK_SKIPS):
        return ()
    if run_limit.counts_skips(commit, schedule):
        return ()
    return op.due[index + 1 :] if op.due[index] > commit.cache.queue_counts(op.schedule_id).newest_ms else ()


def _collect_blocked(commit: Commit, planning: _BatchState, at_ms: int, reason: str) -> None:
    """Add an occurrence to `planning.blocked`, first writing any that were skipped for another reason.

    Under cluster version 1, the occurrence is written immediately.
    """
    if reason != planning.blocked_reason:
        _write_blocked(commit, planning)
    planning.blocked.append(at_ms)
    planning.blocked_reason = reason
    # Before `BULK_SKIPS`, a range's audit event names only its first occurrence.
    is_counted = run_limit.counts_skips(commit, planning.schedule)
    if not commit.has(Feature.BULK_SKIPS) or planning.schedule.is_shifted or is_counted:
        _write_blocked(commit, planning)
        _count_skips(commit, planning)


def _write_blocked(commit: Commit, planning: _BatchState) -> None:
    """Store the overlap skips collected in `planning.blocked` as one skip range, and clear the list."""
    if times := planning.blocked:
        blocked_by = blocking_run(commit, planning.schedule.schedule_id)
        for part in ranges.split_times(commit, planning.schedule, times):
            _record_skip(commit, planning, part, planning.blocked_reason, blocked_by)
        times.clear()


def _record_skip(
    commit: Commit, planning: _BatchState, skipped: tuple[int, int, int], reason: str, blocked_by: str | None = None
) -> bool:
    """Extend the previous skip range if it has the same cause; else insert one. Return whether it is new.

    `skipped` is (first_ms, last_ms, count). A new range becomes `planning.tail_skip_ms`.
    """
    schedule, tail_ms, first_ms = planning.schedule, planning.tail_skip_ms, skipped[0]
    found = _build_skip_range(commit, schedule, skipped, reason, blocked_by)
    # A range that dependants copy must keep the same occurrences as its copies.
    is_copied = bool(outstanding_marks.heirs_of(commit, schedule, found))
    # Under `shift`, the calendar may not have the times inside a range. Its skips therefore stay apart.
    stays_apart = is_copied or schedule.is_shifted or ranges.keeps_periods_apart(schedule, reason)
    if tail_ms is not None and not stays_apart and commit.cache.extend_skip(tail_ms, found):
        recording.record_skip(commit, schedule, found)
        # No new audit event: one per occurrence would dominate storage.
        commit.mark_changed(f"skip:{schedule.schedule_id}.{tail_ms}")
        commit.cache.count_for_metrics(schedule.schedule_id, RunState.SKIPPED, skipped[2])
        return False
    commit.cache.buffer_skip(_announce_range(commit, schedule, found))
    planning.tail_skip_ms = first_ms
    return True


def insert_skip(
    commit: Commit,
    schedule: Schedule,
    skipped: tuple[int, int, int],
    reason: str,
    blocked_by: str | None = None,
    *,
    awaits_kept: bool = False,
) -> None:
    """Insert a new skip range and its audit event, and count the skips for metrics.

    Args:
        skipped: first time, last time and count.
        blocked_by: the blocking run.
        awaits_kept: it copies an upstream skip that retention keeps.
    """
    if reason == NOT_SUCCEEDED and blocked_by is not None:
        upstream_run = commit.cache.run(blocked_by)
        awaits_kept = upstream_run is not None and is_outstanding(upstream_run)
    skip = _build_skip_range(commit, schedule, skipped, reason, blocked_by, awaits_kept=awaits_kept)
    commit.cache.insert_skip(_announce_range(commit, schedule, skip))


def buffer_skip(
    commit: Commit, schedule: Schedule, skipped: tuple[int, int, int], reason: str, blocked_by: str
) -> None:
    """Like `insert_skip`, but leave the insertion to the next flush."""
    skip = _build_skip_range(commit, schedule, skipped, reason, blocked_by)
    commit.cache.buffer_skip(_announce_range(commit, schedule, skip))


def _announce_range(commit: Commit, schedule: Schedule, skip: SkipRange) -> SkipRange:
    """Audit a new range, mark it changed, count it and queue it for its heirs; return it linked to the audit event."""
    if outstanding_marks.heirs_of(commit, schedule, skip):
        commit.skips_to_copy.append(skip)
    recording.record_skip(commit, schedule, skip)
    fact = Fact("skipped", skip.reason, skip.namespace, skip.schedule, scheduled_for=format_timestamp(skip.first_ms))
    if skip.count != 1:
        fact = replace(fact, until=format_timestamp(skip.last_ms), count=skip.count)
    ordinal = commit.audit(Cause(commit.voter, "materialise", fact=fact), to_state=RunState.SKIPPED.value)
    commit.mark_changed(f"skip:{skip.schedule_id}.{skip.first_ms}")
    commit.cache.count_for_metrics(skip.schedule_id, RunState.SKIPPED, skip.count)
    return replace(skip, line_ordinal=ordinal)


def _build_skip_range(
    commit: Commit,
    schedule: Schedule,
    skipped: tuple[int, int, int],
    reason: str,
    blocked_by: str | None,
    *,
    awaits_kept: bool = False,
) -> SkipRange:
    """Build a skip range from `(first_ms, last_ms, count)` without storing it."""
    identity = (schedule.schedule_id, schedule.spec.namespace, schedule.spec.name)
    skip = SkipRange(*identity, *skipped, reason, commit.revision, commit.revision, 0, blocked_by)
    return outstanding_marks.marked_skip(commit, schedule, skip, awaits_kept=awaits_kept)
