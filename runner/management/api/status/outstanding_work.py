"""Adds outstanding work to a status: its totals, its oldest items, and its first groups."""

import sqlite3
from functools import partial
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.common import MAX_LISTED
from fencepost.models.outstanding.outstanding_work import OutstandingGroupForm
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.checkpoint.records import Run, SkipRange
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.outstanding.outstanding_rows import Group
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


def scan_outstanding(
    form: StatusForm, principal: Principal, now_ms: int, is_running: IsStillRunning
) -> Sliced[StatusForm]:
    """Add the outstanding work. Advice takes a millisecond or more, so each item has a slice to itself."""
    groups, counts = yield from outstanding_rows.scan_groups(principal.namespaces, MAX_LISTED + 1)
    if not groups:
        return form
    db = yield
    keys = outstanding_rows.oldest(db, principal.namespaces, MAX_ITEMS + 1)
    records = [outstanding_rows.record_at(db, key) for key in keys[:MAX_ITEMS]]
    describe = partial(
        describe_if_outstanding, db, is_running=is_running, version=form.cluster_version, upstreams=UpstreamAdvice()
    )
    page, items, forms = OutstandingPage(db, records, describe), [], []
    for record in records:
        db = yield
        if item := page.describe(record):
            items.append(with_params(db, principal, item))
    for group in groups[:MAX_LISTED]:
        db = yield
        if (newest := outstanding_rows.newest(db, group)) is not None:
            described = group_form(db, group, *newest, now_ms)
            forms.append(replace(described, latest=describe(newest[1]) or described.latest))
    is_cut = {"outstanding": len(keys) > MAX_ITEMS, "outstanding_groups": len(groups) > MAX_LISTED}
    truncated = sorted([*form.truncated, *(name for name, applies in is_cut.items() if applies)])
    return replace(form, outstanding=items, outstanding_counts=counts, outstanding_groups=forms, truncated=truncated)


def group_form(
    db: sqlite3.Connection, group: Group, revision: int, record: Run | SkipRange, now_ms: int
) -> OutstandingGroupForm:
    """Describe a group from its `outstanding_rows.newest`, without advice."""
    since_ms = outstanding_rows.since_ms(db, group)
    return replace(
        group_without_advice(db, group, revision, record, now_ms),
        since=format_timestamp(since_ms) if since_ms else None,
        run=latest_run_form(db, record, now_ms) if isinstance(record, Run) else None,
    )
