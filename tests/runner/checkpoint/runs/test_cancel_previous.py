"""Overlap `cancel_previous`: a later occurrence cancels the earlier run and waits for its confirmed stop."""

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import ConfirmStopped
from tests.support.checkpoint import SCHEDULE, CheckpointDriver, owned_checkpoint, rendered_events, spec


def replacing(**changes: object) -> CheckpointDriver:
    return owned_checkpoint(spec(overlap="cancel_previous", **changes))


def due(driver: CheckpointDriver, *instants_ms: int) -> OpResult:
    driver.now_ms = max(instants_ms)
    result = driver.materialise(*instants_ms)
    assert result.kind == "done", result
    return result


def slot(driver: CheckpointDriver) -> str | None:
    return queries.slot_holder_id(driver.db, SCHEDULE)


def why(driver: CheckpointDriver, run_id: str) -> list[tuple[str, str, str | None]]:
    found = rendered_events(driver.db, run_id=run_id, limit=50)
    return [(e.op, e.run_state or e.to_state or "", e.why) for e in found if e.op in {"cancel", "displace"}]


def test_the_running_one_is_cancelled_and_the_next_waits_for_its_confirmed_end() -> None:
    driver = replacing()
    first = driver.admitted(1_000)
    result = due(driver, 2_000)
    (second,) = result.detail["runs"]
    assert result.detail == {"runs": [second], "overlap": 0, "missed": 0, "cancelled": [first]}
    assert driver.states(first) == ("Cancelling", "Cancelling")
    assert (driver.states(second), slot(driver)) == (("Pending",), first)
    assert driver.claim(second).reason == "slot_held"
    assert why(driver, first) == [("cancel", "Cancelling", "cancel_previous: 1970-01-01T00:00:02Z fell due")]
    driver.report(ConfirmStopped, first, consumed=True, exit_code=-15, ended_ms=driver.now_ms)
    assert (driver.states(first), slot(driver)) == (("Cancelled", "Cancelled"), second)
    assert driver.claim(second).kind == "claimed"


def test_a_claim_without_a_permit_is_cancelled_at_once_and_denied() -> None:
    driver = replacing()
    first = driver.create_run(1_000)
    driver.claim(first)
    (second,) = due(driver, 2_000).detail["runs"]
    assert driver.states(first) == ("Cancelled", "NotLaunched")
    assert slot(driver) == second
    assert driver.admit(first).reason == "fenced"
    assert driver.claim(second).kind == "claimed"


def test_a_pending_run_is_displaced() -> None:
    driver = replacing()
    first = driver.create_run(1_000)
    result = due(driver, 2_000)
    (second,) = result.detail["runs"]
    assert result.detail["displaced"] == [first]
    assert (driver.run(first).state, driver.run(first).reason) == (RunState.SKIPPED, "superseded")
    assert slot(driver) == second
    assert why(driver, first) == [("displace", "Skipped", "cancel_previous: 1970-01-01T00:00:02Z fell due")]


def test_a_run_waiting_for_a_retry_fails_with_its_last_failure() -> None:
    driver = replacing(retry=schedule_spec.Retry(attempts=3))
    first = driver.admitted(1_000)
    driver.finish(first, succeeded=False)
    (second,) = due(driver, 2_000).detail["runs"]
    assert (driver.run(first).state, driver.run(first).reason) == (RunState.FAILED, "exit")
    assert slot(driver) == second


def test_an_unknown_run_becomes_unresolved_and_holds_the_slot_until_attested() -> None:
    driver = replacing()
    first = driver.admitted(1_000)
    driver.lose(first)
    (second,) = due(driver, 2_000).detail["runs"]
    assert (driver.run(first).state, driver.run(first).reason) == (RunState.CANCELLING, "unresolved")
    assert slot(driver) == first
    third = due(driver, 3_000)
    assert "cancelled" not in third.detail, "a run is not cancelled twice"
    assert third.detail["displaced"] == [second]
    assert slot(driver) == first
    driver.attest(first)
    assert (driver.states(first)[0], slot(driver)) == ("Quiesced", third.detail["runs"][0])


def test_a_newer_batch_displaces_a_whole_queued_batch() -> None:
    driver = replacing()
    first = driver.admitted(1_000)
    earlier = due(driver, 2_000, 3_000).detail["runs"]
    result = due(driver, 4_000, 5_000)
    assert result.detail["displaced"] == earlier
    assert [driver.states(run_id) for run_id in earlier] == [("Skipped",), ("Skipped",)]
    assert [driver.states(run_id) for run_id in result.detail["runs"]] == [("Pending",), ("Pending",)]
    assert slot(driver) == first
    driver.finish(first)
    assert driver.states(first)[0] == "Succeeded", "a success that beats the cancellation counts"
    assert slot(driver) == result.detail["runs"][0]


def test_occurrences_of_one_batch_never_replace_each_other() -> None:
    driver = replacing()
    made = due(driver, 1_000, 2_000, 3_000).detail
    assert [driver.states(run_id) for run_id in made["runs"]] == [("Pending",)] * 3
    assert "displaced" not in made


def test_missed_or_already_recorded_occurrences_cancel_nothing() -> None:
    driver = replacing()
    first = driver.admitted(1_000)
    driver.now_ms = 9_000
    driver.materialise(missed=(schedule_spec.Missed(2_000, 9_000, 8, "missed_window"),))
    driver.execute_sql("UPDATE schedules SET watermark_ms = 0")
    assert driver.materialise(1_000).detail == {"runs": [], "overlap": 0, "missed": 0}
    assert driver.states(first) == ("Active", "Admitted")


def test_a_trigger_supersedes_the_active_run_and_is_superseded_in_turn() -> None:
    driver = replacing()
    first = driver.admitted(1_000)
    driver.now_ms = 1_500
    triggered = driver.do(Trigger(driver.operation("k"), "demo", "tick"))
    manual = triggered.detail["run_id"]
    pending = {"run_id": manual, "state": "Pending", "reason": None}
    assert triggered.detail == {**pending, "cancelled": [first], "queued_behind": first}
    assert why(driver, first) == [("cancel", "Cancelling", "cancel_previous: triggered with key k")]
    assert rendered_events(driver.db, run_id=first, limit=1)[0].actor == "alice"
    result = due(driver, 2_000)
    assert result.detail["displaced"] == [manual]
    assert driver.run(manual).reason == "superseded"


@pytest.mark.parametrize("held", [True, False])
def test_a_trigger_under_skip_is_skipped_behind_an_open_run(held: bool) -> None:
    driver = owned_checkpoint()
    if held:
        driver.admitted(1_000)
    result = driver.do(Trigger(driver.operation(), "demo", "tick"))
    assert result.detail["state"] == ("Skipped" if held else "Pending")


def test_a_policy_edit_applies_from_the_next_occurrence() -> None:
    driver = owned_checkpoint()
    first = driver.admitted(1_000)
    assert due(driver, 2_000).detail["overlap"] == 1
    driver.apply(spec(overlap="cancel_previous"))
    assert due(driver, 3_000).detail["cancelled"] == [first]
