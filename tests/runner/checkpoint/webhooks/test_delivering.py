"""Deliveries run concurrently, are retried until their deadline, and use the endpoint's current definition."""

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, DeleteEndpoint, Trigger
from fencepost.runner.checkpoint.records import Endpoint
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.forms.fact_text import evidence_lines
from fencepost.worker.protocol import CannotTell, Finish
from tests.support.checkpoint import HOUR_MS, CheckpointDriver, spec, webhook_checkpoint, webhook_spec
from tests.support.rows import endpoint

MINUTE_MS = 60_000


def due(driver: CheckpointDriver, *due_ms: int) -> list[str]:
    driver.now_ms = max(driver.now_ms, *due_ms)
    runs = driver.materialise(*due_ms).detail["runs"]
    assert isinstance(runs, list)
    return runs


def sent(driver: CheckpointDriver, run_id: str, n: int = 1) -> None:
    """Have a try claimed and permitted."""
    assert driver.claim(run_id, n).kind == "claimed"
    assert driver.admit(run_id, n, reservation=f"{run_id}.{n}").kind == "granted"


def answered(driver: CheckpointDriver, run_id: str, status: int, n: int = 1, **fields: object) -> OpResult:
    ok = 200 <= status < 300
    how = {"succeeded": ok, "reason": None if ok else "http", "exit_code": None, "http_status": status}
    return driver.report(Finish, run_id, n, **{**how, "ended_ms": driver.now_ms, **fields})


def tried(driver: CheckpointDriver, run_id: str, status: int, n: int = 1, **fields: object) -> None:
    driver.now_ms = max(driver.now_ms, driver.run(run_id).not_before_ms)
    sent(driver, run_id, n)
    answered(driver, run_id, status, n, **fields)


def row(driver: CheckpointDriver, name: str = "ledger") -> Endpoint:
    found = queries.endpoint(driver.db, "demo", name)
    assert found is not None
    return found


def test_deliveries_run_concurrently_and_hold_no_overlap_slot() -> None:
    driver = webhook_checkpoint()
    runs = due(driver, 1_000, 2_000, 3_000)
    assert (len(runs), driver.claimable()) == (3, sorted(runs))
    for run_id in runs:
        sent(driver, run_id)
    assert len(due(driver, 4_000)) == 1
    schedule = queries.schedule_named(driver.db, "demo", "tick")
    assert schedule is not None
    assert schedule.slot_run_id is None


def test_a_delivery_is_retried_until_its_deadline_with_jittered_backoff() -> None:
    driver = webhook_checkpoint()
    (run_id,) = due(driver, 1_000)
    pauses = []
    for n in range(1, 12):
        tried(driver, run_id, 500, n)
        assert driver.run(run_id).state.value == "Pending"
        pauses.append(driver.run(run_id).not_before_ms - driver.now_ms)
    longest = [min(1_000 * 2**n, 300_000) for n in range(11)]
    assert all(most // 2 <= pause <= most for pause, most in zip(pauses, longest, strict=True))
    assert [pause / most for pause, most in zip(pauses, longest, strict=True)] != [1.0] * 11
    driver.now_ms = 24 * HOUR_MS + 1_000
    assert driver.do(CloseOp(run_id)).reason == "window_open", "the deadline is inclusive"
    driver.now_ms += 1
    assert driver.do(CloseOp(run_id)).detail["state"] == "Failed"


def test_retry_after_is_respected_where_it_is_longer() -> None:
    driver = webhook_checkpoint()
    first, second = due(driver, 1_000, 2_000)
    tried(driver, first, 429, retry_after_ms=90_000)
    assert driver.run(first).not_before_ms == driver.now_ms + 90_000
    tried(driver, second, 503, retry_after_ms=1)
    assert driver.run(second).not_before_ms >= driver.now_ms + 500


def test_a_waiting_delivery_holds_no_capacity() -> None:
    driver = webhook_checkpoint(places=1)
    first, second = due(driver, 1_000, 2_000)
    sent(driver, first)
    assert driver.claimable() == []
    assert driver.claim(second).reason == "endpoint_full"
    answered(driver, first, 500)
    assert (row(driver).held, driver.claim(second).kind) == (0, "claimed")


def test_a_lost_attempt_stays_active_until_its_timeout_then_is_retried() -> None:
    driver = webhook_checkpoint()
    (run_id,) = due(driver, 1_000)
    sent(driver, run_id)
    assert driver.report(CannotTell, run_id).reason == "may_be_answered"
    assert driver.lose(run_id, why="no_answer").reason == "may_be_answered"
    assert driver.states(run_id) == ("Active", "Admitted")
    driver.now_ms += MINUTE_MS + 1_000
    assert driver.lose(run_id, why="no_answer").kind == "recorded"
    assert (driver.states(run_id), driver.attempt(run_id).reason) == (("Pending", "Failed"), "no_answer")
    assert row(driver).failures == 0, "a lost attempt does not count against its endpoint"
    assert answered(driver, run_id, 200).kind == "recorded"
    assert driver.states(run_id) == ("Succeeded", "Succeeded")


def test_a_late_response_is_only_evidence_once_another_attempt_has_started() -> None:
    driver = webhook_checkpoint()
    (run_id,) = due(driver, 1_000)
    sent(driver, run_id)
    driver.now_ms += MINUTE_MS + 1_000
    driver.lose(run_id, why="no_answer")
    driver.now_ms += 1_000
    sent(driver, run_id, 2)
    assert answered(driver, run_id, 200).reason == "not_awaited"
    assert driver.states(run_id) == ("Active", "Failed", "Admitted")
    assert "finish Succeeded http_status=200" in evidence_lines(driver.attempt(run_id))


def test_a_lost_cancelled_attempt_is_cancelled_without_attestation() -> None:
    driver = webhook_checkpoint()
    (run_id,) = due(driver, 1_000)
    sent(driver, run_id)
    driver.cancel(run_id)
    driver.now_ms += MINUTE_MS + 1_000
    driver.lose(run_id, why="no_answer")
    assert driver.states(run_id) == ("Cancelled", "Cancelled")
    assert answered(driver, run_id, 200).reason is None


def test_an_explicit_attempt_limit_applies() -> None:
    driver = webhook_checkpoint(webhook_spec(retry=schedule_spec.Retry(attempts=2)))
    (run_id,) = due(driver, 1_000)
    tried(driver, run_id, 500)
    tried(driver, run_id, 502, 2)
    run = driver.run(run_id)
    assert (run.state.value, run.reason, driver.attempt(run_id, 2).http_status) == ("Failed", "http", 502)


def test_triggered_and_backfilled_runs_are_ordinary_deliveries() -> None:
    driver = webhook_checkpoint()
    (waits,) = due(driver, 5_000)
    triggered = driver.do(Trigger(driver.operation(), "demo", "tick")).detail
    assert triggered["state"] == "Pending"
    schedule = queries.schedule_named(driver.db, "demo", "tick")
    assert schedule is not None
    past = Backfill(driver.operation(), "demo", "tick", schedule.definition_revision, (1_000, 2_000))
    made = driver.do(past).detail["runs"]
    assert driver.claimable() == sorted([waits, str(triggered["run_id"]), *made])
    assert driver.run(made[0]).start_deadline_ms == driver.now_ms + 24 * HOUR_MS + 1, (
        "the deadline counts from the request"
    )


def test_an_endpoint_has_to_exist_and_stays_while_it_is_used() -> None:
    driver = webhook_checkpoint()
    assert driver.apply(webhook_spec("other", to="absent")).reason == "unknown_endpoint"
    assert driver.apply(webhook_spec("other", to="spare"), endpoints=(endpoint("spare"),)).kind == "done"
    gone = DeleteEndpoint(driver.operation(), "demo", "ledger")
    assert (driver.do(gone).reason, driver.do(gone).detail) == ("endpoint_used", {"schedule": "demo/tick"})
    (run_id,) = due(driver, 1_000)
    assert driver.apply(webhook_spec(to="spare")).kind == "done"
    gone = DeleteEndpoint(driver.operation(), "demo", "ledger")
    assert driver.do(gone).detail == {"run_id": run_id}
    driver.cancel(run_id)
    assert driver.do(DeleteEndpoint(driver.operation(), "demo", "ledger")).kind == "done"
    assert driver.do(DeleteEndpoint(driver.operation(), "demo", "ledger")).reason == "no_such_endpoint"
    assert [each.name for each in queries.endpoints(driver.db)] == ["spare"]


def test_an_endpoint_edit_applies_only_to_later_attempts() -> None:
    driver = webhook_checkpoint()
    first, second = due(driver, 1_000, 2_000)
    sent(driver, first)
    changed = driver.apply(endpoints=(endpoint(url="https://new.example", timeout_ms=9_000),))
    assert changed.detail["endpoints"] == ["demo/ledger"]
    assert driver.apply(endpoints=(endpoint(url="https://new.example", timeout_ms=9_000),)).detail["endpoints"] == []
    sent(driver, second)
    assert [driver.attempt(run_id).timeout_ms for run_id in (first, second)] == [1_000, 9_000]


@pytest.mark.parametrize("name", ["Bad Name", ""])
def test_an_invalid_endpoint_name_is_rejected(name: str) -> None:
    assert webhook_checkpoint().apply(endpoints=(endpoint(name),)).reason == "bad_name"
    twice = webhook_checkpoint().apply(endpoints=(endpoint(), endpoint()))
    assert (twice.reason, twice.detail) == ("named_twice", {"endpoint": "demo/ledger"})


def test_a_command_and_a_webhook_of_one_schedule_do_not_wait_for_each_other() -> None:
    driver = webhook_checkpoint(spec())
    command = driver.admitted(1_000)
    driver.apply(webhook_spec())
    (delivery,) = due(driver, 2_000)
    assert driver.claim(delivery).kind == "claimed"
    driver.apply(spec())
    assert due(driver, 3_000) == [], "the command's run keeps the overlap slot"
    driver.finish(command)
    assert len(due(driver, 4_000)) == 1, "an unfinished delivery blocks no command"
