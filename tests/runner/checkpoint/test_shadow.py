"""A shadow schedule stores only skips, which block nothing, cancel nothing and send no notification."""

from typing import Any

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, SetEnabled
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import At, Missed
from tests.support import rows
from tests.support.checkpoint import HOUR_MS, CheckpointDriver, owned_checkpoint, spec, webhook_checkpoint
from tests.support.history import read_history


def shadowed(driver: CheckpointDriver, *instants_ms: int) -> Any:
    """Put instants on record as the owner plans them in shadow."""
    driver.now_ms = instants_ms[-1]
    first, last, count = instants_ms[0], instants_ms[-1], len(instants_ms)
    result = driver.materialise(missed=(Missed(first, last, count, "shadow"),))
    assert result.kind == "done"
    return result


def row(driver: CheckpointDriver) -> Schedule:
    found = queries.schedule_named(driver.db, "demo", "tick")
    assert found is not None
    return found


def test_a_shadow_plan_with_runs_is_rejected() -> None:
    driver = owned_checkpoint(spec(shadow=True))
    driver.now_ms = 1_000
    assert driver.materialise(1_000).reason == "malformed_plan"
    assert read_history(driver.db, limit=10) == []


def test_an_open_run_continues_under_any_overlap_policy() -> None:
    driver = owned_checkpoint(spec(overlap="cancel_previous"))
    run_id = driver.admitted(1_000)
    driver.apply(spec(overlap="cancel_previous", shadow=True))
    shadowed(driver, 2_000, 3_000)
    assert driver.states(run_id) == ("Active", "Admitted")
    assert (row(driver).planned_runs, row(driver).slot_run_id) == (1, run_id)


def test_shadow_occurrences_are_not_notified() -> None:
    driver = webhook_checkpoint(spec(shadow=True), rows.rule("on-call", "missed", "overdue", "failed"))
    shadowed(driver, 1_000, 2_000)
    assert driver.db.execute("SELECT COUNT(*) FROM runs").fetchone() == (0,)
    assert row(driver).problem is None


def test_the_overdue_timer_starts_when_shadow_mode_ends() -> None:
    driver = owned_checkpoint(spec(expect_s=3_600, shadow=True))
    assert row(driver).overdue_ms is None
    for enabled in (False, True):
        driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled=enabled))
        assert row(driver).overdue_ms is None
    driver.now_ms = 9 * HOUR_MS
    driver.apply(spec(expect_s=3_600))
    assert row(driver).overdue_ms == 10 * HOUR_MS
    driver.apply(spec(expect_s=3_600, shadow=True))
    assert row(driver).overdue_ms is None


def test_an_at_time_within_shadow_mode_does_not_run_afterwards() -> None:
    driver = owned_checkpoint(spec(trigger=At((5_000, 9 * HOUR_MS)), shadow=True))
    driver.now_ms = 60_000
    late = schedule_spec.AnyOf((At((30_000,)), At((9 * HOUR_MS,))))
    assert driver.apply(spec(trigger=late)).kind == "done"
    assert row(driver).watermark_ms == 60_000


@pytest.mark.parametrize("in_shadow", [True, False])
def test_backfill_does_not_run_shadow_occurrences(in_shadow: bool) -> None:
    driver = owned_checkpoint(spec(shadow=True))
    shadowed(driver, 1_000, 2_000)
    if not in_shadow:
        driver.apply(spec())
    result = driver.do(Backfill(driver.operation(), "demo", "tick", row(driver).definition_revision, (1_000, 2_000)))
    if in_shadow:
        assert result.reason == "in_shadow"
    else:
        assert (result.detail["runs"], {each["why"] for each in result.detail["left"]}) == ([], {"shadow"})
