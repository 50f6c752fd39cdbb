"""A restore starts a new generation, which neither launches, permits nor trusts work from the old one."""

from random import Random
from typing import Any

import msgspec
import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, FenceOp
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable, ServedScopes
from fencepost.runner.ids import uuid7
from fencepost.runner.management.forms.fact_text import evidence_lines
from fencepost.worker.protocol import Accept, ConfirmStopped, Finish, Forfeit
from tests.support.checkpoint import (
    HOUR_MS,
    CheckpointDriver,
    owned_checkpoint,
    rendered_events,
    spec,
    webhook_checkpoint,
)
from tests.support.history import read_history
from tests.support.scans import ready_deliveries, ready_runs


def in_state(state: str, **changes: Any) -> tuple[CheckpointDriver, str]:
    """Return a book with one run of each shape that may be open when an image is taken."""
    driver = owned_checkpoint(spec(**changes))
    run_id = driver.create_run(1_000)
    if state != "Pending":
        driver.claim(run_id)
    if state not in {"Pending", "Claimed"}:
        driver.admit(run_id)
    if state == "Accepted":
        driver.report(Accept, run_id, execution_id="e1", started_ms=1_000)
    if state == "Cancelling":
        driver.cancel(run_id)
    if state == "Unknown":
        driver.lose(run_id)
    return driver, run_id


@pytest.mark.parametrize("state", ["Pending", "Claimed", "Admitted", "Accepted", "Unknown"])
def test_every_open_run_becomes_unknown_and_can_be_attested_or_cancelled(state: str) -> None:
    driver, run_id = in_state(state)
    assert driver.restore() == {"Unknown": 1}
    run, (attempt,) = driver.run(run_id), queries.attempts(driver.db, run_id)
    assert (run.state.value, run.reason, run.holds_slot) == ("Unknown", "restored", True)
    assert (attempt.state.value, attempt.reason, attempt.generation) == ("Unknown", "restored", 1)
    cancelled, _ = in_state(state)
    cancelled.restore()
    assert cancelled.cancel(run_id).detail["state"] == "Cancelling"
    assert cancelled.attempt(run_id).unresolved
    for each in (driver, cancelled):
        assert each.attest(run_id).detail["run_state"] == "Quiesced"
        assert not each.run(run_id).holds_slot


def test_a_cancelled_run_stays_cancelling_until_attested() -> None:
    driver, run_id = in_state("Cancelling")
    assert driver.restore() == {"Cancelling": 1}
    run, (attempt,) = driver.run(run_id), queries.attempts(driver.db, run_id)
    assert (run.state.value, run.reason, run.cancelled, run.holds_slot) == ("Cancelling", "unresolved", True, True)
    assert (attempt.state.value, attempt.reason, attempt.unresolved) == ("Cancelling", "restored", True)
    assert driver.attest(run_id).detail["run_state"] == "Quiesced"
    assert driver.claimable() == []


def test_finished_runs_are_unchanged() -> None:
    driver, run_id = in_state("Admitted")
    driver.finish(run_id)
    assert driver.restore() == {}
    assert driver.states(run_id) == ("Succeeded", "Succeeded")


def test_reports_of_the_old_generation_are_evidence_and_those_of_the_new_one_count() -> None:
    driver, run_id = in_state("Admitted")
    driver.restore()
    for kind, fields in (
        (Accept, {"execution_id": "e1", "started_ms": 1}),
        (Finish, {"succeeded": True, "reason": None, "exit_code": 0, "ended_ms": 2}),
        (Forfeit, {}),
    ):
        answer = driver.report(kind, run_id, **fields)
        assert (answer.kind, answer.reason) == ("evidence", "generation_differs")
    driver.cancel(run_id)
    stopped = {"consumed": True, "exit_code": None, "ended_ms": 3}
    assert driver.report(ConfirmStopped, run_id, **stopped).reason == "generation_differs"
    assert driver.finish(run_id).reason == "generation_differs"
    assert driver.states(run_id) == ("Cancelling", "Cancelling")
    evidence = evidence_lines(driver.attempt(run_id))
    assert "finish Succeeded exit_code=0" in evidence
    assert "confirm_stopped" in evidence
    driver.attest(run_id)
    later = driver.create_run(5_000)
    driver.claim(later, worker="w1/b")
    driver.admit(later)
    assert driver.attempt(later).generation == 2
    assert driver.finish(later).kind == "recorded"


def test_a_launch_after_the_backup_is_evidence_on_the_placeholder_attempt() -> None:
    driver, run_id = in_state("Pending")
    driver.restore()
    result = driver.report(
        Finish, run_id, worker="w9", incarnation="z", ledger="w9-disk", succeeded=True, exit_code=0, ended_ms=1_500
    )
    assert (result.kind, driver.states(run_id)) == ("evidence", ("Unknown", "Unknown"))
    assert "finish Succeeded exit_code=0 by w9/z from another ledger" in evidence_lines(driver.attempt(run_id))


def test_permits_and_fences_of_the_old_generation_are_denied() -> None:
    driver, run_id = in_state("Claimed")
    asked = driver.binding(run_id)
    driver.restore()
    assert driver.do(AdmitOp("w1", asked, "x1")).kind == "denied"
    assert driver.do(FenceOp(run_id, 1, "worker_asked", "w1")).kind == "permit_exists"
    driver.attest(run_id)
    later = driver.create_run(5_000)
    driver.claim(later, worker="w1/b")
    current = driver.binding(later)
    old = AdmitOp("w1", msgspec.structs.replace(current, generation=1), "x2")
    assert driver.do(old).reason == "binding_differs"
    assert driver.admit(later).kind == "granted"


def test_tokens_of_a_new_generation_are_higher_than_every_one_of_the_old() -> None:
    driver, run_id = in_state("Admitted")
    old = driver.attempt(run_id).token
    driver.restore()
    driver.attest(run_id)
    later = driver.create_run(5_000)
    driver.claim(later, worker="w1/b")
    new = driver.admit(later).token
    assert old is not None
    assert new is not None
    assert new > old


def test_no_occurrence_before_the_restore_becomes_a_run() -> None:
    driver = owned_checkpoint()
    driver.now_ms = 10_000
    driver.restore()
    head = queries.head(driver.db)
    assert (head.generation, head.restored_ms) == (2, 10_000)
    assert driver.materialise(9_000).reason == "restored"
    assert driver.materialise(10_000).reason == "restored"
    assert driver.materialise(missed=(schedule_spec.Missed(1_000, 10_000, 10, "restored"),)).detail["missed"] == 10
    (skipped,) = read_history(driver.db, limit=5)
    assert (skipped.reason, skipped.count) == ("restored", 10)
    assert driver.create_run(11_000)


def test_a_restore_is_audited_per_run_and_overall_and_can_be_repeated() -> None:
    driver, run_id = in_state("Admitted")
    driver.now_ms = 7_000
    driver.restore()
    whole = next(e for e in rendered_events(driver.db, run_id=None, limit=9) if e.run_id is None)
    assert (whole.op, whole.actor, whole.from_state, whole.to_state, whole.evidence) == (
        *("restore", "olga", "generation 1", "generation 2", "all voters are gone (their disks are here)"),
    )
    (of_run,) = rendered_events(driver.db, run_id=run_id, limit=1)
    assert (of_run.op, of_run.from_state, of_run.to_state, of_run.run_state, of_run.why) == (
        *("restore", "Admitted", "Unknown", "Unknown", "generation 2"),
    )
    driver.now_ms = 9_000
    assert driver.restore() == {"Unknown": 1}
    assert len(queries.attempts(driver.db, run_id)) == 1
    assert queries.head(driver.db).restored_ms == 9_000


def test_a_change_requested_before_the_restore_is_not_applied_after_it() -> None:
    """Its reply was lost with the voters, and the person repeats it with the same key, as exit code 3 told them."""
    driver, answered, lost = owned_checkpoint(), uuid7(900, Random(1)), uuid7(1_500, Random(2))
    driver.now_ms = 1_000
    first = driver.do(Trigger(driver.operation(answered), "demo", "tick"))
    driver.now_ms = 2_000
    driver.restore()
    assert driver.do(Trigger(driver.operation(lost), "demo", "tick")).reason == "key_before_restore"
    again = driver.do(Trigger(driver.operation(answered), "demo", "tick"))
    assert (again.again, again.detail) == (True, first.detail)
    driver.now_ms = 3_000
    assert driver.do(Trigger(driver.operation(uuid7(2_500, Random(3))), "demo", "tick")).kind == "done"


def tried(driver: CheckpointDriver, run_id: str) -> int:
    """Have the next attempt of a run permitted and fail; return its number."""
    (next_one,) = [one for one in candidates(driver) if one.run_id == run_id]
    assert driver.claim(run_id, next_one.attempt).kind == "claimed"
    assert driver.admit(run_id, next_one.attempt).kind == "granted"
    assert driver.finish(run_id, next_one.attempt, succeeded=False).kind == "recorded"
    driver.now_ms += 10 * HOUR_MS
    return next_one.attempt


def candidates(driver: CheckpointDriver) -> list[Claimable]:
    served: ServedScopes = {"default": None}
    sent, _ = ready_deliveries(driver.db, served, driver.now_ms, None, {"default": 10})
    return [*ready_runs(driver.db, served, driver.now_ms)[0], *sent]


def test_attempt_numbers_are_unique_across_repeated_restores() -> None:
    """What each generation tries is lost with it, since the image was taken before."""
    given = []
    for generation in (1, 2, 3):
        driver = webhook_checkpoint()
        run_id = driver.create_run(1_000)
        if generation > 1:
            driver.restore(generation)
        given.append([tried(driver, run_id), tried(driver, run_id)])
    assert given == [[1, 2], [1_000_001, 1_000_002], [2_000_001, 2_000_002]]


def test_a_run_scheduled_after_the_restore_starts_at_attempt_1() -> None:
    driver = webhook_checkpoint()
    driver.now_ms = 5_000
    driver.restore()
    assert tried(driver, driver.create_run(5_000)) == 1_000_001
    assert tried(driver, driver.create_run(driver.now_ms + 1_000)) == 1


def test_a_rerun_after_a_restore_does_not_reuse_a_lost_attempt_number() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run(1_000)
    assert tried(driver, run_id) == 1
    driver.restore()
    driver.now_ms += 1
    assert driver.do(Rerun(driver.operation(), run_id, force=True)).kind == "done"
    assert tried(driver, run_id) == 1_000_001
    assert driver.do(Rerun(driver.operation(), run_id)).kind == "done"
    assert [tried(driver, run_id), driver.run(run_id).reopened_after] == [1_000_002, 1_000_001]


def test_queued_runs_are_restored_with_the_slot_holder() -> None:
    driver = owned_checkpoint()
    driver.now_ms = 3_000
    runs = driver.materialise(1_000, 2_000, 3_000).detail["runs"]
    assert driver.restore() == {"Unknown": 3}
    for run_id in runs:
        driver.attest(run_id)
    assert [driver.run(run_id).state.value for run_id in runs] == ["Quiesced"] * 3
    driver.now_ms = 2 * HOUR_MS
    assert driver.create_run(2 * HOUR_MS)


def test_uncertain_runs_hold_the_slot_before_new_launches() -> None:
    driver = owned_checkpoint()
    driver.now_ms = 3_000
    first, second, third = driver.materialise(1_000, 2_000, 3_000).detail["runs"]
    driver.restore()
    for resolved, next_holder in ((first, second), (third, second), (second, None)):
        driver.now_ms += 1_000
        assert driver.materialise(driver.now_ms).detail["overlap"] == 1
        driver.attest(resolved)
        schedule = queries.schedule_named(driver.db, "demo", "tick")
        assert schedule is not None
        assert schedule.slot_run_id == next_holder
    driver.now_ms += 1_000
    assert driver.materialise(driver.now_ms).detail["overlap"] == 0


@pytest.mark.parametrize("end", ["waits", "claimed", "sent", "cancelled"])
def test_restored_deliveries_resume_with_a_day_long_deadline(end: str) -> None:
    driver = webhook_checkpoint()
    run_id = driver.create_run(1_000)
    if end != "waits":
        driver.claim(run_id)
    if end in {"sent", "cancelled"}:
        driver.admit(run_id)
    if end == "cancelled":
        driver.cancel(run_id)
    driver.now_ms = 30 * HOUR_MS
    driver.restore()
    attempts = {"waits": (), "cancelled": ("Cancelling",)}.get(end, ("Admitted",))
    assert driver.states(run_id)[1:] == attempts
    assert driver.run(run_id).start_deadline_ms == 54 * HOUR_MS + 1
    if attempts:
        assert driver.lose(run_id, why="no_answer").reason == "may_be_answered"
        driver.now_ms += 61_000
        driver.lose(run_id, why="no_answer")
    assert driver.run(run_id).state.value == ("Cancelled" if end == "cancelled" else "Pending")
    if end != "cancelled":
        driver.now_ms += 1_000
        assert driver.claimable() == [run_id]


def test_an_unrecorded_occurrence_is_delivered_with_a_deadline_from_the_restore() -> None:
    driver = webhook_checkpoint()
    driver.now_ms = 30 * HOUR_MS
    driver.restore()
    (run_id,) = driver.materialise(1_000).detail["runs"]
    assert driver.run(run_id).start_deadline_ms == 54 * HOUR_MS + 1
