"""Finds a retiming that repeats a period which the schedule ran before it moved from another namespace.

A move creates a schedule without history, so the comparison of calendars knows of no run. Nothing links the two
schedules for certain, so this only warns, and skips nothing.
"""

from collections.abc import Iterator
from typing import Final

from fencepost.runner.calendar import BadExpression, next_run
from fencepost.runner.calendar.cron.wall import DAY_S
from fencepost.runner.calendar.periods import unbounded
from fencepost.runner.calendar.retiming import History, Repeat, compare_calendars, last_occurrence_ms
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.dependants import predecessors
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.management.deployment.checks.retiming import Retiming, find_repeat
from fencepost.runner.management.deployment.checks.retiming_findings import finding_of
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Finding

_LONGEST_PERIOD_MS: Final = 366 * DAY_S * 1000


def read_moved_run(context: Context, retiming: Retiming) -> int | None:
    """Return the last time before a schedule's creation, if a deleted schedule of another namespace ran its target then."""
    row = retiming.row
    if retiming.last is not None or retiming.is_only_delayed or not retiming.is_critical or row.deleted_ms is not None:
        return None
    created_ms = coverage_of(row).created_ms
    since_ms = max(created_ms - _LONGEST_PERIOD_MS, 0)
    # This query spares most schedules the search of their calendar.
    if not predecessors.ran_between(context.db, row.spec, since_ms, created_ms, same_namespace=False):
        return None
    if (at_ms := _last_time_between(retiming, since_ms, created_ms)) is None:
        return None
    found = coverage.first_run_of_target(context.db, context.commit.head, row.spec, [at_ms], same_namespace=False)
    if found is None:
        return None
    namespace, _, name = found[1].partition("/")
    visible = context.request.principal.namespaces
    if namespace == row.spec.namespace or (visible is not None and namespace not in visible):
        return None
    other = queries.schedule_named(context.db, namespace, name)
    # One that still exists is another tenant's.
    return at_ms if other is not None and other.deleted_ms is not None else None


def _last_time_between(retiming: Retiming, since_ms: int, until_ms: int) -> int | None:
    old = unbounded(retiming.old)
    try:
        first = next_run(old, since_ms)
        return None if first is None or first.at_ms > until_ms else last_occurrence_ms(old, first.at_ms, until_ms)
    except BadExpression:  # the stored zone is not installed any more, and this apply may be the repair
        return None


def check_moved_run(context: Context, retiming: Retiming, ran_ms: int | None) -> Iterator[Finding]:
    """Find the new occurrence that repeats the run which `read_moved_run` has found. This reads no table."""
    head = context.commit.head
    if ran_ms is None or find_repeat(retiming, head) is not None:
        return
    history = History(ran_ms, has_run=True, old_since_ms=coverage_of(retiming.row).retimed_ms)
    try:
        found = compare_calendars(retiming.old, retiming.new, history, head.now_ms, counts_origin=True)
    except BadExpression:  # as above
        return
    if isinstance(found, Repeat) and found.at_ms < found.start_ms:
        yield finding_of(retiming.spec, found)
