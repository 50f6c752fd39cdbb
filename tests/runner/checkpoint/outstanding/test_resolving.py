"""A resolution is a note beside a finished run's state: it launches nothing, and protects work that was done."""

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp, ResumeOp
from fencepost.runner.checkpoint.ops.job_ops import StartJobs, SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import Operation, Redeliver, Rerun, RewindClock
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve
from fencepost.runner.checkpoint.records import Resolution
from fencepost.runner.checkpoint.states.resolution import resolution_of
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.ids import job_name
from fencepost.runner.schedule_spec import After, At, Retry
from fencepost.worker.protocol import Accept, CannotTell, Forfeit, TaskTarget
from tests.support.checkpoint import (
    CLUSTER,
    HOUR_MS,
    OTHER_SCHEDULE,
    owned_checkpoint,
    rendered_events,
    spec,
    webhook_checkpoint,
    webhook_spec,
)


def resolve(driver, run_id, outcome="done", **more):
    return driver.do(Resolve(Operation("olga", driver.operation().key, "d", "checked"), run_id, outcome, **more))


def rerun(driver, run_id, **overrides):
    return driver.do(Rerun(driver.operation(), run_id, **overrides))


def outcome(driver, run_id):
    resolution = resolution_of(driver.run(run_id))
    return resolution and resolution.outcome


def failed(driver):
    run_id = driver.admitted()
    driver.finish(run_id, succeeded=False)
    return run_id


def unknown(driver):
    run_id = driver.admitted()
    driver.lose(run_id)
    return run_id


def attested(driver):
    run_id = unknown(driver)
    driver.attest(run_id)
    return run_id


def cancelled(driver, start=lambda driver: driver.create_run()):
    run_id = start(driver)
    driver.cancel(run_id)
    return run_id


def expired(driver):
    run_id = driver.create_run()
    driver.now_ms = 100 * HOUR_MS
    driver.do(CloseOp(run_id))
    return run_id


def succeeded(driver):
    run_id = driver.admitted()
    driver.finish(run_id)
    return run_id


@pytest.mark.parametrize("decision", ["done", "not_needed"])
@pytest.mark.parametrize("finish", [failed, attested, cancelled, expired])
def test_a_resolution_launches_nothing_and_changes_no_state(finish, decision):
    driver = owned_checkpoint(spec(), spec("report", schedule_id=OTHER_SCHEDULE, trigger=After("tick")))
    run_id = finish(driver)

    def rows():
        runs = driver.db.execute("SELECT run_id, state, reason, ended_ms, revision FROM runs").fetchall()
        return runs, *(driver.db.execute(f"SELECT * FROM {each}").fetchall() for each in ("attempts", "skips"))

    before = rows()
    assert resolve(driver, run_id, decision).kind == "done"
    assert (rows(), driver.claimable()) == (before, [])
    assert resolution_of(driver.run(run_id)) == Resolution(decision, "olga", driver.now_ms, "checked")
    (event,) = rendered_events(driver.db, run_id=None, limit=1, changes=True)
    assert (event.op, event.actor, event.run_id, event.evidence) == ("resolve", "olga", run_id, "checked")
    assert event.why == decision.replace("_", " ")


@pytest.mark.parametrize(
    ("start", "on_unknown", "reason"),
    [
        (lambda driver: driver.create_run(), "hold", "not_ended"),
        (lambda driver: driver.admitted(), "hold", "not_ended"),
        (unknown, "hold", "needs_attestation"),
        (unknown, "release", "needs_attestation"),
        (lambda driver: cancelled(driver, lambda driver: driver.admitted()), "hold", "needs_attestation"),
        (succeeded, "hold", "already_succeeded"),
    ],
)
def test_only_work_that_ended_without_success_is_resolved(start, on_unknown, reason):
    driver = owned_checkpoint(spec(on_unknown=on_unknown))
    run_id = start(driver)
    assert resolve(driver, run_id).reason == reason
    assert driver.run(run_id).resolution is None


@pytest.mark.parametrize(("finish", "reason"), [(attested, None), (failed, "not_quiesced")])
def test_recovery_staff_resolve_only_quiesced_runs(finish, reason):
    driver = owned_checkpoint()
    assert resolve(driver, finish(driver), only_quiesced=True).reason == reason


def test_a_mistaken_resolution_is_corrected_or_removed_but_not_replaced_in_bulk():
    driver = owned_checkpoint()
    run_id = failed(driver)
    assert resolve(driver, run_id, "undo").reason == "not_resolved"
    resolve(driver, run_id, "not_needed")
    assert resolve(driver, run_id, keeps_existing=True).reason == "resolved"
    resolve(driver, run_id)
    assert outcome(driver, run_id) == "done"
    resolve(driver, run_id, "undo")
    assert (outcome(driver, run_id), rerun(driver, run_id).kind) == (None, "done")


@pytest.mark.parametrize(
    ("decision", "options", "reason"),
    [
        ("done", {}, "resolved_done"),
        ("done", {"force": True, "despite": "checked"}, "resolved_done"),
        ("done", {"succeeded": True}, None),
        ("done", {"succeeded": True, "unless_resolved": True}, "resolved"),
        ("not_needed", {}, None),
        ("not_needed", {"unless_resolved": True}, "resolved"),
    ],
)
def test_only_an_explicit_rerun_starts_resolved_work_and_done_work_needs_an_override(decision, options, reason):
    driver = owned_checkpoint()
    run_id = failed(driver)
    resolve(driver, run_id, decision)
    assert rerun(driver, run_id, **options).reason == reason
    assert driver.claimable() == ([] if reason else [run_id])


@pytest.mark.parametrize("succeeds", [True, False])
def test_a_rerun_that_launches_removes_the_resolution(succeeds):
    driver = owned_checkpoint()
    run_id = failed(driver)
    resolve(driver, run_id)
    rerun(driver, run_id, succeeded=True)
    assert outcome(driver, run_id) is None
    driver.claim(run_id, 2)
    assert driver.admit(run_id, 2).kind == "granted"
    driver.report(Accept, run_id, 2, execution_id="e", started_ms=driver.now_ms)  # a success then takes the short path
    driver.finish(run_id, 2, succeeded=succeeds)
    assert driver.run(run_id).resolution is None


@pytest.mark.parametrize("ending", ["cancelled", "withdrawn", "cancelled with an unused permit"])
def test_a_rerun_that_never_launches_leaves_the_work_resolved_and_protected(ending):
    driver = owned_checkpoint()
    run_id = attested(driver)
    resolve(driver, run_id)
    rerun(driver, run_id, succeeded=True)
    driver.claim(run_id, 2)
    if ending == "withdrawn":
        driver.report(CannotTell, run_id, alive=True)
    elif ending == "cancelled":
        driver.cancel(run_id)
    else:
        driver.admit(run_id, 2)
        driver.cancel(run_id)
        driver.report(Forfeit, run_id, 2)
    assert outcome(driver, run_id) == "done"
    assert rerun(driver, run_id, despite="checked").reason == "resolved_done"


def test_the_override_of_done_work_is_checked_again_before_the_permit():
    driver = owned_checkpoint()
    run_id = attested(driver)
    resolve(driver, run_id)
    rerun(driver, run_id, succeeded=True)
    driver.execute_sql("UPDATE runs SET overrides = ''")  # as if it had been reopened by a path without the check
    driver.report(CannotTell, run_id)
    assert (driver.states(run_id)[0], driver.claimable()) == ("Quiesced", [])


@pytest.mark.parametrize(
    ("decision", "delivered", "reason"),
    [
        ("done", False, "resolved_done"),
        ("done", True, None),
        ("not_needed", False, "resolved"),
        ("not_needed", True, "resolved"),
    ],
)
def test_redeliver_starts_resolved_work_only_if_it_is_done_and_overridden(decision, delivered, reason):
    driver = webhook_checkpoint(webhook_spec(retry=Retry(attempts=1)))
    run_id = failed(driver)
    resolve(driver, run_id, decision)
    assert driver.do(Redeliver(driver.operation(), (run_id,), succeeded=delivered)).reason == reason


@pytest.mark.parametrize(("is_resolved", "state"), [(False, "Pending"), (True, "Skipped")])
def test_a_rewind_does_not_reopen_a_resolved_job(is_resolved, state):
    driver = owned_checkpoint()
    job = spec(
        job_name("a"), schedule_id=OTHER_SCHEDULE, trigger=At((2 * HOUR_MS,)), target=TaskTarget("pay"), deadline_s=60
    )
    assert driver.do(SubmitJob(driver.operation(), job, None, bounded=False)).kind == "done"
    driver.now_ms = 49 * HOUR_MS
    driver.do(StartJobs((OTHER_SCHEDULE,)))
    run_id = job_rows.by_name(driver.db, "demo", job.name).run_id(CLUSTER)
    driver.do(CloseOp(run_id))
    if is_resolved:
        assert resolve(driver, run_id).kind == "done"
    driver.now_ms = HOUR_MS
    while not driver.do(RewindClock(driver.operation(), HOUR_MS)).detail["finished"]:
        pass
    assert driver.states(run_id) == (state,)


def test_resolving_a_restored_result_keeps_the_need_for_force():
    driver = owned_checkpoint()
    run_id = failed(driver)
    driver.now_ms += 1
    driver.restore()
    assert resolve(driver, run_id, "not_needed").kind == "done"
    assert rerun(driver, run_id).reason == "may_have_run"


LATE = {
    "succeeded": lambda driver, run_id: driver.finish(run_id),
    "failed": lambda driver, run_id: driver.finish(run_id, succeeded=False),
    "alive": lambda driver, run_id: driver.report(CannotTell, run_id, alive=True),
    "monitored": lambda driver, run_id: driver.do(ResumeOp(run_id, 1, "w1", "a", driver.attempt(run_id).ledger)),
    "gone": lambda driver, run_id: driver.report(CannotTell, run_id),
    "forfeited": lambda driver, run_id: driver.report(Forfeit, run_id),
}


@pytest.mark.parametrize(
    ("decision", "late", "contradiction"),
    [
        *(("done", "succeeded", None), ("done", "failed", "failed"), ("done", "alive", "alive")),
        *(("done", "monitored", "alive"), ("done", "gone", None), ("done", "forfeited", "not_started")),
        *(("not_needed", "succeeded", "succeeded"), ("not_needed", "failed", None), ("not_needed", "alive", "alive")),
        *(("not_needed", "monitored", "alive"), ("not_needed", "gone", None), ("not_needed", "forfeited", None)),
    ],
)
def test_a_later_report_is_recorded_if_it_contradicts_the_resolution(decision, late, contradiction):
    driver = owned_checkpoint()
    run_id = attested(driver)
    resolve(driver, run_id, decision)
    LATE[late](driver, run_id)
    assert resolution_of(driver.run(run_id)).contradiction == contradiction
    assert (outcome(driver, run_id), driver.states(run_id)[0]) == (decision, "Quiesced")
    resolve(driver, run_id, decision)
    if late != "monitored":  # a repeated report is nothing new
        LATE[late](driver, run_id)
    assert resolution_of(driver.run(run_id)).contradiction is None


def test_a_repeated_report_of_a_known_failure_contradicts_nothing():
    driver = owned_checkpoint()
    run_id = failed(driver)
    resolve(driver, run_id)
    driver.finish(run_id, succeeded=False)
    assert resolution_of(driver.run(run_id)).contradiction is None
