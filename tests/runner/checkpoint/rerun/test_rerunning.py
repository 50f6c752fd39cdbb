"""A rerun keeps the occurrence's time and key, and never starts while an earlier attempt may be running."""

from collections.abc import Callable

import pytest

from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Delete
from fencepost.runner.ids import idempotency_key
from fencepost.worker.protocol import CannotTell, ConfirmStopped
from tests.support.checkpoint import CheckpointDriver, owned_checkpoint, rendered_events


def rerun(driver: CheckpointDriver, run_id: str, *, succeeded: bool = False) -> OpResult:
    return driver.do(Rerun(driver.operation(), run_id, succeeded))


def attested(driver: CheckpointDriver, run_id: str) -> None:
    driver.lose(run_id)
    driver.attest(run_id)


ENDS: dict[str, Callable[[CheckpointDriver, str], object]] = {
    "Failed": lambda driver, run_id: driver.finish(run_id, succeeded=False),
    "Cancelled": lambda driver, run_id: (
        driver.cancel(run_id),
        driver.report(ConfirmStopped, run_id, consumed=True, ended_ms=driver.now_ms),
    ),
    "Quiesced": attested,
}


@pytest.mark.parametrize("end", ENDS)
def test_the_same_occurrence_runs_once_more_under_the_same_key_and_a_higher_token(end: str) -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    before, token = driver.run(run_id), driver.attempt(run_id).token
    ENDS[end](driver, run_id)
    assert driver.run(run_id).state.value == end
    assert rerun(driver, run_id).detail == {"run_id": run_id, "state": "Pending"}
    assert driver.claimable() == [run_id]
    assert driver.claim(run_id, 2).kind == "claimed"
    again = driver.admit(run_id, 2, reservation="x2")
    assert (again.token or 0) > (token or 0)
    assert driver.finish(run_id, 2).kind == "recorded"
    run = driver.run(run_id)
    assert (run.state.value, run.scheduled_for_ms) == ("Succeeded", before.scheduled_for_ms)
    keys = {idempotency_key(each.schedule_id, each.occurrence) for each in (before, run)}
    assert len(keys) == 1


def test_a_failed_rerun_is_failed_despite_an_earlier_attestation() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    attested(driver, run_id)
    rerun(driver, run_id)
    driver.claim(run_id, 2)
    driver.admit(run_id, 2, reservation="x2")
    driver.finish(run_id, 2, succeeded=False)
    assert driver.states(run_id) == ("Failed", "Quiesced", "Failed")


def test_rerunning_a_success_must_be_explicit() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.finish(run_id)
    assert rerun(driver, run_id).reason == "has_succeeded"
    assert rerun(driver, run_id, succeeded=True).kind == "done"


def test_rerun_is_rejected_while_an_attempt_may_be_alive() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    assert rerun(driver, run_id).reason == "not_ended"
    driver.lose(run_id)
    assert (refused := rerun(driver, run_id)).reason == "uncertain"
    assert refused.detail["state"] == "Unknown"
    assert rerun(driver, "absent").reason == "no_such_run"


def test_an_alive_report_after_attestation_blocks_a_rerun() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    attested(driver, run_id)
    driver.report(CannotTell, run_id, evidence="alive now: process(es) 20146", alive=True)
    refused = rerun(driver, run_id)
    assert (refused.reason, "20146" in refused.detail["reports"][0]["message"]) == ("still_alive", True)
    assert driver.do(Rerun(driver.operation(), run_id, sign_of_life="a worker lists it")).reason == "still_alive"
    assert driver.do(Rerun(driver.operation(), run_id, despite="20146 was ended")).kind == "done"
    assert "20146 was ended" in (rendered_events(driver.db, run_id=run_id, limit=1)[0].why or "")


def test_an_earlier_success_still_blocks_a_plain_rerun() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.finish(run_id)
    rerun(driver, run_id, succeeded=True)
    driver.cancel(run_id)
    assert rerun(driver, run_id).reason == "has_succeeded"
    late = driver.admitted(driver.now_ms + 1_000)
    attested(driver, late)
    assert driver.finish(late).kind == "evidence"
    assert rerun(driver, late).reason == "has_succeeded"


def test_a_deleted_schedule_cannot_be_rerun() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.finish(run_id, succeeded=False)
    driver.do(Delete(driver.operation(), "demo", "tick"))
    assert rerun(driver, run_id).reason == "schedule_deleted"


def test_a_rerun_waits_for_the_overlap_slot() -> None:
    driver = owned_checkpoint()
    failed = driver.admitted(1_000)
    driver.finish(failed, succeeded=False)
    later = driver.admitted(driver.now_ms + 1_000)
    assert rerun(driver, failed).kind == "done"
    assert driver.claimable() == []
    driver.finish(later)
    assert driver.claimable() == [failed]
