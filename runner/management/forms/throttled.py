"""Names the rate or the limit per group for which a run waits."""

import sqlite3

from fencepost.models.runs import WaitingForm
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.tables.runs import grouped
from fencepost.runner.checkpoint.tables.runs.throttles import Throttles


def throttled_waiting_reason(db: sqlite3.Connection, run: Run) -> WaitingForm | None:
    """Return the exhausted limit of a Pending run's pool or group, if there is one."""
    throttles = Throttles.as_stored(db)
    room = None if run.is_notification else throttles.exhausted(run.pool, run.namespace, run.group_name)
    if room is None or room.limit is None:
        return None
    throttle, group = throttles.by_pool[run.pool], f"group {run.group_name!r} in pool {run.pool}"
    if room.limit != "group_full":
        subject, rate = (
            (f"pool {run.pool}", throttle.rate) if room.limit == "pool_rate" else (group, throttle.group_rate)
        )
        cause = "which counts as used up for one window after a restore" if room.is_restored else "which is used up"
        return WaitingForm(room.limit, f"the rate of {subject}: {rate}, {cause}")
    holder = grouped.first_holder(db, (run.pool, run.namespace, run.group_name or ""))
    assert holder is not None, "a group's limit is at least 1"
    state = "is running" if holder.is_active else "is not confirmed to have stopped"
    summary = f"a slot of {group}: its limit is {throttle.group_limit}, and run {holder.run_id} {state}"
    return WaitingForm(
        room.limit, summary, None if holder.is_active else f"fencepost show {holder.run_id}", holder.run_id
    )
