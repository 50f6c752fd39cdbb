"""Adds parameters and arguments to an item of outstanding work. They are evidence, so pages and viewers get none."""

import sqlite3

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.once import PERIOD_HELD
from fencepost.models.outstanding.outstanding_work import OutstandingForm
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.apply.rerun.follow_edit import trigger_values
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Run, SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.once import period_holders
from fencepost.runner.management.api.access.permissions import may_read_arguments, may_read_output
from fencepost.runner.management.forms.argument_text import describe_arguments
from fencepost.worker.protocol import Target


def with_params(db: sqlite3.Connection, principal: Principal, item: OutstandingForm) -> OutstandingForm:
    if item.schedule is None:
        return item
    item = with_arguments(db, principal, item)
    run = None if item.run_id is None else queries.run(db, item.run_id)
    if run is None or run.trigger_id is None or not may_read_output(principal, run):
        return item
    return replace(item, params=trigger_values(db, run) or UNSET)


def _skip_of(db: sqlite3.Connection, item: OutstandingForm) -> SkipRange | None:
    schedule, at_ms = queries.schedule_named(db, item.namespace, item.schedule or ""), parse_utc_ms(item.at)
    return None if schedule is None or at_ms is None else queries.skip_at(db, schedule.schedule_id, at_ms)


def with_arguments(db: sqlite3.Connection, principal: Principal, item: OutstandingForm) -> OutstandingForm:
    """Add the arguments of work that was skipped for its period, and those of the run that holds it."""
    if not any(each.code == PERIOD_HELD and each.upstream is None for each in item.reasons):
        return item
    record = _skip_of(db, item) if item.run_id is None else queries.run(db, item.run_id)
    if record is None:
        return item
    commit = Commit.read_only(db, 0, VERSION)
    (schedule,) = commit.cache.load_schedules([record.schedule_id])
    blocked = period_holders.find_block(commit, schedule, record)
    if blocked is None or not may_read_arguments(principal, schedule.spec):
        return item
    holder = period_holders.holder_run(commit, blocked.judgement.holder)
    own, theirs = (_readable_target(commit, principal, each) for each in (record, holder))
    return replace(
        item,
        arguments=UNSET if own is None else describe_arguments(own, theirs),
        holder_arguments=UNSET if theirs is None else describe_arguments(theirs, own),
    )


def _readable_target(commit: Commit, principal: Principal, record: Run | SkipRange | None) -> Target | None:
    if record is None or (isinstance(record, Run) and not may_read_output(principal, record)):
        return None
    return period_holders.target_of(commit, record)
