import msgspec
import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, FenceOp, LoseOp
from fencepost.runner.checkpoint.ops.management_ops import AttestedRow, AttestIncarnationOp, AttestOp
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import Accept, CannotTell, ConfirmStopped, Finish, Forfeit
from tests.support.checkpoint import HOUR_MS, SCHEDULE, owned_checkpoint, rendered_events, spec


def test_claim_admit_accept_finish() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run()
    assert driver.claim(run_id).changed == (f"attempt:{run_id}.1", f"run:{run_id}")
    assert queries.open_attempts(driver.db) == [driver.attempt(run_id)]
    granted = driver.admit(run_id)
    assert (granted.kind, granted.token) == ("granted", 1 << 40 | 1)
    assert driver.report(Accept, run_id, execution_id="pid 7", started_ms=5).kind == "recorded"
    assert driver.finish(run_id, evidence="seen").kind == "recorded"
    attempt = driver.attempt(run_id)
    assert (attempt.execution_id, attempt.started_ms, attempt.exit_code) == ("pid 7", 5, 0)
    assert driver.states(run_id) == ("Succeeded", "Succeeded")
    assert queries.open_attempts(driver.db) == []
    assert queries.open_attempts(driver.db) == []


def test_the_fencing_token_grows_with_every_permit() -> None:
    driver = owned_checkpoint()
    tokens = []
    for at in range(1, 4):
        run_id = driver.admitted(at * 1_000)
        tokens.append(driver.attempt(run_id).token)
        driver.finish(run_id)
    assert tokens == [1 << 40 | at for at in (1, 2, 3)]


def test_a_permit_is_regranted_after_a_takeover_only_to_its_holder() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run()
    driver.claim(run_id)
    binding = driver.binding(run_id)
    first = driver.do(AdmitOp(worker="w1", binding=binding, reservation="x1"))
    driver.acquire("node2")
    again = driver.do(AdmitOp(worker="w1", binding=binding, reservation="x1"))
    assert (again.kind, again.token, again.again, again.changed) == ("granted", first.token, True, ())
    other = msgspec.structs.replace(binding, incarnation="b")
    for asked, reservation in ((other, "x1"), (binding, "x2"), (msgspec.structs.replace(binding, epoch=2), "x1")):
        denied = driver.do(AdmitOp(worker="w1", binding=asked, reservation=reservation))
        assert (denied.kind, denied.reason) == ("denied", "already_permitted")
    driver.finish(run_id)
    late = driver.do(AdmitOp(worker="w1", binding=binding, reservation="x1"))
    assert (late.reason, late.detail) == ("already_permitted", {"state": "Succeeded"})
    assert queries.head(driver.db).token_counter == 1


def test_another_workers_credential_gets_no_permit() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run()
    driver.claim(run_id)
    assert driver.admit(run_id, worker="w2").reason == "worker_differs"


def test_a_claim_made_under_an_older_epoch_is_admitted_as_it_was_stored() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run()
    driver.claim(run_id)
    driver.acquire("node2")
    assert (driver.binding(run_id).owner, driver.binding(run_id).epoch) == ("node1", 1)
    assert driver.admit(run_id).kind == "granted"


def test_a_repeated_claim_is_the_same_claim() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run()
    driver.claim(run_id)
    again = driver.claim(run_id)
    assert (again.kind, again.again, again.changed) == ("claimed", True, ())
    assert driver.claim(run_id, worker="w2/z").reason == "illegal_move"
    assert driver.claim(run_id, n=2).reason == "run_not_pending"


@pytest.mark.parametrize("n", [-1, 0, 2, 3])
def test_attempts_are_sequential(n: int) -> None:
    driver = owned_checkpoint()
    assert driver.claim(driver.create_run(), n=n).reason == "attempt_differs"


def test_a_fenced_attempt_is_retried_with_growing_backoff() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run()
    pauses = []
    for n in range(1, 9):
        assert driver.claim(run_id, n=n).kind == "claimed"
        result = driver.do(FenceOp(run_id=run_id, attempt=n, why="claim_deadline"))
        assert result.kind == "fenced"
        assert driver.admit(run_id, n=n).reason == "fenced"
        assert driver.claim(run_id, n=n + 1).reason == "not_due"
        pauses.append(driver.run(run_id).not_before_ms - driver.now_ms)
        driver.now_ms = driver.run(run_id).not_before_ms
    assert pauses == [1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000]


def test_a_claim_fenced_after_the_window_is_missed_in_the_same_commit() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run()
    driver.claim(run_id)
    driver.now_ms += HOUR_MS + 1
    driver.do(FenceOp(run_id=run_id, attempt=1, why="claim_deadline"))
    assert driver.states(run_id) == ("Skipped", "NotLaunched")
    assert queries.schedules(driver.db)[0].slot_run_id is None


def test_fence_and_permit_are_mutually_exclusive() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    result = driver.do(FenceOp(run_id=run_id, attempt=1, why="drain", worker="w1"))
    assert (result.kind, result.detail, result.changed) == ("permit_exists", {"state": "Admitted"}, ())


def test_a_worker_fences_its_own_claim_only() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run()
    driver.claim(run_id)
    assert driver.do(FenceOp(run_id=run_id, attempt=1, why="drain", worker="w2")).reason == "worker_differs"
    assert driver.do(FenceOp(run_id=run_id, attempt=1, why="drain", worker="w1")).kind == "fenced"
    assert driver.do(FenceOp(run_id=run_id, attempt=1, why="drain", worker="w1")).again
    assert driver.do(FenceOp(run_id=run_id, attempt=2, why="drain", worker="w1")).kind == "no_such_run"


def test_pool_capacity_is_held_until_the_outcome_is_known_or_attested() -> None:
    driver = owned_checkpoint(spec(), spec("other"))
    driver.apply(pools=(schedule_spec.PoolSpec(name="default", limit=1),))
    first = driver.admitted()
    driver.now_ms = 2_000
    second = driver.materialise(2_000, name="other").detail["runs"][0]
    assert driver.claim(second).reason == "pool_full"
    driver.lose(first)
    assert driver.claimable() == []
    assert driver.claim(second).reason == "pool_full"
    driver.attest(first)
    assert driver.claimable() == [second]
    assert driver.claim(second, worker="w2/a").kind == "claimed"
    assert queries.pools(driver.db)[0].held == 1


def test_a_worker_outside_the_pool_gets_no_claim() -> None:
    driver = owned_checkpoint()
    assert driver.claim(driver.create_run(), authorities=("gpu",)).reason == "authority_differs"


def test_a_confirmed_failure_is_retried_as_often_as_the_schedule_says() -> None:
    driver = owned_checkpoint(spec(retry=schedule_spec.Retry(attempts=2)))
    run_id = driver.admitted()
    driver.finish(run_id, succeeded=False, tail="boom")
    assert driver.run(run_id).not_before_ms == driver.now_ms + 1_000
    assert driver.claim(run_id, n=2).reason == "not_due"
    driver.now_ms += 2 * HOUR_MS
    assert driver.claim(run_id, n=2).kind == "claimed", "the start deadline does not apply to a retry"
    driver.admit(run_id, n=2)
    driver.finish(run_id, n=2, succeeded=False)
    assert driver.states(run_id) == ("Failed", "Failed", "Failed")
    assert (driver.run(run_id).reason, driver.attempt(run_id).tail) == ("exit", "boom")


def test_forfeit_gives_the_permit_back() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    assert driver.report(Forfeit, run_id, incarnation="b").kind == "evidence"
    assert driver.report(Forfeit, run_id).kind == "recorded"
    assert driver.attempt(run_id).reason == "not_consumed"
    driver.now_ms += 1_000
    driver.claim(run_id, n=2, worker="w2/z")
    assert driver.admit(run_id, n=2, worker="w2").token == 1 << 40 | 2


def test_every_report_gets_a_final_answer() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    assert driver.report(Finish, run_id, **_finish(driver.now_ms), ledger="other").kind == "evidence"
    assert driver.report(Finish, run_id, **_finish(driver.now_ms), worker="w2").kind == "no_such_run"
    for named in ({"attempt": 9}, {"run_id": "nobody"}):
        assert driver.report(Forfeit, run_id, **named).kind == "no_such_run"
    assert driver.states(run_id) == ("Active", "Admitted")
    assert driver.finish(run_id).kind == "recorded"
    assert driver.report(CannotTell, run_id, evidence="late").kind == "evidence"
    assert "late" in driver.attempt(run_id).evidence


def _finish(ended_ms: int) -> dict[str, object]:
    return {"succeeded": True, "reason": None, "exit_code": 0, "ended_ms": ended_ms}


def test_a_late_result_from_the_same_ledger_resolves_a_lost_attempt() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    assert driver.lose(run_id).kind == "recorded"
    assert driver.lose(run_id).again
    assert (driver.run(run_id).state, driver.run(run_id).reason) == (RunState.UNKNOWN, "worker_out_of_contact")
    assert driver.report(CannotTell, run_id).kind == "evidence"
    assert driver.finish(run_id, incarnation="b").kind == "recorded"
    assert driver.states(run_id) == ("Succeeded", "Succeeded")
    assert queries.open_attempts(driver.db) == []
    assert driver.finish(run_id, succeeded=False).kind == "evidence"
    assert driver.states(run_id) == ("Succeeded", "Succeeded")
    assert queries.open_attempts(driver.db) == []


def test_attesting_one_attempt_does_not_retire_its_worker() -> None:
    driver = owned_checkpoint(spec(), spec("other"))
    run_id = driver.admitted()
    driver.lose(run_id)
    changed = driver.attest(run_id, row_revision=1)
    assert (changed.reason, changed.detail["row_revision"]) == ("row_changed", driver.attempt(run_id).revision)
    assert driver.attest(run_id, evidence=" ").reason == "incomplete"
    assert driver.attest(run_id, statement="x" * 5_000).reason == "attestation_too_long"
    done = driver.attest(run_id)
    assert done.detail == {"run_id": run_id, "attempt": 1, "state": "Quiesced", "run_state": "Quiesced"}
    assert not queries.is_retired(driver.db, "w1", "a")
    (newest,) = rendered_events(driver.db, run_id=run_id, limit=1)
    assert (newest.attempt, newest.why, newest.evidence) == (1, "attested by Rita", "host is gone (ticket 7)")
    second = driver.materialise(2_000, name="other").detail["runs"][0]
    assert driver.claim(second).kind == "claimed"
    assert driver.admit(second).kind == "granted"
    assert driver.finish(run_id).kind == "evidence"


def test_a_still_alive_refusal_names_the_processes_the_worker_saw() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.report(CannotTell, run_id, alive=True, evidence="alive now: process(es) 17687")
    driver.lose(run_id, why="incarnation_replaced", evidence="the last poll lists it as accepted")
    refused = driver.attest(run_id)
    assert (refused.reason, "17687" in refused.detail["reports"][0]["message"]) == ("still_alive", True)


@pytest.mark.parametrize("cancelled", [False, True])
def test_later_cannot_tell_reports_update_whether_the_work_is_alive(cancelled: bool) -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    if cancelled:
        driver.cancel(run_id)
    for alive, verdict in ((False, None), (True, "still_alive"), (False, None)):
        driver.report(CannotTell, run_id, alive=alive, evidence=f"its host shows {alive}")
        driver.report(CannotTell, run_id, alive=alive, evidence=f"its host shows {alive}")
        assert driver.attempt(run_id).reported_status == ("alive" if alive else "gone")
        if verdict:
            assert driver.attest(run_id).reason == verdict
    assert driver.attest(run_id).kind == "done"


def test_the_reason_for_overriding_evidence_is_in_the_audit_log() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.lose(run_id)
    assert driver.attest(run_id, sign_of_life="a worker lists it").reason == "still_alive"
    assert driver.attest(run_id, sign_of_life="a worker lists it", despite="that host was cut off").kind == "done"
    evidence = [event.evidence or "" for event in rendered_events(driver.db, run_id=run_id, limit=2)]
    assert any("that host was cut off" in each for each in evidence)


def test_attesting_all_of_a_lost_incarnation_retires_it() -> None:
    driver = owned_checkpoint(spec(), spec("other"))
    run_id = driver.admitted()
    driver.now_ms = 2_000
    second = driver.materialise(2_000, name="other").detail["runs"][0]
    driver.claim(second)
    driver.lose(run_id)
    driver.now_ms = 70_000
    arguments = ("Rita", "its host burnt", "ticket 7", (AttestedRow(run_id, 1, driver.attempt(run_id).revision),))
    assert driver.do(AttestIncarnationOp(driver.operation(), "w1", "a", *arguments)).kind == "done"
    assert driver.admit(second).reason == "incarnation_retired"
    driver.do(FenceOp(second, 1, "claim_deadline"))
    driver.now_ms += 60_000
    assert driver.claim(second, n=2).reason == "incarnation_retired"
    assert driver.claim(second, n=2, worker="w1/b").kind == "claimed"


def test_cancel_before_launch_cancels_at_once_and_the_worker_gets_no_permit() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run()
    driver.claim(run_id)
    binding = driver.binding(run_id)
    assert driver.cancel(run_id).detail == {"run_id": run_id, "state": "Cancelled"}
    assert driver.do(AdmitOp(worker="w1", binding=binding, reservation="x")).reason == "fenced"


def test_cancel_after_the_permit_waits_for_proof() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    assert driver.cancel(run_id).detail["state"] == "Cancelling"
    assert driver.cancel(run_id).detail["state"] == "Cancelling"
    assert [attempt.state.value for attempt in queries.open_attempts(driver.db)] == ["Cancelling"]
    driver.do(LoseOp(run_id=run_id, attempt=1, why="stop_deadline"))
    assert driver.attempt(run_id).unresolved
    stopped = {"consumed": True, "exit_code": -15, "ended_ms": 9}
    assert driver.report(ConfirmStopped, run_id, **stopped).kind == "recorded"
    assert driver.report(ConfirmStopped, run_id, **stopped).again
    assert driver.states(run_id) == ("Cancelled", "Cancelled")
    refused = driver.cancel(run_id)
    assert (refused.reason, refused.detail["state"]) == ("terminal", "Cancelled")
    assert queries.open_attempts(driver.db) == []


def test_cancel_and_attest_of_a_missing_run_or_attempt_are_rejected() -> None:
    driver = owned_checkpoint()
    assert driver.cancel("nobody").reason == "no_such_run"
    run_id = driver.admitted()
    operation = driver.operation()
    attest = AttestOp(operation, run_id, 2, "Rita", "s", "e", 1)
    assert driver.do(attest).reason == "no_such_attempt"


def test_a_manual_run_has_its_own_occurrence_and_obeys_overlap() -> None:
    driver = owned_checkpoint()
    key = "0190a0a0-1111-7000-8000-000000000001"
    driver.now_ms = 1_500
    trigger = Trigger(operation=driver.operation(key), namespace="demo", name="tick")
    done = driver.do(trigger)
    run = driver.run(done.detail["run_id"])
    assert (run.scheduled_for_ms, run.trigger_id, run.triggered_ms) == (None, key, 1_500)
    assert (run.occurrence, run.state, run.holds_slot) == (f"manual/{key}", RunState.PENDING, True)
    assert driver.do(trigger).detail == done.detail
    second = driver.do(Trigger(operation=driver.operation(), namespace="demo", name="tick"))
    assert (second.detail["state"], second.detail["reason"]) == ("Skipped", "overlap")
    assert driver.cancel(second.detail["run_id"]).reason == "terminal"
    assert queries.schedules(driver.db)[0].schedule_id == SCHEDULE
