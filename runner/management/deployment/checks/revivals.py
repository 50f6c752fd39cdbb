"""Names the occurrences that a pruned schedule has missed, in the apply that revives it.

These are warnings and not cautions: `--strict` must not stand in the way of a rollback.
"""

import sqlite3
from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.common import ActionForm
from fencepost.runner.calendar import BadExpression, next_run, timing_of
from fencepost.runner.calendar.retiming import last_occurrence_ms
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.new_runs.dependency_edits import missed_successes, scheduled_ms
from fencepost.runner.checkpoint.apply.write_schedules import pause_after
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.tables import coverage, predecessors
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.deployment.checks.retiming import gap_of_revival, read_retiming
from fencepost.runner.management.forms.deployment_text import ApplyWarning, MissedWork
from fencepost.runner.schedule_spec import After, Manual, ScheduleSpec

_LAST_DELETION: Final = "SELECT at_ms, json_extract(fact, '$.reason') FROM events WHERE op = 'delete' AND why = ? ORDER BY at_ms DESC LIMIT 1"


class _Missed(NamedTuple):
    """The first and last occurrence that a schedule missed, and whether its new definition can backfill them."""

    first_ms: int
    last_ms: int
    can_backfill: bool


def revival_warnings(commit: Commit, op: Apply, plan: Deployment, spec: ScheduleSpec) -> Sequence[ApplyWarning]:
    """Warn if a definition revives a pruned schedule that would have run meanwhile, or leaves out required work."""
    row = plan.rows.get(spec.full_name)
    if row is None or row.deleted_ms is None or spec.is_rule or spec.shadow:
        return []
    left_out = _left_out_warnings(commit, op, plan, spec, row)
    missed = _read_missed(commit, spec, row, row.deleted_ms) if row.was_pruned else None
    if missed is None:
        return left_out
    spec = replace(spec, schedule_id=row.schedule_id)
    was_replaced = spec.full_name in plan.replaced or predecessors.ran_between(
        commit.tables, spec, row.deleted_ms, commit.now_ms, same_namespace=op.bounded
    )
    return [_describe(spec, missed, was_replaced=was_replaced), *left_out]


def _left_out_warnings(commit: Commit, op: Apply, plan: Deployment, spec: ScheduleSpec, row: Schedule) -> list[str]:
    """Warn if required work returns after its new time and before its old one, so that the period gets neither."""
    is_enabled, _ = pause_after(spec, row, commit.now_ms)
    if not is_enabled or spec.full_name in plan.replaced:  # a replacement is reviewed like any other retiming
        return []
    retiming = read_retiming(commit, spec, plan, {spec.full_name: spec})
    if retiming is None or isinstance(spec.trigger, After):
        return []
    if not (retiming.is_required or _leads_to_required_work(op, spec)):
        return []
    if (gap := gap_of_revival(retiming, commit.head)) is None:
        return []
    name, dropped, following = spec.qualified_name, format_timestamp(gap.dropped_ms), format_timestamp(gap.next_ms)
    advice = ActionForm(verb="trigger", schedule=name).advise_in_clause("to make up for it")
    return [
        f"{name}: required work is left out: it no longer runs at {dropped}, and next runs at {following}; {advice}"
    ]


def _leads_to_required_work(op: Apply, spec: ScheduleSpec) -> bool:
    """Return whether the apply declares a required dependant of a schedule. Its stored ones were removed with it."""
    trigger = After(spec.name)
    dependants = (each for each in op.schedules if each.trigger == trigger and each.namespace == spec.namespace)
    return any(each.required or _leads_to_required_work(op, each) for each in dependants)


def repeated_revival_warnings(db: sqlite3.Connection, row: Schedule) -> list[str]:
    """Return the warning again for a schedule that an earlier try of the same request revived.

    That try replaced the old definition, so this one is less exact, and advises no backfill that might repeat work.
    """
    deleted_ms, reason = db.execute(_LAST_DELETION, (row.spec.qualified_name,)).fetchone() or (0, None)
    if reason != "pruned" or not row.enabled or row.spec.shadow or row.spec.is_rule or row.defined_ms is None:
        return []
    span = f"--from {format_timestamp(deleted_ms)} --to {format_timestamp(row.defined_ms)}"
    if isinstance(row.spec.trigger, After):
        has_missed = coverage.left_by_pause_since(db, row.schedule_id, deleted_ms)[2] > 0
    else:
        is_retimed = row.retimed_ms == row.defined_ms
        has_missed = is_retimed or _missed_by_calendar(row.spec, row, deleted_ms, row.defined_ms) is not None
    name = row.spec.qualified_name
    warning = f"{name}: it may have missed occurrences while it was pruned; see `fencepost why {name} {span}`"
    return [warning] if has_missed else []


def _read_missed(commit: Commit, spec: ScheduleSpec, row: Schedule, deleted_ms: int) -> _Missed | None:
    if row.reached_max_runs or row.spec.shadow:
        return None
    # A pause would have stopped it anyway, for as long as that lasted.
    resumed_ms = deleted_ms if row.pruned_enabled else row.pruned_resume_ms
    if resumed_ms is None or resumed_ms > commit.now_ms:
        return None
    if not isinstance(row.spec.trigger, After):
        return _missed_by_calendar(spec, row, max(resumed_ms - 1, row.watermark_ms), commit.now_ms)
    upstream = coverage.upstream_of(commit.tables, row)
    if upstream is None:
        return None
    # The apply records only so many, but the warning names them all.
    oldest = missed_successes(commit, commit.tables, row, upstream, commit.displace_budget)
    newest = missed_successes(commit, commit.tables, row, upstream, 1, newest=True)
    times_ms = [scheduled_ms(run) for run in (*oldest, *newest)]
    if not times_ms:
        return None
    return _Missed(min(times_ms), max(times_ms), can_backfill=not isinstance(spec.trigger, Manual))


def _missed_by_calendar(spec: ScheduleSpec, row: Schedule, after_ms: int, until_ms: int) -> _Missed | None:
    is_same = has_same_times(spec, row)
    # A tombstone has lost its exclusions.
    followed = spec if is_same else replace(row.spec, exclude=spec.exclude, calendars=spec.calendars)
    try:
        timing = timing_of(followed, row.anchor_ms)
        first = next_run(timing, after_ms)
        if first is None or first.at_ms > until_ms:
            return None
        return _Missed(first.at_ms, last_occurrence_ms(timing, first.at_ms, until_ms), can_backfill=is_same)
    except BadExpression:  # the stored zone is not installed any more, and this apply may be the repair
        return None


def _describe(spec: ScheduleSpec, missed: _Missed, *, was_replaced: bool) -> ApplyWarning:
    name, first, last = spec.qualified_name, format_timestamp(missed.first_ms), format_timestamp(missed.last_ms)
    occurrences = f"the occurrence of {first}" if first == last else f"the occurrences from {first} to {last}"
    problem = f"{name}: it missed {occurrences} while it was pruned"
    if was_replaced:
        advice = "another schedule had its target meanwhile, so check the job's effects before you make up for that"
        return f"{problem}; {advice}"
    backfill = ActionForm(verb="backfill", schedule=name, first=first, last=last)
    return MissedWork(problem, backfill if missed.can_backfill else ActionForm(verb="trigger", schedule=name))
