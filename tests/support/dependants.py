"""Defines dependent schedules in a checkpoint, and reads their runs and skips."""

from typing import Any

from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After, ScheduleSpec
from tests.support.checkpoint import (
    CheckpointDriver,
    spec,
)
from tests.support.history import read_history


def after(name: str, of: str = "tick", **changes: Any) -> ScheduleSpec:
    return spec(name, trigger=After(of), schedule_id=f"id of {name}", **changes)


def row(driver: CheckpointDriver, name: str = "b") -> Schedule:
    found = queries.schedule_named(driver.db, "demo", name)
    assert found is not None
    return found


def record(driver: CheckpointDriver, name: str = "b") -> list[tuple[int | None, str, str | None]]:
    """Return the time, state and reason of a schedule's runs and skips, oldest first."""
    found = read_history(driver.db, schedule_id=row(driver, name).schedule_id, limit=100)[::-1]
    return [
        (each.scheduled_for_ms, each.state.value, each.reason)
        if isinstance(each, Run)
        else (each.first_ms, "Skipped", each.reason)
        for each in found
    ]


def succeed(driver: CheckpointDriver, run_id: str, n: int = 1) -> OpResult:
    if not queries.attempts(driver.db, run_id)[n - 1 :]:
        assert driver.claim(run_id, n).kind == "claimed"
        assert driver.admit(run_id, n, reservation=f"{run_id}.{n}").kind == "granted"
    return driver.finish(run_id, n)
