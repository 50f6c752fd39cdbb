"""Helpers for retention and pruning tests."""

from typing import Any

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Prune, Trigger
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access.events import ALL_EVENTS
from tests.support.checkpoint import HOUR_MS, SCHEDULE, CheckpointDriver, spec

DAY_MS = 24 * HOUR_MS
START_MS = 100 * DAY_MS
RETENTION_S = 3_600


def checkpoint_with_retention(*more: schedule_spec.ScheduleSpec, **changes: Any) -> CheckpointDriver:
    """Return an owned checkpoint at `START_MS` with the schedule `tick`, retained for `RETENTION_S`, and `more`."""
    driver = CheckpointDriver(now_ms=START_MS)
    driver.acquire()
    assert driver.apply(spec(retention_s=RETENTION_S, **changes), *more).kind == "done"
    return driver


def prune(
    driver: CheckpointDriver, before_ms: int | None = None, limit: int = 1_000, schedule_id: str = SCHEDULE
) -> OpResult:
    """Prune a schedule's history before `before_ms`, by default now, and assert success."""
    result = driver.do(Prune(schedule_id, driver.now_ms if before_ms is None else before_ms, limit))
    assert result.kind == "done", result
    return result


def schedule_row(driver: CheckpointDriver) -> Schedule:
    """Return the stored record of `demo/tick`."""
    found = queries.schedule_named(driver.db, "demo", "tick")
    assert found is not None
    return found


def finished_run(driver: CheckpointDriver, at_ms: int, *, succeeded: bool = True) -> str:
    """Create, admit and finish a run scheduled for `at_ms`; return its ID."""
    run_id = driver.admitted(at_ms)
    driver.finish(run_id, succeeded=succeeded)
    return run_id


def stored_run_ids(driver: CheckpointDriver) -> list[str]:
    return [run_id for (run_id,) in driver.db.execute("SELECT run_id FROM runs ORDER BY run_id")]


def count_run_rows(driver: CheckpointDriver, run_id: str) -> int:
    """Return a run's total number of run, attempt and event rows."""
    counted = (f"SELECT COUNT(*) FROM {table} WHERE run_id = ?" for table in ("runs", "attempts", ALL_EVENTS))
    return sum(driver.db.execute(each, (run_id,)).fetchone()[0] for each in counted)


def key_at(ms: int, n: int = 1) -> str:
    """Return the `n`th UUIDv7 idempotency key dated `ms`."""
    stamp = f"{ms:012x}"
    return f"{stamp[:8]}-{stamp[8:]}-7000-8000-{n:012x}"


def trigger(driver: CheckpointDriver, key: str, principal: str = "alice") -> OpResult:
    """Trigger `demo/tick` with an idempotency key."""
    return driver.do(Trigger(driver.operation(key, principal=principal), "demo", "tick"))
