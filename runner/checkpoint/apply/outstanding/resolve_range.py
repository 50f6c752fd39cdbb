"""Stores and removes the resolutions of occurrences that have no run.

They are kept on skip ranges. A range that the request covers only in part is split. An occurrence without any record,
as in a pause, gets a range of its own with the reason `unrecorded`, which exists only while it is resolved. For one
that waits for its upstream, see `resolve_waiting`.
"""

import sqlite3
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, Final

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.models.outstanding.resolutions import UNDO, UNRECORDED
from fencepost.runner.checkpoint.apply.outstanding import resolve_waiting
from fencepost.runner.checkpoint.apply.outstanding.resolve import (
    AUDIT_OP,
    NOT_RESOLVED,
    RESOLVED,
    after_change,
    new_resolution,
)
from fencepost.runner.checkpoint.apply.runs import skip_ranges
from fencepost.runner.checkpoint.apply.runs.skip_ranges import Part
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import NO_SUCH_SCHEDULE
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.resolution_ops import ResolveRange
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states import resolution as resolutions
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE, HAS_RUN, NOT_SUCCEEDED
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.rerun import revisions
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import After

AWAITS_UPSTREAM: Final = "awaits_upstream"
INDIVISIBLE: Final = "indivisible"
"""Only part of a skip range was requested, and the times inside it are unknown."""


@dataclass(frozen=True, slots=True)
class _Selected:
    """The `part` of a skip range that changes. `parts` is the whole range, divided around it."""

    skip: SkipRange
    part: Part
    parts: list[Part]


@dataclass(slots=True)
class RangeSelection:
    """What a request changes and what it leaves, for the dry run too.

    Attributes:
        waiting: the times that have no record yet, because their upstream run is unfinished.
        unrecorded: the other times that have neither a run nor a skip.
    """

    schedule: Schedule
    skips: list[_Selected] = field(default_factory=list)
    waiting: list[int] = field(default_factory=list)
    unrecorded: list[int] = field(default_factory=list)
    left: list[dict[str, Any]] = field(default_factory=list)

    def report(self) -> dict[str, Any]:
        """Return the fields of the reply, each list in time order."""
        changed = [_describe((at_ms, at_ms, 1), UNRECORDED) for at_ms in self.unrecorded]
        changed += [_describe((at_ms, at_ms, 1), NOT_SUCCEEDED) for at_ms in self.waiting]
        for each in self.skips:
            earlier = resolutions.resolution_of(each.skip)
            changed.append(
                _describe(each.part, each.skip.reason, replaces=None if earlier is None else earlier.outcome)
            )
        return {"changed": sorted(changed, key=_start), "left": sorted(self.left, key=_start)}


def resolve_range(commit: Commit, op: ResolveRange) -> OpResult:
    """Store, replace or remove the resolutions of a range's occurrences that have no run, with one audit event."""
    selection = check_range(commit, op)
    if isinstance(selection, OpResult):
        return selection
    schedule = selection.schedule
    resolution = new_resolution(commit, op.operation, op.outcome)
    encoded = None if resolution is None else resolutions.encode(resolution)
    resolve_waiting.record_for_new_dependants(commit, schedule, (each.skip for each in selection.skips))
    skips = [*selection.skips, *_skip_waiting(commit, schedule, selection.waiting)]
    changed = [update_skip(commit, schedule, each, encoded) for each in skips]
    changed += [_insert_unrecorded(commit, schedule, at_ms, encoded) for at_ms in selection.unrecorded]
    if selection.unrecorded:
        _close_planning(commit, schedule, selection.unrecorded[-1])
    if changed:
        fact = Fact(
            RESOLVED,
            op.outcome,
            op.namespace,
            op.name,
            scheduled_for=format_timestamp(min(each.first_ms for each in changed)),
            until=format_timestamp(max(each.last_ms for each in changed)),
            count=sum(each.count for each in changed),
        )
        commit.audit(Cause(op.operation.principal, AUDIT_OP, fact=fact))
        after_change(commit, schedule, changed)
    return OpResult("done", detail=selection.report())


def check_range(commit: Commit, op: ResolveRange) -> RangeSelection | OpResult:
    """Return what a request changes and leaves, or its refusal. Writes nothing."""
    db = commit.tables
    schedule = queries.schedule_named(db, op.namespace, op.name)
    if schedule is None:
        return OpResult("refused", NO_SUCH_SCHEDULE)
    skips = coverage.skips_within(db, schedule.schedule_id, op.first_ms, op.last_ms, MAX_WAITING + 1)
    if (reason := _request_refusal(commit, schedule, op, len(skips))) is not None:
        return OpResult("refused", reason)
    selection = RangeSelection(schedule)
    for skip in skips:
        _select_skip(selection, op, skip)
    if not commit.has(Feature.WAITING_RESOLUTIONS) and (refusal := _refuse_awaited_skips(db, selection)) is not None:
        return refusal
    for at_ms in op.instants:
        record = queries.run_or_skip_at(db, schedule.schedule_id, at_ms)
        if isinstance(record, Run):
            _leave_run(selection, op, record)
        elif record is None and op.outcome != UNDO:
            reason = _select_unrecorded(commit, selection, op, at_ms)
            if reason is not None:
                return OpResult("refused", reason, detail={"scheduled_for": format_timestamp(at_ms)})
    return selection


def _refuse_awaited_skips(db: sqlite3.Connection, selection: RangeSelection) -> OpResult | None:
    """Before cluster version 10, refuse to resolve a skip that an unfinished upstream run may still start."""
    schedule = selection.schedule
    # A dependant's skip is split off as soon as its upstream has a run, so the first time stands for all.
    for each in selection.skips:
        if each.skip.resolution is None and coverage.is_upstream_running(db, schedule, each.part[0]):
            return OpResult("refused", AWAITS_UPSTREAM, detail={"scheduled_for": format_timestamp(each.part[0])})
    return None


def _select_unrecorded(commit: Commit, selection: RangeSelection, op: ResolveRange, at_ms: int) -> str | None:
    """Add an occurrence without a record to what changes, or return the reason code for refusing it."""
    db, schedule = commit.tables, selection.schedule
    if commit.has(Feature.WAITING_RESOLUTIONS) and coverage.awaited_run(db, schedule, at_ms) is not None:
        if resolve_waiting.is_responsible(commit, schedule, at_ms):
            selection.waiting.append(at_ms)
            return None
    elif (reason := _undecided_reason(db, schedule, op, at_ms)) is not None:
        return reason
    selection.unrecorded.append(at_ms)
    return None


def _request_refusal(commit: Commit, schedule: Schedule, op: ResolveRange, skip_count: int) -> str | None:
    """Return the reason code for refusing the whole request, or None."""
    times_ms = (op.first_ms - 1, *op.instants, op.last_ms + 1)
    present_ms = max(coverage.nominal_present_ms(commit.tables, schedule, commit.now_ms), op.due_until_ms or 0)
    violations = {
        "is_job": schedule.spec.is_job,
        "stale_plan": op.schedule_revision != schedule.definition_revision,
        "out_of_range": op.first_ms < 0,
        "malformed_plan": any(later <= earlier for earlier, later in pairwise(times_ms)),
        "too_many": max(skip_count, len(op.instants)) > MAX_WAITING,
        # A clock rewind can leave a resolution in the future, and it must be possible to remove that.
        "in_future": op.last_ms > present_ms and op.outcome != UNDO,
    }
    return next((reason for reason, applies in violations.items() if applies), None)


def _undecided_reason(db: sqlite3.Connection, schedule: Schedule, op: ResolveRange, at_ms: int) -> str | None:
    """Return a reason code if an occurrence without a record is still to be planned or to follow its upstream."""
    if isinstance(schedule.spec.trigger, After):
        return AWAITS_UPSTREAM if _awaits_upstream(db, schedule, at_ms) else None
    if at_ms <= schedule.watermark_ms:
        return None
    if op.due_until_ms and at_ms > op.due_until_ms:
        return "not_planned"  # it waits for its moved time
    # The planner never looks behind the watermark, so it is moved past a resolved time. That must drop no other
    # occurrence from a catch-up.
    is_rest_of_pause = not schedule.enabled and op.unplanned_after_ms == schedule.watermark_ms
    return None if is_rest_of_pause else "not_planned"


def _awaits_upstream(db: sqlite3.Connection, dependant: Schedule, at_ms: int) -> bool:
    """Return whether the nearest schedule upstream that has decided this time is still running it, or none has."""
    schedule = dependant
    while (upstream := coverage.upstream_of(db, schedule)) is not None:
        record = queries.run_or_skip_at(db, upstream.schedule_id, at_ms)
        if record is not None:
            return isinstance(record, Run) and record.state not in TERMINAL
        schedule = upstream
    return schedule is not dependant and at_ms > schedule.watermark_ms


def _leave_run(selection: RangeSelection, op: ResolveRange, run: Run) -> None:
    """List a run in the range that the same request for its ID would concern."""
    assert run.scheduled_for_ms is not None, "it was found by its time"
    is_resolved = resolutions.is_resolved(run)
    is_concerned = is_resolved if op.outcome == UNDO else not is_resolved and run.state is not RunState.SUCCEEDED
    if is_concerned:
        selection.left.append(_describe((run.scheduled_for_ms, run.scheduled_for_ms, 1), HAS_RUN, run_id=run.run_id))


def _select_skip(selection: RangeSelection, op: ResolveRange, skip: SkipRange) -> None:
    """Add the requested part of a skip range to what changes, or to what is left."""
    whole = (skip.first_ms, skip.last_ms, skip.count)
    selected = _requested_part(op, skip)
    earlier = resolutions.resolution_of(skip)
    if skip.reason in DELIBERATE:
        why = skip.reason
    elif op.outcome == UNDO and earlier is None:
        why = NOT_RESOLVED
    elif earlier is not None and earlier.outcome == op.outcome and earlier.contradiction is None:
        why = RESOLVED  # the first decision keeps its name and reason
    elif earlier is not None and op.unless_resolved and op.outcome != UNDO:
        why = RESOLVED
    else:
        select_part(selection, op, skip)
        return
    selection.left.append(_describe(whole if selected is None else selected.part, why))


def select_part(selection: RangeSelection, op: ResolveRange, skip: SkipRange) -> None:
    """Add the requested part of a skip range to what changes, unless that part cannot be determined."""
    if (selected := _requested_part(op, skip)) is None:
        selection.left.append(_describe((skip.first_ms, skip.last_ms, skip.count), INDIVISIBLE))
    else:
        selection.skips.append(selected)


def _requested_part(op: ResolveRange, skip: SkipRange) -> _Selected | None:
    """Return the part of a skip range that lies in the requested range; None if that cannot be determined."""
    if op.first_ms <= skip.first_ms and skip.last_ms <= op.last_ms:
        whole = (skip.first_ms, skip.last_ms, skip.count)
        return _Selected(skip, whole, [whole])
    cut = next((each for each in op.cuts if each.range_ms == skip.first_ms), None)
    if cut is None or cut.first_ms < op.first_ms or cut.last_ms > op.last_ms:
        return None
    part = (cut.first_ms, cut.last_ms, cut.count)
    later = skip.count - cut.offset - cut.count
    before = [] if cut.previous_ms is None else [(skip.first_ms, cut.previous_ms, cut.offset)]
    after = [] if cut.next_ms is None or later == 0 else [(cut.next_ms, skip.last_ms, later)]
    parts = [*before, part, *after]
    return _Selected(skip, part, parts) if skip_ranges.is_partition(skip, parts) else None


def _skip_waiting(commit: Commit, schedule: Schedule, times_ms: list[int]) -> list[_Selected]:
    """Record waiting occurrences as skipped, and return those skips."""
    if not times_ms:
        return []
    resolve_waiting.stop_waiting(commit, schedule, times_ms)
    selected = []
    for at_ms in times_ms:
        skip = commit.cache.skip_at(schedule.schedule_id, at_ms)
        assert skip is not None, "it was stored a moment ago"
        whole = (at_ms, at_ms, 1)
        selected.append(_Selected(skip, whole, [whole]))
    return selected


def update_skip(commit: Commit, schedule: Schedule, selected: _Selected, resolution: str | None) -> SkipRange:
    """Split off the selected part of a skip range and store its resolution. Return that part."""
    # This also keeps the planner from extending the range, whose new occurrences nobody has resolved.
    skip_ranges.replace_range(commit, selected.skip, selected.parts, Cause(commit.voter, "materialise"))
    part = queries.skip_at(commit.tables, selected.skip.schedule_id, selected.part[0])
    assert part is not None, "it was stored a moment ago"
    is_removed = resolution is None and (
        part.reason == UNRECORDED or resolve_waiting.waits_after_undo(commit, schedule, selected.skip)
    )
    commit.cache.drop_skip(part, with_event=is_removed)
    part = replace(part, resolution=resolution, resolved_revision=_resolved_revision(commit))
    if not is_removed:
        commit.cache.insert_skip(part)
        return part
    if part.resolved_revision is not None:
        revisions.record_deleted(commit.tables, part.schedule_id, revisions.Deleted(forgotten=part.resolved_revision))
    return replace(part, outstanding_revision=None)


def _resolved_revision(commit: Commit) -> int | None:
    return commit.revision if commit.has(Feature.MARKS) else None


def _insert_unrecorded(commit: Commit, schedule: Schedule, at_ms: int, resolution: str | None) -> SkipRange:
    """Store the resolution of an occurrence that has no record. It is no new skip, so no metric counts it."""
    namespace, name = schedule.spec.namespace, schedule.spec.name
    fact = Fact("skipped", UNRECORDED, namespace, name, scheduled_for=format_timestamp(at_ms))
    ordinal = commit.audit(Cause(commit.voter, "materialise", fact=fact), to_state=RunState.SKIPPED.value)
    skip = SkipRange(
        schedule_id=schedule.schedule_id,
        namespace=namespace,
        schedule=name,
        first_ms=at_ms,
        last_ms=at_ms,
        count=1,
        reason=UNRECORDED,
        revision=commit.revision,
        line_revision=commit.revision,
        line_ordinal=ordinal,
        resolution=resolution,
        resolved_revision=_resolved_revision(commit),
    )
    commit.cache.insert_skip(skip)
    commit.mark_changed(f"skip:{schedule.schedule_id}.{at_ms}")
    return skip


def _close_planning(commit: Commit, schedule: Schedule, last_ms: int) -> None:
    """Keep the planner from planning the times up to `last_ms`, and from extending a skip range across them."""
    # The watermark of a dependant is only its start.
    watermark_ms = schedule.watermark_ms
    if not isinstance(schedule.spec.trigger, After):
        watermark_ms = max(watermark_ms, last_ms)
    commit.cache.update_schedule(
        schedule.schedule_id, watermark_ms=watermark_ms, tail_skip_ms=None, revision=commit.revision
    )


def _describe(part: Part, why: str, **more: str | None) -> dict[str, Any]:
    """Return the fields of an `OccurrencesForm`."""
    first_ms, last_ms, count = part
    return {"from": format_timestamp(first_ms), "to": format_timestamp(last_ms), "count": count, "why": why, **more}


def _start(described: dict[str, Any]) -> str:
    return str(described["from"])


CHANGES: Final[Handlers] = {ResolveRange: resolve_range}
