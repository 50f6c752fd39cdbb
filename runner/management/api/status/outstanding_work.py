"""Describes outstanding work for a status: its groups, and the advice on its oldest items."""

import sqlite3
from collections.abc import Iterator
from functools import partial
from typing import Final, cast

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.outstanding.outstanding_work import OutstandingGroupForm, Stage
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.checkpoint.records import Run, SkipRange
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.outstanding.outstanding_rows import TASK_PREFIX, Group
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.outstanding.outstanding_items import (
    UpstreamAdvice,
    describe_if_outstanding,
    group_without_advice,
)
from fencepost.runner.management.advice.outstanding.outstanding_lists import OutstandingPage
from fencepost.runner.management.advice.ports import IsStillRunning
from fencepost.runner.management.api.outstanding.outstanding_params import with_params
from fencepost.runner.management.forms.interruptions import latest_run_form

MAX_ITEMS: Final = 20


def group_forms(db: sqlite3.Connection, namespace: str, work: str, now_ms: int) -> Iterator[OutstandingGroupForm]:
    """Describe the groups of a schedule or task, without advice."""
    for group in outstanding_rows.groups_of_work(db, namespace, work):
        newest, since_ms = outstanding_rows.newest(db, group), outstanding_rows.since_ms(db, group)
        assert newest is not None, "a group's total is deleted with its last entry"
        revision, record = newest
        yield replace(
            group_without_advice(db, group, revision, record, now_ms),
            since=format_timestamp(since_ms) if since_ms else None,
            run=latest_run_form(db, record, now_ms) if isinstance(record, Run) else None,
        )


def latest_record(db: sqlite3.Connection, form: OutstandingGroupForm) -> Run | SkipRange | None:
    """Return the record of a group's `latest`; None if the group has changed since it was described."""
    group = Group(form.namespace, form.schedule_id or TASK_PREFIX + form.name, cast("Stage", form.stage), form.count)
    newest = outstanding_rows.newest(db, group)
    return newest[1] if newest is not None and newest[0] == form.revision else None


def scan_advice(form: StatusForm, principal: Principal, is_running: IsStillRunning) -> Sliced[StatusForm]:
    """Add the oldest items, and advice to each group. Advice takes a millisecond or more, so each has its own slice."""
    db = yield
    keys = outstanding_rows.oldest(db, principal.namespaces, MAX_ITEMS + 1)
    records = [outstanding_rows.record_at(db, key) for key in keys[:MAX_ITEMS]]
    describe = partial(
        describe_if_outstanding, db, is_running=is_running, version=form.cluster_version, upstreams=UpstreamAdvice()
    )
    page, items, groups = OutstandingPage(db, records, describe), [], []
    for record in records:
        db = yield
        if item := page.describe(record):
            items.append(with_params(db, principal, item))
    for group in form.outstanding_groups:
        latest = latest_record((yield), group)
        groups.append(replace(group, latest=(latest is not None and describe(latest)) or group.latest))
    truncated = sorted([*form.truncated, "outstanding"]) if len(keys) > MAX_ITEMS else form.truncated
    return replace(form, outstanding=items, outstanding_groups=groups, truncated=truncated)
