"""Finds the definitions that have no run left, are due at once, or outlast the calendar that they exclude."""

import sqlite3
from collections.abc import Iterator, Sequence

from fencepost.runner.calendar import BadExpression, check_timing, next_run, timing_of
from fencepost.runner.checkpoint.apply.schedules import first_watermark
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.definitions.schedule import calendar_warnings
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.management.forms.due_times import past_until_ms
from fencepost.runner.schedule_spec import (
    After,
    AnyOf,
    At,
    Manual,
    OnEvents,
    ScheduleSpec,
    at_times,
    max_lateness_ms,
    recurring_part,
)


def check_calendar_ends(context: Context, specs: Sequence[ScheduleSpec]) -> Iterator[Finding]:
    for text in calendar_warnings(specs, context.state.stored_head.now_ms):
        yield Finding(Code.ENDING_CALENDAR, facts={"text": text})


def check_past_times(context: Context, specs: Sequence[ScheduleSpec]) -> Iterator[Finding]:
    """Find the definitions with new `at` times in the past."""
    for spec in specs:
        row = context.continued_row(spec)
        past_ms = first_watermark.new_past_times(spec, row, context.commit.head)
        if (cutover := context.cutover_of(spec)) is not None and recurring_part(spec.trigger) == spec.trigger:
            past_ms = [at_ms for at_ms in past_ms if at_ms > cutover.splice.after_ms]
        if past_ms:
            yield _finding_of_past_times(spec, row, past_ms)


def recheck_past_times(context: Context, specs: Sequence[ScheduleSpec]) -> Iterator[Finding]:
    for spec in specs:
        row = context.applied_row(spec, "created", "revived", "changed")
        if row is not None and (past_ms := _applied_past_times(context.db, row)):
            yield _finding_of_past_times(spec, row, past_ms)


def _applied_past_times(db: sqlite3.Connection, row: Schedule) -> list[int]:
    """Return the `at` times that were past when the definition was applied, and that it ran or has yet to plan."""

    def has_run(at_ms: int) -> bool:
        found = queries.run_or_skip_at(db, row.schedule_id, at_ms)
        return isinstance(found, Run) and found.schedule_revision == row.definition_revision

    if row.spec.shadow or row.defined_ms is None:
        return []
    past = sorted(at_ms for at_ms in at_times(row.spec.trigger) if at_ms <= row.defined_ms)
    return [at_ms for at_ms in past if at_ms > row.watermark_ms or has_run(at_ms)]


def _finding_of_past_times(spec: ScheduleSpec, row: Schedule | None, past_ms: Sequence[int]) -> Finding:
    is_paused = row is not None and row.deleted_ms is None and not row.enabled
    code = Code.PAST_TIME_WHILE_PAUSED if is_paused else Code.PAST_TIME
    return Finding(code, spec.qualified_name, {"first": format_timestamp(past_ms[0]), "others": len(past_ms) - 1})


def check_future_run(context: Context, spec: ScheduleSpec) -> Iterator[Finding]:
    """Find a new or changed time-based schedule that has no occurrence left."""
    if context.is_unchanged(spec) or isinstance(spec.trigger, After | Manual | OnEvents):
        return
    row = context.continued_row(spec)
    if row is not None and row.was_pruned and (row.spec.trigger, row.spec.end_ms) == (spec.trigger, spec.end_ms):
        return  # a rollback may bring back a schedule that has ended
    head = context.state.stored_head
    if row is not None and row.deleted_ms is None and past_until_ms(row, head.now_ms) < head.now_ms:
        return  # an occurrence still waits for its shifted time
    # Past `at` times still run within the catch-up window.
    parts = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else (spec.trigger,)
    after_ms = head.now_ms - (max_lateness_ms(spec) + 1 if any(isinstance(part, At) for part in parts) else 0)
    anchor_ms = first_watermark.planning_start(spec, row, head, context.commit.version).anchor_ms
    try:
        check_timing(timing_of(spec, anchor_ms, head.now_ms), after_ms)
    except BadExpression as error:
        # A schedule that has ended stays in its file or code, and must not block an apply.
        code = Code.ENDED if stays_ended(spec, row, head.now_ms) else Code.NO_FUTURE_RUN
        yield Finding(code, spec.qualified_name, {"text": str(error)})


def stays_ended(spec: ScheduleSpec, row: Schedule | None, now_ms: int) -> bool:
    """Return whether a stored or pruned schedule has no occurrence left, and gets none from this definition."""
    if row is None or (row.deleted_ms is not None and not row.was_pruned):
        return False
    if not {*at_times(spec.trigger)} <= {*at_times(row.spec.trigger)}:
        return False  # a new time is meant to run, even if it is past
    return all(has_ended(each, row, now_ms) for each in (row.spec, spec))


def has_ended(spec: ScheduleSpec, row: Schedule, now_ms: int) -> bool:
    if spec.max_runs is not None and row.planned_runs >= spec.max_runs:
        return True
    if isinstance(spec.trigger, After | Manual | OnEvents):
        return spec.end_ms is not None and spec.end_ms < now_ms
    is_bounded = spec.end_ms is not None or bool(at_times(spec.trigger))
    return is_bounded and next_run(timing_of(spec, row.anchor_ms, now_ms), now_ms) is None
