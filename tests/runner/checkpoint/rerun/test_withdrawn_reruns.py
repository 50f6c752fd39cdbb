"""A rerun without a permit is withdrawn by a late report that would have refused it, also after a restore."""

import pytest

from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.schedule_spec import Retry
from fencepost.worker.protocol import CannotTell, Finish, Forfeit
from tests.support.checkpoint import owned_checkpoint, rendered_events, spec

RESTORED_N = 1_000_001
LATE = {
    "success": lambda driver, run_id: driver.finish(run_id),
    "failure": lambda driver, run_id: driver.finish(run_id, succeeded=False),
    "alive": lambda driver, run_id: driver.report(CannotTell, run_id, alive=True),
    "gone": lambda driver, run_id: driver.report(CannotTell, run_id),
}


def rerun(driver, run_id, **overrides):
    return driver.do(Rerun(driver.operation(), run_id, **overrides))


def attested(driver):
    run_id = driver.admitted()
    driver.lose(run_id)
    driver.attest(run_id)
    return run_id


def report_from(driver, worker, kind, run_id, n, **fields):
    fields |= {"ended_ms": driver.now_ms} if kind is Finish else {}
    return driver.do(ReportOp(worker, kind(run_id=run_id, attempt=n, incarnation="a", ledger=worker, **fields)))


@pytest.mark.parametrize("is_claimed", [False, True])
@pytest.mark.parametrize(
    ("late", "overrides", "reason"),
    [
        ("success", {}, "has_succeeded"),
        ("success", {"despite": "checked", "force": True}, "has_succeeded"),
        ("success", {"succeeded": True}, None),
        ("alive", {"succeeded": True}, "still_alive"),
        ("alive", {"despite": "checked"}, None),
        ("failure", {}, None),
        ("gone", {}, None),
    ],
)
def test_a_late_report_withdraws_a_rerun_unless_that_overrode_it(late, overrides, reason, is_claimed):
    driver = owned_checkpoint()
    run_id = attested(driver)
    rerun(driver, run_id, **overrides)
    if is_claimed:
        driver.claim(run_id, 2)
    LATE[late](driver, run_id)
    driver.claim(run_id, 2)
    if reason is None:
        assert driver.admit(run_id, 2).kind == "granted"
        return
    assert driver.states(run_id) == ("Quiesced", "Quiesced", "NotLaunched")[: 2 + is_claimed]
    assert (driver.run(run_id).holds_slot, driver.claimable()) == (False, [])
    assert rendered_events(driver.db, run_id=run_id, limit=1)[0].op == "withdraw"
    assert rerun(driver, run_id, **overrides).reason == reason


@pytest.mark.parametrize("ending", ["fails", "forfeits its permit"])
def test_a_rerun_that_has_its_permit_continues_but_is_not_retried(ending):
    driver = owned_checkpoint(spec(retry=Retry(attempts=3)))
    run_id = attested(driver)
    rerun(driver, run_id)
    driver.claim(run_id, 2)
    driver.admit(run_id, 2)
    driver.finish(run_id, 1)
    assert driver.states(run_id) == ("Active", "Quiesced", "Admitted")
    if ending == "fails":
        driver.finish(run_id, 2, succeeded=False)
    else:
        driver.report(Forfeit, run_id, 2)
    assert driver.states(run_id)[0] == ("Failed" if ending == "fails" else "Quiesced")


def test_a_later_rerun_does_not_inherit_an_override():
    driver = owned_checkpoint()
    run_id = attested(driver)
    rerun(driver, run_id, succeeded=True)
    driver.cancel(run_id)
    rerun(driver, run_id)
    driver.finish(run_id)
    assert driver.states(run_id) == ("Quiesced", "Quiesced")


@pytest.mark.parametrize(("was_known", "state"), [(False, "Quiesced"), (True, "Pending")])
def test_a_rerun_from_before_the_upgrade_is_withdrawn_only_by_new_evidence(was_known, state):
    driver = owned_checkpoint()
    driver.version = 4
    run_id = attested(driver)
    if was_known:
        driver.finish(run_id)
    rerun(driver, run_id, succeeded=was_known)
    driver.version = VERSION
    driver.finish(run_id, evidence="sent again")
    assert driver.states(run_id)[0] == state


@pytest.mark.parametrize("reported_under", [4, VERSION])
@pytest.mark.parametrize("was_admitted", [False, True])
def test_a_success_reported_after_a_restore_outlasts_the_attestation(was_admitted, reported_under):
    driver = owned_checkpoint()
    driver.version = reported_under
    run_id = driver.admitted() if was_admitted else driver.create_run()
    driver.restore()
    if was_admitted:
        driver.finish(run_id)
    else:
        report_from(driver, "w2", Finish, run_id, 1, succeeded=True)
    assert driver.attest(run_id).kind == "done"
    driver.version = VERSION
    assert rerun(driver, run_id, force=True).reason == "has_succeeded"


def test_a_success_of_an_attempt_that_the_backup_lacks_withdraws_a_forced_rerun():
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.finish(run_id, succeeded=False)
    driver.restore()
    assert rerun(driver, run_id, force=True).kind == "done"
    report_from(driver, "w2", Finish, run_id, 2, succeeded=True)
    assert driver.states(run_id) == ("Failed", "Failed")
    assert rerun(driver, run_id, force=True).reason == "has_succeeded"


@pytest.mark.parametrize("is_queued", [False, True])
def test_a_lost_success_counts_although_the_backup_has_no_attempt(is_queued):
    driver = owned_checkpoint()
    run_id = driver.create_run()
    driver.cancel(run_id)
    driver.restore()
    report_from(driver, "w2", Finish, run_id, 1, succeeded=False)
    assert rerun(driver, run_id, force=is_queued).reason == (None if is_queued else "may_have_run")
    report_from(driver, "w2", Finish, run_id, 2, succeeded=True)
    assert rerun(driver, run_id, force=True).reason == "has_succeeded"
    assert rerun(driver, run_id, succeeded=True).kind == "done"


def test_one_worker_does_not_clear_anothers_report_of_a_live_restored_job():
    driver = owned_checkpoint()
    run_id = driver.create_run()
    driver.restore()
    report_from(driver, "w2", CannotTell, run_id, 2, alive=True)
    report_from(driver, "w1", Finish, run_id, 1, succeeded=False)
    assert driver.attest(run_id).reason == "still_alive"
    report_from(driver, "w2", CannotTell, run_id, 2)
    assert driver.attest(run_id).kind == "done"


@pytest.mark.parametrize(("version", "reason"), [(5, None), (VERSION, "still_alive")])
def test_the_worker_of_a_restored_cancellation_does_not_clear_anothers_live_job(version, reason):
    driver = owned_checkpoint()
    driver.version = version
    run_id = driver.admitted()
    driver.cancel(run_id)
    driver.restore()
    report_from(driver, "w2", CannotTell, run_id, 2, alive=True)
    driver.report(CannotTell, run_id, evidence="no process was found")
    assert driver.attest(run_id).reason == reason
    if reason is not None:
        report_from(driver, "w2", CannotTell, run_id, 2)
        assert driver.attest(run_id).kind == "done"


@pytest.mark.parametrize(("version", "reason"), [(5, None), (VERSION, "still_alive")])
def test_a_restored_job_that_is_found_alive_again_blocks_an_attestation(version, reason):
    driver = owned_checkpoint()
    driver.version = version
    run_id = driver.create_run()
    driver.restore()
    for alive in (True, False, True, True):
        report_from(driver, "w2", CannotTell, run_id, 2, alive=alive)
    assert len(driver.attempt(run_id).evidence.splitlines()) == 2
    report_from(driver, "w1", Finish, run_id, 1, succeeded=False)
    assert driver.attest(run_id).reason == reason


def test_a_restored_result_needs_force_again_unless_its_rerun_launched():
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.finish(run_id, succeeded=False)
    driver.restore()
    driver.now_ms += 1_000
    rerun(driver, run_id, force=True)
    driver.cancel(run_id)
    assert rerun(driver, run_id).reason == "may_have_run"
    rerun(driver, run_id, force=True)
    driver.claim(run_id, RESTORED_N)
    driver.admit(run_id, RESTORED_N)
    driver.finish(run_id, RESTORED_N, succeeded=False)
    assert rerun(driver, run_id).kind == "done"
