"""Backfill: runs past occurrences that never launched, under their original time and idempotency key."""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from operator import itemgetter
from typing import Any, Final

from msgspec.structs import replace

from fencepost.models.common import Launch
from fencepost.models.facts import Fact
from fencepost.models.schedules import MAX_RUNS
from fencepost.runner import ids
from fencepost.runner.checkpoint.apply.once import backfills as once_backfills
from fencepost.runner.checkpoint.apply.recovery.freeze import FROZEN
from fencepost.runner.checkpoint.apply.rerun import marks
from fencepost.runner.checkpoint.apply.rerun.reopen import reopen_run
from fencepost.runner.checkpoint.apply.runs import run_limit, skip_ranges
from fencepost.runner.checkpoint.apply.runs.new_run import (
    NewRunPlacement,
    planned_run,
    redefine_run,
    start_at_once_ms,
)
from fencepost.runner.checkpoint.apply.runs.overlap import delay_live_runs
from fencepost.runner.checkpoint.apply.runs.write_run import insert_run, run_with_history
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import NO_SUCH_SCHEDULE, RUNS_AFTER
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, SkipSlice
from fencepost.runner.checkpoint.records import Backlog, Head, Run, Schedule, SkipRange
from fencepost.runner.checkpoint.states.attempt_numbers import forced_backfill_base_number, last_number_before
from fencepost.runner.checkpoint.states.completion import HAS_SUCCEEDED, STILL_ALIVE, objections
from fencepost.runner.checkpoint.states.evidence import SUCCEEDED
from fencepost.runner.checkpoint.states.occurrence import (
    BEFORE_CREATION,
    EARLIER_DEFINITION,
    HAS_RUN,
    RESTORED,
    UNPLANNED,
    Verdict,
    is_pruned,
    lost_history_reason,
    may_backfill,
)
from fencepost.runner.checkpoint.states.run import Reopen
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.recovery import lost_successes
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import After, Manual

DELETED: Final = "schedule_deleted"
IN_SHADOW: Final = "in_shadow"

_COUNT_FORCED: Final = "UPDATE schedules SET forced_backfills = IFNULL(forced_backfills, 0) + 1 WHERE schedule_id = ?"
_SET_OVERRIDES: Final = "UPDATE runs SET overrides = ?, lost_result = IFNULL(lost_result, ?) WHERE run_id = ?"


@dataclass(frozen=True, slots=True)
class Selection:
    """The occurrences that a backfill runs, oldest first, and the fields of its reply, for the dry run too."""

    chosen: dict[int, Verdict]
    report: dict[str, Any]


def backfill(commit: Commit, op: Backfill) -> OpResult:
    """Queue a run for each selected occurrence, with the current definition.

    Selected occurrences are removed from their skip ranges, and Skipped runs are reopened.
    The result lists the runs and the omitted occurrences. A stale or invalid request, or a freeze, refuses them all.
    """
    checked = check_backfill(commit, op)
    if isinstance(checked, OpResult):
        return checked
    (schedule, selection), has_coverage = checked, commit.has(Feature.COVERAGE)
    chosen, cause = selection.chosen, Cause(op.operation.principal, "backfill")
    stand_ins = once_backfills.find_stand_ins(commit, schedule, chosen)
    clear_skips(commit, schedule, chosen, op.slices or (), cause)
    created: list[str] = []
    for at_ms, verdict in chosen.items():
        forced = replace(cause, fact=Fact("forced", verdict.reason))
        moved_ms = (op.moved_ms or {}).get(at_ms)
        if op.force and verdict.launch is Launch.POSSIBLE:
            created.append(enqueue_past_run(commit, schedule, at_ms, "forced", forced, moved_ms))
        elif verdict.upstream_reported_success or (op.force and once_backfills.is_period_skip(verdict)):
            # It is overridden, but known not to have launched.
            created.append(enqueue_past_run(commit, schedule, at_ms, "backfill", forced, moved_ms))
        else:
            backlog: Backlog | None = "backfill" if has_coverage else None
            created.append(enqueue_past_run(commit, schedule, at_ms, backlog, cause, moved_ms))
    run_limit.count_backfill(commit, schedule, chosen.values())
    _advance_watermark(commit, schedule, max(chosen, default=0))
    if op.force and commit.has(Feature.BACKFILL_EVIDENCE) and not schedule.spec.is_delivery:
        for run_id, verdict in zip(created, chosen.values(), strict=True):
            _record_overrides(commit, run_id, op, verdict)
    once_backfills.mark_stand_ins(commit, schedule, stand_ins)
    for run_id in created if op.force else ():
        once_backfills.force_run(commit, op, run_id)
    if created:
        commit.mark_changed(f"schedule:{schedule.schedule_id}")
        if is_pruned(schedule, min(chosen)):
            commit.db.execute(_COUNT_FORCED, (schedule.schedule_id,))
    return OpResult("done", detail={"schedule_id": schedule.schedule_id, "runs": created, **selection.report})


def _advance_watermark(commit: Commit, schedule: Schedule, last_ms: int) -> None:
    """Pass the runs that were forced beyond `max_runs`, so that planning does not meet them if it resumes."""
    if last_ms > schedule.watermark_ms and _has_stopped_at_limit(commit, schedule):
        commit.cache.update_schedule(
            schedule.schedule_id, watermark_ms=last_ms, tail_skip_ms=None, revision=commit.revision
        )


def _record_overrides(commit: Commit, run_id: str, op: Backfill, verdict: Verdict) -> None:
    """Store a forced run's overrides and any success reported after a restore, for `recheck.withdraw_if_refused`."""
    if verdict.launch is Launch.POSSIBLE:
        overrides = {HAS_SUCCEEDED: op.succeeded, RESTORED: verdict.reason == RESTORED}
        names = ",".join(name for name, applies in overrides.items() if applies)
        lost_result = SUCCEEDED if lost_successes.contains(commit.tables, run_id) else None
        commit.db.execute(_SET_OVERRIDES, (names, lost_result, run_id))


def check_backfill(commit: Commit, op: Backfill) -> tuple[Schedule, Selection] | OpResult:
    """Return a backfill's schedule and occurrences, or its refusal. Writes nothing."""
    schedule = queries.schedule_named(commit.tables, op.namespace, op.name)
    if schedule is not None and (outdated := _check_mark(commit, schedule, op)):
        return outdated
    reason = NO_SUCH_SCHEDULE if schedule is None else _refusal_reason(commit, schedule, op)
    if schedule is None or reason is not None:
        return OpResult("refused", reason)
    select = select_occurrences if commit.has(Feature.COVERAGE) else select_occurrences_v1
    selection = select(commit, schedule, op)
    if op.force and commit.has(Feature.BACKFILL_EVIDENCE) and not schedule.spec.is_delivery:
        selection = _without_known_work(commit, schedule, op, selection)
    if op.repeats:
        selection = _without(
            selection, {at_ms: EARLIER_DEFINITION for at_ms in op.repeats if at_ms in selection.chosen}
        )
    if blocked := once_backfills.find_blocked(commit, schedule, op, selection.chosen):
        selection = _without(selection, blocked)
    if not op.force and run_limit.counts_skips(commit, schedule):
        beyond_ms = run_limit.find_beyond_limit(commit.tables, schedule, selection.chosen)
        selection = _without(selection, dict.fromkeys(beyond_ms, MAX_RUNS))
    if op.force and commit.has(Feature.BACKFILL_EVIDENCE):
        overridden = once_backfills.find_overridden(commit, schedule, selection.chosen)
        selection.report.update(count_possible_repeats(selection, overridden))
    return schedule, selection


def _check_mark(commit: Commit, schedule: Schedule, op: Backfill) -> OpResult | None:
    if not op.mark:
        return None
    if not op.span_ms or not all(ids.MIN_TIMESTAMP_MS <= at_ms <= ids.MAX_TIMESTAMP_MS for at_ms in op.span_ms):
        return OpResult("refused", "malformed_plan")
    return marks.check_span(commit, op.mark, schedule, op.span_ms, op.instants[:MAX_WAITING])


def count_possible_repeats(selection: Selection, overridden: Container[int] = ()) -> dict[str, int]:
    """Return the reply's `may_have_run` field, unless no chosen occurrence can have launched.

    Args:
        overridden: the occurrences whose period of `once` another run holds, or may hold.
    """
    count = sum(each.launch is Launch.POSSIBLE or at_ms in overridden for at_ms, each in selection.chosen.items())
    return {"may_have_run": count} if count else {}


def _without_known_work(commit: Commit, schedule: Schedule, op: Backfill, selection: Selection) -> Selection:
    """Omit the occurrences whose work is running or reported success: `force` overrides only a missing record."""
    running, omitted = frozenset(op.running or ()), dict[int, str]()
    for at_ms, verdict in selection.chosen.items():
        run_id, record = occurrence_run_id(commit.head, schedule, at_ms), verdict.record
        known = objections(commit.cache.attempts(run_id), record.lost_result) if isinstance(record, Run) else []
        is_alive = at_ms in running or STILL_ALIVE in known
        has_succeeded = HAS_SUCCEEDED in known or lost_successes.contains(commit.tables, run_id)
        if is_alive or (has_succeeded and not op.succeeded):
            omitted[at_ms] = STILL_ALIVE if is_alive else HAS_SUCCEEDED
    return _without(selection, omitted)


def _without(selection: Selection, reasons: Mapping[int, str]) -> Selection:
    """Return a selection that also omits these occurrences."""
    chosen = {at_ms: verdict for at_ms, verdict in selection.chosen.items() if at_ms not in reasons}
    added = ({"scheduled_for": format_timestamp(at_ms), "why": why} for at_ms, why in reasons.items())
    omitted = [*selection.report["left"], *added]
    return Selection(chosen, selection.report | {"left": sorted(omitted, key=itemgetter("scheduled_for"))})


def occurrence_run_id(head: Head, schedule: Schedule, at_ms: int) -> str:
    """Return the ID that an occurrence's run has in every generation."""
    return ids.run_id(head.cluster_id, schedule.schedule_id, format_timestamp(at_ms), at_ms)


def select_occurrences(commit: Commit, schedule: Schedule, op: Backfill) -> Selection:
    """Return the occurrences that a backfill's options permit, and a report of the omitted ones. Writes nothing."""
    db, head = commit.tables, commit.head
    shifted, sliced = frozenset(op.shifted or ()), {at_ms for each in op.slices or () for at_ms in each.instants}
    classify = partial(
        coverage.classify, db, head, schedule, once_decides=bool(op.once_decides), version=commit.version
    )
    verdicts = {at_ms: classify(at_ms, shifted=at_ms in shifted, reproduced=at_ms in sliced) for at_ms in op.instants}
    options = {"include_skipped": bool(op.include_skipped), "force": bool(op.force)}
    chosen = {
        at_ms: each
        for at_ms, each in verdicts.items()
        if may_backfill(each, schedule, commit.version, **options) or (op.force and once_backfills.is_period_skip(each))
    }
    omitted = {at_ms: each for at_ms, each in verdicts.items() if at_ms not in chosen}
    reasons = {at_ms: each.reason for at_ms, each in omitted.items()}
    if not (op.include_skipped or op.force):  # the owner compared no skip range with the calendar
        reasons |= {
            at_ms: each.record.reason
            for at_ms, each in omitted.items()
            if isinstance(each.record, SkipRange) and each.reason == EARLIER_DEFINITION
        }
    optional = {
        "before_creation": sum(each.reason == BEFORE_CREATION for each in chosen.values()),
        "unresolved": skip_ranges.ranges_with_unknown_times(db, schedule, op.instants, op.slices or ())
        if op.include_skipped
        else [],
    }
    report = {"left": _list_omitted(op, reasons)}
    return Selection(chosen, report | {key: value for key, value in optional.items() if value})


def select_occurrences_v1(commit: Commit, schedule: Schedule, op: Backfill) -> Selection:
    """Choose as cluster version 1 does: every occurrence without a record, unless it was pruned or restored."""
    db, head = commit.tables, commit.head
    omitted: dict[int, str] = {}
    for at_ms in op.instants:
        lost, found = (
            lost_history_reason(head, schedule, at_ms),
            queries.run_or_skip_at(db, schedule.schedule_id, at_ms),
        )
        if lost is not None or found is not None:
            omitted[at_ms] = lost or (found.reason if isinstance(found, SkipRange) else HAS_RUN)
    chosen = {at_ms: Verdict(Launch.NEVER, UNPLANNED) for at_ms in op.instants if at_ms not in omitted}
    return Selection(chosen, {"left": _list_omitted(op, omitted)})


def _list_omitted(op: Backfill, reasons: Mapping[int, str]) -> list[dict[str, str]]:
    """List the occurrences that a backfill does not run, each with its reason, in time order."""
    omitted = sorted([*((each.at_ms, each.why) for each in op.unplanned), *reasons.items()])
    return [{"scheduled_for": format_timestamp(at_ms), "why": why} for at_ms, why in omitted]


def enqueue_past_run(
    commit: Commit, schedule: Schedule, at_ms: int, backlog: Backlog | None, cause: Cause, moved_ms: int | None
) -> str:
    """Queue the run of a past occurrence regardless of the overlap policy, and return its id.

    An existing Skipped run is reopened. Queued runs that a backfill overtakes no longer expire.
    A webhook runs concurrently instead of queuing. The change is audited under `cause`.
    """
    is_webhook = schedule.spec.is_delivery
    if backlog is not None and not is_webhook:
        delay_live_runs(commit, schedule)
    current = commit.cache.schedule(schedule.schedule_id)
    placement = NewRunPlacement(
        skipped=None,
        holds_slot=current is not None and current.slot_run_id is None and not is_webhook,
        concurrent=is_webhook,
        overlap_exempt=is_webhook,
        start_ms=start_at_once_ms(commit, moved_ms or at_ms),
        counts_from_ms=commit.now_ms,
        backlog=backlog,
        moved_ms=None if moved_ms is None else min(moved_ms, commit.now_ms),
    )
    run = planned_run(commit, schedule, at_ms, placement)
    if (found := run_with_history(commit, run.run_id)) is not None:
        skipped, history = found
        result = reopen_run(
            commit, replace(skipped, backlog=backlog), history, Reopen(run.start_deadline_ms, skipped=True), cause
        )
        assert result.kind == "done", "only a Skipped run is selected"
        return run.run_id
    if is_pruned(schedule, at_ms):
        run = replace(run, reopened_after=forced_backfill_base_number(commit.head, schedule.forced_backfills or 0))
    elif (commit.head.restored_ms or at_ms) < at_ms <= schedule.move_state.lost_until_ms:
        # Neither of its times need show that a lost run may have used the earlier numbers.
        run = replace(run, reopened_after=last_number_before(commit.head.generation))
    insert_run(commit, run, cause)
    return run.run_id


def clear_skips(
    commit: Commit, schedule: Schedule, chosen: Mapping[int, Verdict], slices: Sequence[SkipSlice], cause: Cause
) -> None:
    """Prepare skipped occurrences for `enqueue_past_run`, by removing them from their skip ranges.

    Skipped runs get the current definition, so that one backfill never mixes an old command with its fix.
    """
    skip_ranges.remove_occurrences(commit, schedule, chosen, slices, cause)
    for verdict in chosen.values():
        if isinstance(old := verdict.record, Run) and old.schedule_revision != schedule.definition_revision:
            redefine_run(commit, old, schedule, schedule.digest)


def backfill_unsupported_reason(schedule: Schedule, *, replays: bool = False) -> str | None:
    """Return a reason code if the schedule is manual, in shadow mode or an `after` schedule; otherwise None.

    Args:
        replays: `include_skipped` or `force` is set, which an `after` schedule needs before cluster version 7.
    """
    if isinstance(schedule.spec.trigger, Manual):  # its stored target may lack required parameters
        return "manual_only"
    if isinstance(schedule.spec.trigger, After) and not replays:
        return RUNS_AFTER
    return IN_SHADOW if schedule.spec.shadow else None


def backfillable_until_ms(commit: Commit, schedule: Schedule) -> int:
    """Return the latest time that a backfill may name: the watermark, or the present if no plan will advance that."""
    present_ms = coverage.nominal_present_ms(commit.tables, schedule, commit.now_ms)
    if isinstance(schedule.spec.trigger, After) or _has_stopped_at_limit(commit, schedule):
        return present_ms
    return min(schedule.watermark_ms, present_ms)


def _has_stopped_at_limit(commit: Commit, schedule: Schedule) -> bool:
    """Return whether planning has ended at `max_runs`."""
    is_planned = schedule.enabled and not isinstance(schedule.spec.trigger, After)
    return is_planned and schedule.reached_max_runs and run_limit.counts_skips(commit, schedule)


def _refusal_reason(commit: Commit, schedule: Schedule, op: Backfill) -> str | None:
    """Return the reason code for refusing the whole backfill, or None if it may proceed.

    Causes are a deleted or unsupported schedule, a freeze or hold, a stale plan and invalid times.
    """
    if schedule.deleted_ms is not None:
        return DELETED
    replays = bool(op.include_skipped or op.force) or commit.has(Feature.RECORDED_DEPENDANTS)
    reason = backfill_unsupported_reason(schedule, replays=replays)
    if reason is not None:
        return reason
    if commit.head.frozen:
        return FROZEN
    if schedule.is_held:
        return "schedule_held"
    if op.schedule_revision != schedule.definition_revision:
        return "stale_plan"
    planned_ms = backfillable_until_ms(commit, schedule)
    error = _invalid_times_reason(op.instants, planned_ms) or _invalid_times_reason(
        [each.at_ms for each in op.unplanned], planned_ms
    )
    return error or skip_ranges.stale_slice_reason(commit.tables, schedule, op.slices or ())


def _invalid_times_reason(times_ms: Sequence[int], planned_ms: int) -> str | None:
    """Return a reason code if the times are too many, not ascending, negative or after `planned_ms`; else None."""
    if len(times_ms) > MAX_WAITING:
        return "too_many"
    if any(later <= earlier for earlier, later in pairwise(times_ms)):
        return "malformed_plan"
    if any(at_ms < 0 for at_ms in times_ms):
        return "out_of_range"  # run ids encode times from 1970
    return "not_yet" if any(at_ms > planned_ms for at_ms in times_ms) else None


CHANGES: Final[Handlers] = {Backfill: backfill}
