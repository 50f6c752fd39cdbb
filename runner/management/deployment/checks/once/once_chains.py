"""Reads the calendars of the schedules with `once` that an apply concerns. A dependant has that of its chain."""

from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from fencepost.models.once import Once
from fencepost.runner.calendar import BadExpression, Timing, timing_of
from fencepost.runner.checkpoint.apply.deployment.upstreams import with_current_upstreams
from fencepost.runner.checkpoint.apply.schedules.first_watermark import new_past_times, planning_start
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.management.deployment.checks.surplus import chain_after_apply
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.forms.due_times import scheduled_now_ms
from fencepost.runner.schedule_spec import After, ScheduleSpec


class Calendar(NamedTuple):
    """The times of a chain once an apply has committed.

    Attributes:
        root: the chain's first schedule.
        after_ms: it runs the occurrences after this time, which is in the past for a late `at`.
    """

    root: ScheduleSpec
    timing: Timing
    after_ms: int


class Member(NamedTuple):
    """A schedule with `once`, and its row if it has one."""

    spec: ScheduleSpec
    once: Once
    row: Schedule | None


def members_from(context: Context, spec: ScheduleSpec) -> Iterator[Member]:
    """Yield those that have `once`, among a definition and the stored schedules that go on following it."""
    row = context.plan.rows.get(spec.full_name)
    chain = (
        [(spec, row)] if row is None else chain_after_apply(context.commit, spec, row, context.plan, context.declared)
    )
    for definition, link in chain:
        if definition.once:
            yield Member(definition, definition.once, link)


def calendar_after_apply(context: Context, spec: ScheduleSpec) -> Calendar | None:
    """Return a definition's calendar; None if its chain is broken or invalid, which another check refuses."""
    commit = context.commit
    row = context.plan.rows.get(spec.full_name)
    for _ in range(MAX_CHAIN + 1):
        if not isinstance(spec.trigger, After):
            anchor_ms = planning_start(spec, row, commit.head, commit.version).anchor_ms
            now_ms = commit.now_ms if row is None else scheduled_now_ms(row, commit.now_ms)
            first_ms = min(new_past_times(spec, row, commit.head), default=now_ms + 1)
            with suppress(BadExpression):
                return Calendar(spec, timing_of(spec, anchor_ms, commit.now_ms), first_ms - 1)
            return None
        if (upstream := _upstream_after_apply(context, spec)) is None:
            return None
        spec, row = upstream
    return None


def _upstream_after_apply(context: Context, spec: ScheduleSpec) -> tuple[ScheduleSpec, Schedule | None] | None:
    assert isinstance(spec.trigger, After)
    name = (spec.namespace, spec.trigger.schedule)
    if name not in context.declared:  # it may be a former name
        (followed,) = with_current_upstreams(context.db, [spec], context.plan.new_names)
        assert isinstance(followed.trigger, After)
        name = (spec.namespace, followed.trigger.schedule)
    if name in context.declared:
        return context.declared[name], context.plan.rows.get(name)
    row = queries.schedule_named(context.db, *name)
    return None if row is None or row.deleted_ms is not None else (row.spec, row)


def stored_timing(context: Context, row: Schedule) -> Timing:
    """Return the calendar that a stored or deleted schedule has had until this apply."""
    root = coverage.root_of(context.db, row)
    return timing_of(root.spec, root.anchor_ms)
