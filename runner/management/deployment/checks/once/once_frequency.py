"""Refuses an apply that makes a schedule with `once` due twice in a period."""

from collections.abc import Generator, Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.once import Per
from fencepost.runner.calendar import BadExpression, Timing
from fencepost.runner.calendar.due_twice import find_due_twice
from fencepost.runner.management.deployment.checks.once.once_chains import (
    Calendar,
    Member,
    calendar_after_apply,
    members_from,
    stored_timing,
)
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.schedule_spec import After, ScheduleSpec

_DECIDING_KEYS: Final = (
    *("trigger", "timezone", "dst_gap", "dst_fold", "exclude", "calendars", "start_ms", "end_ms"),
    "once",
)


class Search(NamedTuple):
    """A schedule whose calendar or `per` is new."""

    member: Member
    calendar: Calendar


def may_need_search(context: Context, spec: ScheduleSpec) -> bool:
    """Return False if neither a definition nor its stored dependants can have a new calendar under `once`."""
    row = context.plan.live_row(spec)
    if row is None:
        return bool(spec.once)
    return any(getattr(spec, key) != getattr(row.spec, key) for key in _DECIDING_KEYS)


def read_searches(context: Context, spec: ScheduleSpec) -> Iterator[Search]:
    """Yield what to search for a definition and its stored dependants."""
    members = list(members_from(context, spec))
    calendar = calendar_after_apply(context, spec) if members else None
    if calendar is not None:  # the former times were searched when they were applied
        calendar = calendar._replace(timing=replace(calendar.timing, splice=None))
    for member in members:
        if calendar is not None and not _was_accepted(context, member, calendar):
            yield Search(member, calendar)


def _was_accepted(context: Context, member: Member, calendar: Calendar) -> bool:
    """Return whether an earlier apply has searched this calendar. The passing of time must not block a deployment."""
    row = member.row
    if row is None or row.deleted_ms is not None or not row.spec.once or row.spec.once.per != member.once.per:
        return False
    return stored_timing(context, row) == replace(calendar.timing, defined_ms=None)


def check_due_twice(searches: Sequence[Search]) -> Generator[None, object, list[Finding]]:
    """Return the first refusal, if any, yielding between short steps. Equal calendars are searched once."""
    searched: set[tuple[Timing, Per]] = set()
    for member, calendar in searches:
        if (calendar.timing, member.once.per) in searched:
            continue
        searched.add((calendar.timing, member.once.per))
        try:
            found = yield from find_due_twice(calendar.timing, member.once.per, calendar.after_ms)
        except BadExpression:  # the stored zone of its upstream is not installed any more
            continue
        if found is not None:
            upstream = calendar.root.qualified_name if isinstance(member.spec.trigger, After) else None
            return [Finding(Code.DUE_TWICE, member.spec.qualified_name, {"text": found.describe(upstream)})]
        yield
    return []
