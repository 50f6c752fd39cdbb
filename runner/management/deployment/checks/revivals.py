"""Names the occurrences that a pruned schedule has missed, in the apply that revives it."""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.common import ActionForm
from fencepost.runner.calendar import BadExpression, next_run, timing_of
from fencepost.runner.calendar.timing import last_run_ms
from fencepost.runner.checkpoint.apply.dependants.dependency_edits import missed_successes, scheduled_ms
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.tables.dependants import predecessors
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.schedule_spec import After, Manual, ScheduleSpec

_LAST_DELETION: Final = "SELECT at_ms, json_extract(fact, '$.reason') FROM events WHERE op = 'delete' AND why = ? ORDER BY at_ms DESC LIMIT 1"


class _Missed(NamedTuple):
    """The first and last occurrence that a schedule missed, and whether its new definition can backfill them."""

    first_ms: int
    last_ms: int
    can_backfill: bool


def check_revivals(context: Context, specs: Sequence[ScheduleSpec]) -> Iterator[Finding]:
    """Find the pruned schedules that would have run meanwhile."""
    commit, op, plan = context.commit, context.op, context.plan
    for spec in specs:
        row = plan.rows.get(spec.full_name)
        if row is None or row.deleted_ms is None or spec.is_rule or spec.shadow:
            continue
        if row.was_pruned and (missed := _read_missed(context, spec, row, row.deleted_ms)):
            revived = replace(spec, schedule_id=row.schedule_id)
            was_replaced = spec.full_name in plan.replaced or predecessors.ran_between(
                commit.tables, revived, row.deleted_ms, commit.now_ms, same_namespace=op.bounded
            )
            yield _finding_of(spec, missed, was_replaced=was_replaced)


def recheck_revivals(context: Context, specs: Sequence[ScheduleSpec]) -> Iterator[Finding]:
    """The earlier try replaced the old definition, so this is less exact, and advises no backfill that might repeat work."""
    for spec in specs:
        row = context.applied_row(spec, "revived")
        if row is None or not row.enabled or spec.shadow or spec.is_rule or row.defined_ms is None:
            continue
        deleted_ms, reason = context.db.execute(_LAST_DELETION, (spec.qualified_name,)).fetchone() or (0, None)
        if reason == "pruned" and _may_have_missed(context.db, row, deleted_ms, row.defined_ms):
            facts = {"first": format_timestamp(deleted_ms), "last": format_timestamp(row.defined_ms)}
            yield Finding(Code.MAY_HAVE_MISSED, spec.qualified_name, facts)


def _may_have_missed(db: sqlite3.Connection, row: Schedule, deleted_ms: int, revived_ms: int) -> bool:
    if isinstance(row.spec.trigger, After):
        return coverage.left_by_pause_since(db, row.schedule_id, deleted_ms)[2] > 0
    is_retimed = (row.retimed_ms or 0) >= revived_ms
    return is_retimed or _missed_by_calendar(row.spec, row, deleted_ms, revived_ms) is not None


def _read_missed(context: Context, spec: ScheduleSpec, row: Schedule, deleted_ms: int) -> _Missed | None:
    commit = context.commit
    if row.reached_max_runs or row.spec.shadow:
        return None
    # A pause would have stopped it anyway, for as long as that lasted.
    resumed_ms = deleted_ms if row.pruned_enabled else row.pruned_resume_ms
    if resumed_ms is None or resumed_ms > commit.now_ms:
        return None
    if not isinstance(row.spec.trigger, After):
        after_ms, has_cutover = max(resumed_ms - 1, row.watermark_ms), spec.full_name in context.decisions
        missed = _missed_by_calendar(spec, row, after_ms, _passed_until_ms(context, spec))
        return missed and missed._replace(can_backfill=missed.can_backfill or has_cutover)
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


def _passed_until_ms(context: Context, spec: ScheduleSpec) -> int:
    """Return the last scheduled time that a revival passes over. `shift` may have made a future one due meanwhile."""
    if spec.shift:
        with suppress(BadExpression):  # the apply refuses it, and gives the reason
            return max(context.commit.now_ms, context.row_after(spec).watermark_ms)
    return context.commit.now_ms


def _missed_by_calendar(spec: ScheduleSpec, row: Schedule, after_ms: int, until_ms: int) -> _Missed | None:
    is_same = has_same_times(spec, row)
    # A tombstone has lost its exclusions.
    followed = spec if is_same else replace(row.spec, exclude=spec.exclude, calendars=spec.calendars)
    try:
        timing = timing_of(followed, row.anchor_ms, splice=row.splice)
        first = next_run(timing, after_ms)
        if first is None or first.at_ms > until_ms:
            return None
        return _Missed(first.at_ms, last_run_ms(timing, first.at_ms, until_ms) or first.at_ms, can_backfill=is_same)
    except BadExpression:  # the stored zone is not installed any more, and this apply may be the repair
        return None


def _finding_of(spec: ScheduleSpec, missed: _Missed, *, was_replaced: bool) -> Finding:
    name, first, last = spec.qualified_name, format_timestamp(missed.first_ms), format_timestamp(missed.last_ms)
    facts = {"first": first, "last": last}
    if was_replaced:
        return Finding(Code.MISSED_WHILE_REPLACED, name, facts)
    backfill = ActionForm(verb="backfill", schedule=name, first=first, last=last)
    action = backfill if missed.can_backfill else ActionForm(verb="trigger", schedule=name)
    return Finding(Code.MISSED_WHILE_PRUNED, name, facts, action)
