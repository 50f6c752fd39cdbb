"""`disable --hold` keeps every run of a schedule from starting until the pause ends."""

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp, FenceOp
from fencepost.runner.checkpoint.ops.management_ops import CancelOp, Rerun
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, Delete, EndPause, SetEnabled, Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs import set_aside
from fencepost.runner.checkpoint.tables.status import schedule_health
from fencepost.runner.schedule_spec import Retry
from tests.support import rows
from tests.support.checkpoint import (
    HOUR_MS,
    SCHEDULE,
    owned_checkpoint,
    rendered_events,
    spec,
    webhook_checkpoint,
    webhook_spec,
)

RETRIED = {"retry": Retry(attempts=2, backoff_ms=0)}
each_queue = pytest.mark.parametrize(
    "definition",
    [spec(**RETRIED), spec(overlap="allow", **RETRIED), webhook_spec(**RETRIED)],
    ids=["slot", "concurrent", "webhook"],
)


def switch(driver, *, enabled=False, name="tick", **options):
    return driver.do(SetEnabled(driver.operation(), "demo", name, enabled, **options))


def backfill(driver, *instants_ms):
    revision = queries.schedule(driver.db, SCHEDULE).definition_revision
    return driver.do(Backfill(driver.operation(), "demo", "tick", revision, instants_ms))


def with_backfill():
    """Return a checkpoint with two backfilled runs, and their IDs."""
    driver = owned_checkpoint()
    driver.now_ms = 3_000
    driver.materialise()
    return driver, backfill(driver, 1_000, 2_000).detail["runs"]


@each_queue
def test_a_running_job_finishes_and_its_retry_waits_for_enable(definition):
    driver = webhook_checkpoint(definition)
    run_id = driver.admitted()
    switch(driver, hold=True)
    assert driver.admit(run_id).again, "a permit that was granted stays valid"
    driver.finish(run_id, succeeded=False)
    driver.now_ms += 2 * HOUR_MS
    assert (driver.claimable(), driver.claim(run_id, 2).reason) == ([], "schedule_held")
    switch(driver, enabled=True)
    assert (driver.claimable(), driver.claim(run_id, 2).kind) == ([run_id], "claimed")


@each_queue
def test_a_claimed_run_gets_no_permit_and_loses_no_attempt(definition):
    driver = webhook_checkpoint(replace(definition, retry=Retry(attempts=1)))
    run_id = driver.create_run()
    driver.claim(run_id)
    switch(driver, hold=True)
    assert driver.admit(run_id).reason == "schedule_held"
    driver.do(FenceOp(run_id, 1, "denied", "w1"))
    switch(driver, enabled=True)
    driver.now_ms += 60_000
    assert (driver.claim(run_id, 2).kind, driver.admit(run_id, 2).kind) == ("claimed", "granted")


def test_a_backfill_outlasts_a_hold_that_expires():
    driver, (first, _) = with_backfill()
    switch(driver, hold=True, until_ms=48 * HOUR_MS)
    driver.now_ms = 48 * HOUR_MS
    assert (driver.claimable(), driver.do(CloseOp(first)).reason) == ([], "window_open")
    driver.do(EndPause(SCHEDULE))
    assert driver.claimable() == [first]


def test_a_pause_without_a_hold_counts_the_runs_that_can_still_start():
    driver, (first, second) = with_backfill()
    driver.claim(first)
    detail = switch(driver).detail
    assert (detail["open_runs"], detail["pending_runs"], "held" in detail) == (2, 1, False)
    assert driver.admit(first).kind == "granted"
    driver.finish(first)
    assert driver.do(Delete(driver.operation(), "demo", "tick")).detail["pending_runs"] == 1
    assert driver.claimable() == [second]


def test_only_enabling_ends_a_hold():
    driver, _ = with_backfill()
    switch(driver)
    assert [switch(driver, hold=True).detail["unchanged"] for _ in range(2)] == [False, True]
    assert switch(driver).detail["held"] is switch(driver, until_ms=HOUR_MS).detail["held"] is True
    driver.apply(spec(overlap="allow"))
    driver.restore()
    assert queries.schedule(driver.db, SCHEDULE).is_held
    audited = [event.why for event in rendered_events(driver.db, run_id=None, limit=99) if event.op == "disable"]
    held = "demo/tick, suspending its runs"
    assert audited == [f"{held}, until 1970-01-01T01:00:00Z", held, "demo/tick"]


def test_a_held_schedule_refuses_new_runs_and_holds_reruns():
    driver = owned_checkpoint()
    run_id = driver.admitted(2_000)
    driver.finish(run_id, succeeded=False)
    switch(driver, hold=True)
    assert driver.do(Trigger(driver.operation(), "demo", "tick")).reason == "schedule_held"
    assert backfill(driver, 1_000).reason == "schedule_held"
    assert driver.do(Rerun(driver.operation(), run_id)).kind == "done"
    assert driver.claimable() == []


@pytest.mark.parametrize("launched", [False, True])
def test_deleting_never_releases_held_runs(launched):
    driver = owned_checkpoint(spec(**RETRIED))
    run_id = driver.admitted() if launched else driver.create_run()
    switch(driver, hold=True)
    assert driver.do(Delete(driver.operation(), "demo", "tick")).reason == "holds_runs"
    driver.cancel(run_id)
    assert driver.do(Delete(driver.operation(), "demo", "tick")).kind == "done"
    driver.apply(spec())
    assert not queries.schedule(driver.db, SCHEDULE).is_held


@pytest.mark.parametrize("define", [spec, webhook_spec])
def test_held_runs_do_not_hide_those_of_other_schedules(define):
    driver = webhook_checkpoint(define(overlap="allow"), define("other", overlap="allow"))
    driver.now_ms = 1_000 * (set_aside.MAX_PASSED_OVER + 20)
    driver.materialise(*range(1_000, driver.now_ms, 1_000))
    switch(driver, hold=True)
    (other,) = driver.materialise(driver.now_ms, name="other").detail["runs"]
    assert driver.claimable() == [other]


def test_a_held_rule_keeps_its_notifications():
    driver = webhook_checkpoint(spec(), rows.rule("on-call", "failed"))
    driver.finish(driver.admitted(), succeeded=False)
    driver.now_ms += 60_000
    switch(driver, name="on-call", hold=True)
    assert driver.claimable() == []
    switch(driver, name="on-call", enabled=True)
    assert len(driver.claimable()) == 1


def test_held_runs_are_not_late():
    driver, _ = with_backfill()
    due_ms = []
    for options in ({}, {"hold": True}):
        switch(driver, **options)
        due_ms += [each.due_ms for each in schedule_health.by_name(driver.db, None, ("", ""), 9)]
    assert due_ms == [1_000, None]


def test_a_cancellation_limited_to_pending_runs_stops_no_job():
    driver, (first, second) = with_backfill()
    driver.claim(first)
    driver.admit(first)
    results = [driver.do(CancelOp(driver.operation(), run_id, only_pending=True)) for run_id in (first, second)]
    assert [result.reason for result in results] == ["not_pending", None]
    assert (driver.states(first), driver.states(second)) == (("Active", "Admitted"), ("Cancelled",))
