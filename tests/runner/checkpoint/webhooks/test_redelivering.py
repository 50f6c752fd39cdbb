"""Redelivery on request."""

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.management_ops import MissedInstants, Redeliver, SetFrozen
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, DeleteEndpoint
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import idempotency_key
from tests.support.checkpoint import HOUR_MS, CheckpointDriver, owned_checkpoint, webhook_checkpoint, webhook_spec


def redeliver(driver: CheckpointDriver, run_id: str, *, succeeded: bool = False) -> OpResult:
    return driver.do(Redeliver(driver.operation(principal="olga"), (run_id,), succeeded=succeeded))


def ended(*, succeeded: bool = False) -> tuple[CheckpointDriver, str]:
    driver = webhook_checkpoint(webhook_spec(retry=schedule_spec.Retry(attempts=1)))
    run_id = driver.admitted(1_000)
    driver.now_ms = 2_000
    driver.finish(run_id, succeeded=succeeded)
    assert driver.run(run_id).state.value == ("Succeeded" if succeeded else "Failed")
    return driver, run_id


def test_a_failed_delivery_is_resent_with_the_same_key_and_a_new_day_long_deadline() -> None:
    driver, run_id = ended()
    before, driver.now_ms = driver.run(run_id), 30 * HOUR_MS
    assert redeliver(driver, run_id).detail == {"runs": [run_id], "left": []}
    run = driver.run(run_id)
    assert (run.ended_ms, run.start_deadline_ms, run.reopened_after) == (None, 54 * HOUR_MS + 1, 1)
    assert (run.holds_slot, run.concurrent, run.overlap_exempt) == (False, True, True)
    assert driver.claimable() == [run_id]
    assert driver.claim(run_id, 2).kind == "claimed"
    keys = {idempotency_key(each.schedule_id, each.occurrence) for each in (before, run)}
    assert len(keys) == 1


def test_redelivery_resets_retries() -> None:
    driver, run_id = ended()
    redeliver(driver, run_id)
    driver.claim(run_id, 2)
    driver.admit(run_id, 2, reservation="x2")
    driver.finish(run_id, 2, succeeded=False)
    assert driver.states(run_id) == ("Failed", "Failed", "Failed")


def test_a_delivery_that_was_never_sent_can_be_redelivered() -> None:
    driver = webhook_checkpoint()
    run_id = driver.create_run(1_000)
    driver.now_ms = 25 * HOUR_MS
    assert queries.expired_pending_run_ids(driver.db, driver.now_ms, 9) == [run_id]
    assert driver.claim(run_id).reason == "window_passed"
    assert driver.do(CloseOp(run_id)).detail["state"] == "Skipped"
    assert redeliver(driver, run_id).kind == "done"
    assert driver.claim(run_id).kind == "claimed"


def test_redelivering_a_success_must_be_explicit() -> None:
    driver, run_id = ended(succeeded=True)
    assert redeliver(driver, run_id).reason == "has_succeeded"
    assert redeliver(driver, run_id, succeeded=True).kind == "done"
    assert driver.run(run_id).state.value == "Pending"


def test_an_invalid_redelivery_is_rejected_and_changes_nothing() -> None:
    driver = owned_checkpoint()
    command = driver.admitted(1_000)
    driver.finish(command, succeeded=False)
    assert redeliver(driver, command).reason == "no_delivery"
    assert redeliver(driver, "absent").reason == "no_such_run"
    driver, run_id = ended()
    redeliver(driver, run_id)
    refused = redeliver(driver, run_id)
    assert (refused.reason, refused.detail["state"], refused.changed) == ("not_ended", "Pending", ())
    driver.cancel(run_id)
    driver.do(Delete(driver.operation(), "demo", "tick"))
    assert driver.do(DeleteEndpoint(driver.operation(), "demo", "ledger")).kind == "done"
    assert redeliver(driver, run_id).reason == "no_such_endpoint"


def test_a_redelivery_waits_while_frozen() -> None:
    driver, run_id = ended()
    driver.do(SetFrozen(driver.operation(), True))
    assert redeliver(driver, run_id).kind == "done"
    assert driver.claim(run_id, 2).reason == "frozen"


def test_a_late_result_from_before_the_redelivery_is_ignored() -> None:
    driver = webhook_checkpoint(webhook_spec(retry=schedule_spec.Retry(attempts=1)))
    run_id = driver.admitted(1_000)
    driver.now_ms += 61_000
    driver.lose(run_id, why="no_answer")
    redeliver(driver, run_id)
    assert driver.finish(run_id).reason == "not_awaited"
    assert driver.states(run_id) == ("Pending", "Failed")


def missed(driver: CheckpointDriver, first_ms: int, last_ms: int, *, until_ms: int | None = None) -> None:
    """Put a range of instants, one each second, on record as missed."""
    driver.now_ms = max(driver.now_ms, last_ms)
    count = (last_ms - first_ms) // 1_000 + 1
    gap = schedule_spec.Missed(first_ms, last_ms, count, "missed_window")
    assert driver.materialise(missed=(gap,), until_ms=until_ms or last_ms).detail["missed"] == count


def made_up_for(
    driver: CheckpointDriver, instants: tuple[int, ...], *left: tuple[int, int], first_ms: int = 1_000
) -> OpResult:
    schedule = queries.schedule_named(driver.db, "demo", "tick")
    assert schedule is not None
    rest = tuple(schedule_spec.Missed(a, b, (b - a) // 1_000 + 1, "missed_window") for a, b in left)
    part = MissedInstants(schedule.schedule_id, schedule.definition_revision, first_ms, instants, rest)
    return driver.do(Redeliver(driver.operation(principal="olga"), (), (part,)))


def ranges(driver: CheckpointDriver) -> list[tuple[int, int, int]]:
    return driver.db.execute("SELECT first_ms, last_ms, count FROM skips ORDER BY first_ms").fetchall()


def test_missed_occurrences_become_runs_and_leave_their_skip_range() -> None:
    driver = webhook_checkpoint()
    missed(driver, 1_000, 9_000)
    made = made_up_for(driver, (4_000, 5_000), (1_000, 3_000), (6_000, 9_000)).detail["runs"]
    assert [driver.run(run_id).scheduled_for_ms for run_id in made] == [4_000, 5_000]
    assert ranges(driver) == [(1_000, 3_000, 3), (6_000, 9_000, 4)]
    assert queries.counts_by_state(driver.db)["Skipped"] == 7
    assert driver.claimable() == sorted(made)
    lines = {row[:2] for row in driver.db.execute("SELECT line_revision, line_ordinal FROM skips")}
    assert len(lines) == 2, "each skip range has its own audit event"
    missed(driver, 10_000, 11_000)
    assert ranges(driver)[-1] == (10_000, 11_000, 2), "later misses start a new range"
    assert made_up_for(driver, (10_000, 11_000), first_ms=10_000).kind == "done"
    assert len(ranges(driver)) == 2


def test_a_stale_or_mismatched_skip_range_is_left_unchanged() -> None:
    driver = webhook_checkpoint()
    missed(driver, 1_000, 5_000)
    for instants, left in (
        ((1_000,), ((3_000, 5_000),)),
        ((1_000, 2_000), ((2_000, 5_000),)),
        ((1_000,), ()),
        ((), ((1_000, 5_000),)),
        ((1_000, 6_000), ((2_000, 5_000),)),
    ):
        assert made_up_for(driver, instants, *left).reason == "stale_plan", (instants, left)
    assert made_up_for(driver, (2_000,), (3_000, 5_000), first_ms=2_000).reason == "stale_plan"
    driver.apply(webhook_spec(body="new"))
    assert ranges(driver) == [(1_000, 5_000, 5)]


def test_one_invalid_run_does_not_block_the_other_redeliveries() -> None:
    driver, run_id = ended()
    result = driver.do(Redeliver(driver.operation(), ("absent", run_id)))
    assert (result.kind, result.detail["runs"]) == ("done", [run_id])
    assert result.detail["left"] == [{"run_id": "absent", "why": "no_such_run"}]
