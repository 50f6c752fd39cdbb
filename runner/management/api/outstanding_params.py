"""Adds a manual run's parameters to its item of outstanding work. They are evidence, so pages and viewers get none."""

import sqlite3

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.outstanding import OutstandingForm
from fencepost.runner.checkpoint.apply.follow_edit import trigger_values
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.permissions import may_read_output


def with_params(db: sqlite3.Connection, principal: Principal, item: OutstandingForm) -> OutstandingForm:
    if item.run_id is None or item.schedule is None:
        return item
    run = queries.run(db, item.run_id)
    if run is None or run.trigger_id is None or not may_read_output(principal, run):
        return item
    return replace(item, params=trigger_values(db, run) or UNSET)
