"""Reads the calendars of the schedules with `once` that an apply concerns. A dependant has that of its chain."""

from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from fencepost.models.once import Once
from fencepost.runner.calendar import BadExpression, Timing, timing_of
from fencepost.runner.checkpoint.apply.schedules.first_watermark import new_past_times
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.management.deployment.checks.chains import chain_after_apply, root_after_apply
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.forms.due_times import scheduled_now_ms
from fencepost.runner.planning.edited_rows import edited_row
from fencepost.runner.schedule_spec import ScheduleSpec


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
    chain = [(spec, row)] if row is None else chain_after_apply(context, spec, row)
    for definition, link in chain:
        if definition.once:
            yield Member(definition, definition.once, link)


def calendar_after_apply(context: Context, spec: ScheduleSpec) -> Calendar | None:
    """Return a definition's calendar; None if its chain is broken or invalid, which another check refuses."""
    if (root := root_after_apply(context, spec)) is None:
        return None
    (spec, row), head = root, context.commit.head
    edited = edited_row(row, spec, head, context.cutover_of(spec))
    now_ms = head.now_ms if row is None else scheduled_now_ms(row, head.now_ms)
    first_ms = min(new_past_times(spec, row, head), default=max(now_ms, edited.watermark_ms) + 1)
    with suppress(BadExpression):
        return Calendar(spec, timing_of(spec, edited.anchor_ms, head.now_ms, splice=edited.splice), first_ms - 1)
    return None


def stored_timing(context: Context, row: Schedule) -> Timing:
    """Return the calendar that a stored or deleted schedule has had until this apply."""
    root = coverage.root_of(context.db, row)
    return timing_of(root.spec, root.anchor_ms)
