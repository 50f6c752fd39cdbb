"""One-off jobs in the state machine: deduplication, cancellation, deadlines, retention, quotas and restores."""

import tracemalloc

import pytest
from msgspec.structs import replace

from fencepost.models.definitions import RetryBody
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply import jobs as job_rules
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp, FenceOp
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, JobQuota, PruneJobs, RescheduleJob, StartJobs
from fencepost.runner.checkpoint.ops.management_ops import ForgetOperations, Rerun, SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import DeleteEndpoint
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.alerts.notifications import uncovered_namespaces
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.schedules.planned import WorkScope, scan_scopes
from fencepost.runner.checkpoint.tables.slices import complete
from fencepost.runner.checkpoint.tables.status import schedule_health
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import job_name
from fencepost.runner.management.api.access.permissions import LOCAL
from fencepost.runner.management.api.jobs.job_routes import find_job
from fencepost.runner.owner.turn_view import find_due_jobs
from fencepost.worker.protocol import TaskTarget, WebhookTarget
from tests.support import rows
from tests.support.checkpoint import HOUR_MS, spec, webhook_checkpoint
from tests.support.jobs import CHARGE, submission, submit

DAY_MS = 24 * HOUR_MS
HOOK = {"call": None, "webhook": WebhookTarget("ledger", '{"order": 42}')}


@pytest.fixture
def driver():
    return webhook_checkpoint(spec())


def cancel(driver):
    return driver.do(CancelJob(driver.operation(), "demo", job_name("Order-42")))


def rescheduling(driver, at_ms):
    return RescheduleJob(driver.operation(), "demo", job_name("Order-42"), at_ms)


def job(driver, job_id="Order-42", namespace="demo"):
    return find_job(driver.db, LOCAL, namespace, job_id, Commit.read_only(driver.db, 0, VERSION))


def turn(driver, now_ms):
    """Set the time, and commit the owner's operations on jobs."""
    driver.now_ms = now_ms
    driver.send(*find_due_jobs(driver.db, now_ms, now_ms).ops(may_start=True, may_prune=True))


def launch(driver, n=1):
    """Claim and admit the job, and return its run ID."""
    run_id = job(driver).run_id
    assert (driver.claim(run_id, n).kind, driver.admit(run_id, n).kind) == ("claimed", "granted")
    return run_id


def test_job_gets_one_run_when_due(driver):
    op = submission(driver, delay_ms=5_000)
    driver.do(op)
    start = StartJobs((op.spec.schedule_id,) * 2)
    driver.now_ms = 4_999
    assert (driver.do(start).detail, job(driver).state) == ({"started": 0}, "Scheduled")
    driver.now_ms = 5_000
    assert driver.do(start).detail == {"started": 1}
    run_id = launch(driver)
    assert queries.verified_target(driver.db, op.spec.schedule_id, driver.run(run_id).digest) == CHARGE
    driver.finish(run_id)
    assert (driver.do(start).detail, job(driver).state) == ({"started": 0}, "Succeeded")


def test_start_that_was_planned_before_a_rescheduling_does_nothing(driver):
    op = submission(driver, delay_ms=5_000, deadline_s=2)
    driver.do(op)
    start = StartJobs((op.spec.schedule_id,))
    driver.send(start, rescheduling(driver, 9_000), rescheduling(driver, 7_000))  # one command, so one cache
    driver.now_ms = 8_999
    assert (driver.do(start).detail, submit(driver).detail["at"]) == ({"started": 0}, "1970-01-01T00:00:09Z")
    turn(driver, 9_000)
    run = driver.run(job(driver).run_id)
    assert (run.scheduled_for_ms, run.not_before_ms, run.start_deadline_ms) == (5_000, 9_000, 11_001)


@pytest.mark.parametrize(
    ("now_ms", "at_ms", "reason"),
    [(4_999, 5_000, None), (0, 4_999, "job_due_later"), (5_000, 9_000, "job_already_due"), (0, 2**62, "out_of_range")],
)
def test_rescheduling_at_the_limits_leaves_the_job_unchanged(driver, now_ms, at_ms, reason):
    submit(driver, delay_ms=5_000)
    before, driver.now_ms = job(driver), now_ms
    assert (driver.do(rescheduling(driver, at_ms)).reason, job(driver)) == (reason, before)


def test_rescheduled_job_is_retained_from_its_finish_and_leaves_no_events(driver):
    submit(driver, delay_ms=5_000)
    driver.do(rescheduling(driver, DAY_MS))
    turn(driver, DAY_MS - 1)
    turn(driver, DAY_MS)
    driver.finish(launch(driver))
    turn(driver, DAY_MS + HOUR_MS - 1)
    assert job(driver).state == "Succeeded"
    turn(driver, DAY_MS + 2 * HOUR_MS)
    assert job_rows.usage(driver.db, "demo") == (0, 0)
    assert driver.db.execute("SELECT COUNT(*) FROM events WHERE op = 'reschedule_job'").fetchone() == (0,)


def test_restore_that_loses_a_rescheduling_reports_the_same_run_as_unknown():
    lost, backup = (webhook_checkpoint(spec()) for _ in range(2))
    for each in (lost, backup):
        submit(each, delay_ms=5_000)
    lost.do(rescheduling(lost, 9_000))
    turn(lost, 9_000)
    ran = lost.run(launch(lost))
    backup.now_ms = 10_000
    backup.restore()
    restored = backup.run(job(backup).run_id)
    assert (job(backup).state, restored.run_id, restored.occurrence) == ("Unknown", ran.run_id, ran.occurrence)


def test_same_id_returns_the_same_job_whatever_the_delay(driver):
    first = submit(driver, delay_ms=5_000).detail
    reordered = TaskTarget("charge", {"currency": "EUR", "order": 42})
    assert submit(driver, call=reordered).detail == first | {"created": False}
    assert submit(driver, "order-42").detail["created"]
    assert submit(driver, namespace="other").detail["created"]


def test_same_id_with_another_target_conflicts(driver):
    submit(driver)
    for other in ({"call": replace(CHARGE, task="refund")}, {"call": replace(CHARGE, args={"order": 43})}, HOOK):
        assert submit(driver, **other).reason == "job_conflict"


def test_cancelled_job_never_starts_and_keeps_its_id(driver):
    op = submission(driver, delay_ms=5_000)
    driver.do(op)
    assert [cancel(driver).detail["state"] for _ in range(2)] == ["Cancelled"] * 2
    driver.now_ms = 5_000
    driver.do(StartJobs((op.spec.schedule_id,)))
    assert (submit(driver).reason, job(driver).run_id) == ("job_cancelled", None)


def test_cancel_of_a_due_job_denies_its_permit(driver):
    run_id = submit(driver).detail["run_id"]
    driver.claim(run_id)
    assert [cancel(driver).detail["state"] for _ in range(2)] == ["Cancelled"] * 2
    assert driver.admit(run_id).kind == "denied"


def test_cancel_of_a_launched_job_awaits_its_worker(driver):
    assert cancel(driver).reason == "no_such_job"
    submit(driver)
    run_id = launch(driver)
    assert cancel(driver).detail["state"] == "Cancelling"
    driver.finish(run_id)
    assert (cancel(driver).reason, job(driver).state) == ("terminal", "Succeeded")


@pytest.mark.parametrize("target", [{}, HOOK])
def test_late_job_runs_unless_it_has_a_deadline(driver, target):
    submit(driver, delay_ms=1_000, **target)
    submit(driver, "urgent", delay_ms=1_000, deadline_s=5, **target)
    turn(driver, 6_001)
    urgent = job(driver, "urgent").run_id
    assert driver.claim(urgent).kind == "denied"
    driver.now_ms = 400 * DAY_MS
    assert queries.expired_pending_run_ids(driver.db, driver.now_ms, 10) == [urgent]
    assert driver.do(CloseOp(urgent)).detail["state"] == "Skipped"
    launch(driver)


@pytest.mark.parametrize(("now_ms", "answer"), [(5_000, "granted"), (5_001, "denied")])
def test_claimed_task_gets_no_permit_after_its_deadline(driver, now_ms, answer):
    submit(driver, deadline_s=5)
    run_id = job(driver).run_id
    driver.claim(run_id)
    driver.now_ms = now_ms
    assert driver.admit(run_id).kind == answer
    driver.now_ms = 9_000
    assert driver.admit(run_id).kind == answer, "a permit that was granted in time can be fetched again"
    driver.do(FenceOp(run_id, 1, why="worker_asked", worker="w1"))
    assert job(driver).state == ("Active" if answer == "granted" else "Skipped")


@pytest.mark.parametrize(("reason", "state"), [("refused", "Failed"), ("raised", "Pending")])
def test_deadline_applies_to_a_retry_only_if_the_task_never_started(driver, reason, state):
    submit(driver, deadline_s=5, retry=RetryBody(attempts=3))
    run_id = job(driver).run_id
    driver.claim(run_id)
    driver.admit(run_id)
    driver.finish(run_id, succeeded=False, reason=reason)
    assert job(driver).state == "Pending"
    driver.now_ms = 9_000
    for expired in queries.expired_pending_run_ids(driver.db, driver.now_ms, 10):
        driver.do(CloseOp(expired))
    assert job(driver).state == state
    assert (driver.claim(run_id, 2).kind == "denied") == (state == "Failed")


def test_freeze_delays_jobs(driver):
    driver.do(SetFrozen(driver.operation(), frozen=True))
    submit(driver)
    turn(driver, 1_000)
    assert job(driver).state == "Scheduled"
    driver.do(SetFrozen(driver.operation(), frozen=False))
    turn(driver, DAY_MS)
    launch(driver)


@pytest.mark.parametrize("cancelled", [False, True])
def test_retention_counts_from_the_finish_and_leaves_no_rows(driver, cancelled):
    def usage():
        tables = ("schedules", "runs", "attempts", "payloads", "job_payloads", "events")
        counts = [driver.db.execute(f"SELECT COUNT(*) FROM {table}").fetchone() for table in tables]
        return (
            counts,
            queries.quota_usage(driver.db, "demo"),
            job_rows.usage(driver.db, "demo"),
            queries.counts_by_state(driver.db),
        )

    before, op = usage(), submission(driver, delay_ms=DAY_MS if cancelled else 0)
    driver.do(op)
    driver.now_ms = 1_000
    cancel(driver) if cancelled else driver.finish(launch(driver))
    turn(driver, HOUR_MS + 999)
    driver.do(PruneJobs(DAY_MS, 10))
    again = submit(driver)
    assert again.reason == "job_cancelled" if cancelled else not again.detail["created"]
    turn(driver, HOUR_MS + 1_000)
    assert driver.do(op).again, "a retry is not a fresh submission"
    assert usage() == before
    assert submit(driver).detail["created"]


def test_unresolved_jobs_are_never_removed(driver):
    submit(driver, "released")
    driver.restore()
    driver.now_ms = 1
    submit(driver)
    run_id = launch(driver)
    driver.lose(run_id)
    submit(driver, "pending")
    turn(driver, 400 * DAY_MS)
    assert [job(driver, each).state for each in ("Order-42", "released", "pending")] == [
        "Unknown",
        "Unknown",
        "Pending",
    ]
    driver.attest(run_id)
    turn(driver, 401 * DAY_MS)
    assert job_rows.by_name(driver.db, "demo", job_name("Order-42")) is None


def test_restore_never_launches_a_task_that_may_have_run(driver):
    submit(driver, delay_ms=5_000)
    submit(driver, "pending")
    submit(driver, "later", delay_ms=5_001)
    submit(driver, "hook", delay_ms=5_000, **HOOK)
    driver.now_ms = 5_000
    driver.restore()
    turn(driver, 6_000)
    states = [job(driver, each).state for each in ("Order-42", "pending", "later", "hook")]
    assert states == ["Unknown", "Unknown", "Pending", "Pending"]
    assert queries.pool(driver.db, "default").held == 0
    run_id = job(driver).run_id
    driver.attest(run_id)
    assert driver.do(Rerun(driver.operation(), run_id, succeeded=False, despite=None)).reason == "may_have_run"
    assert driver.do(Rerun(driver.operation(), run_id, succeeded=False, despite=None, force=True)).kind == "done"
    assert job(driver).state == "Pending"


@pytest.mark.parametrize("admitted", [False, True], ids=["claimed", "admitted"])
def test_restored_job_that_was_claimed_keeps_its_pool_slot(driver, admitted):
    submit(driver)
    run_id = job(driver).run_id
    driver.claim(run_id)
    if admitted:
        driver.admit(run_id)
    driver.restore()
    assert (job(driver).state, queries.pool(driver.db, "default").held) == ("Unknown", 1)


def test_frozen_restore_lets_a_lost_cancellation_be_repeated(driver):
    submit(driver, delay_ms=5_000)
    submit(driver, "wanted", delay_ms=5_000)
    driver.now_ms = 4_000
    driver.restore(freeze=True)
    turn(driver, 6_000)
    assert job(driver).state == "Scheduled"
    assert cancel(driver).detail["state"] == "Cancelled"
    driver.do(SetFrozen(driver.operation(), frozen=False))
    turn(driver, 7_000)
    assert (job(driver).state, job(driver, "wanted").state) == ("Cancelled", "Pending")


def test_submission_first_sent_before_a_restore_creates_nothing(driver):
    submit(driver, "kept", delay_ms=DAY_MS)
    kept, lost = submission(driver, "kept"), submission(driver)
    driver.now_ms = 1_000
    driver.restore()
    assert driver.do(kept).detail["state"] == "Scheduled"
    assert driver.do(lost).reason == "job_outcome_unknown"
    assert submit(driver).detail["created"]


def test_retry_after_its_job_and_key_were_pruned_creates_nothing(driver):
    op = submission(driver)
    driver.do(op)
    driver.finish(launch(driver))
    turn(driver, 8 * DAY_MS)
    driver.do(ForgetOperations(driver.now_ms, 100))
    assert driver.do(op).reason == "job_outcome_unknown"


@pytest.mark.parametrize("quota", [JobQuota(1, 10**6), JobQuota(10, 120)])
def test_quota_limits_only_new_jobs_of_scoped_credentials(driver, monkeypatch, quota):
    monkeypatch.setattr(job_rules, "FIXED_QUOTA", quota)
    assert [submit(driver, each, bounded=True).reason for each in "aba"] == [None, "too_many_jobs", None]
    assert submit(driver, "b", namespace="other", bounded=True).kind == submit(driver, "b").kind == "done"


def test_failed_job_notifies_but_has_no_listing_or_metrics():
    driver = webhook_checkpoint(spec(), rule := rows.rule("on-call", "failed"))
    submit(driver)
    driver.finish(launch(driver), succeeded=False)
    driver.machine.committed()
    assert queries.count_open_runs(driver.db, rule.schedule_id) == 1
    assert [each.spec.name for each in schedule_lists.page(driver.db)] == ["tick"]
    assert [each.name for each in schedule_health.by_name(driver.db, None, ("", ""), 10)] == ["tick"]
    assert schedule_lists.count_all(driver.db, None) == 1
    assert slices.complete(driver.db, schedule_lists.scan_unhealthy(None, 10)) == []
    assert not driver.machine.run_counts()


@pytest.mark.parametrize(("version", "kinds"), [(2, ["failed"]), (3, ["failed", "recovered"])])
def test_a_job_recovers_when_its_rerun_succeeds(version, kinds, monkeypatch):
    monkeypatch.setattr(ops, "VERSION", version)
    driver = webhook_checkpoint(spec())
    submit(driver)
    events = driver.finish(run_id := launch(driver), succeeded=False).news
    assert driver.do(Rerun(driver.operation(), run_id)).kind == "done"
    events += driver.finish(launch(driver, 2), 2).news
    assert [(each.kind, each.of) for each in events] == [(kind, job_name("Order-42")) for kind in kinds]


def test_only_unfinished_jobs_keep_their_endpoint(driver):
    submit(driver, delay_ms=1_000, **HOOK)
    assert driver.do(DeleteEndpoint(driver.operation(), "demo", "ledger")).reason == "endpoint_used"
    cancel(driver)
    assert driver.do(DeleteEndpoint(driver.operation(), "demo", "ledger")).kind == "done"


def test_backlog_does_not_delay_another_namespace(driver):
    driver.send(*(submission(driver, str(n), delay_ms=1) for n in range(120)))
    submit(driver, namespace="payouts", delay_ms=2)
    turn(driver, 2)
    assert job(driver, namespace="payouts").state == "Pending"


def test_namespace_with_only_jobs_shares_slots_and_needs_a_rule_until_they_expire(driver):
    before = complete(driver.db, scan_scopes())
    for job_id in "ab":
        submit(driver, job_id, namespace="shop")
        driver.do(CancelJob(driver.operation(), "shop", job_name(job_id)))
    assert complete(driver.db, scan_scopes()) == {*before, WorkScope("default", "task", "shop")}
    assert uncovered_namespaces(driver.db, None, 10) == ["demo", "shop"]
    turn(driver, DAY_MS)
    assert (complete(driver.db, scan_scopes()), uncovered_namespaces(driver.db, None, 10)) == (before, ["demo"])


def test_restored_webhook_does_not_remember_a_delivery_after_the_backup(driver):
    submit(driver, delay_ms=5_000, **HOOK)
    submit(driver, "expiring", delay_ms=5_000, deadline_s=60, **HOOK)
    driver.now_ms = 6_000
    driver.restore()
    assert cancel(driver).detail["state"] == "Cancelled"
    driver.now_ms = 70_000
    driver.do(CloseOp(job(driver, "expiring").run_id))
    assert job(driver, "expiring").state == "Skipped"


def test_retry_after_a_restore_does_not_match_an_older_job_that_may_have_been_pruned(driver):
    submit(driver)
    driver.finish(launch(driver))
    # After the backup, the job is pruned and its ID is submitted again. The restore brings the first job back.
    driver.now_ms = 2 * HOUR_MS
    lost = submission(driver, delay_ms=DAY_MS)
    other_arguments = submission(driver, call=TaskTarget("charge", {"order": 43}))
    driver.now_ms += 1_000
    driver.restore()
    assert [driver.do(each).reason for each in (lost, other_arguments)] == ["job_outcome_unknown"] * 2


def test_retry_after_a_restore_is_answered_by_a_job_that_held_the_id_throughout(driver):
    submit(driver)
    driver.finish(launch(driver))
    driver.now_ms = 1_000
    same, other_arguments = submission(driver), submission(driver, call=TaskTarget("charge", {"order": 43}))
    driver.now_ms = HOUR_MS - 1
    driver.restore()
    assert (driver.do(same).detail["state"], driver.do(other_arguments).reason) == ("Succeeded", "job_conflict")


def test_retry_after_a_restore_does_not_conflict_with_a_newer_job(driver):
    lost = submission(driver)
    driver.now_ms = 1_000
    driver.restore()
    submit(driver, call=TaskTarget("charge", {"order": 43}))
    assert driver.do(lost).reason == "job_outcome_unknown"


@pytest.mark.parametrize("value", [True, 1.0])
def test_resubmission_with_an_equal_value_of_another_type_conflicts(driver, value):
    submit(driver, call=TaskTarget("charge", {"order": 1}))
    assert submit(driver, call=TaskTarget("charge", {"order": value})).reason == "job_conflict"


@pytest.mark.parametrize("state", ["Cancelled", "Skipped"])
def test_webhook_job_that_was_due_during_a_restore_may_have_been_delivered(driver, state):
    submit(driver, delay_ms=1_000, deadline_s=60, **HOOK)
    submit(driver, "later", delay_ms=DAY_MS, **HOOK)
    driver.now_ms = 2_000
    driver.restore(freeze=True)
    if state == "Cancelled":
        assert cancel(driver).detail["maybe_delivered"]
    else:
        driver.now_ms = 63_000
        driver.do(CloseOp(job(driver).run_id))
    driver.now_ms = 100_000
    driver.restore()  # a second restore does not erase the doubt
    assert (job(driver).state, job(driver).maybe_delivered) == (state, True)
    assert not job(driver, "later").maybe_delivered


def test_webhook_job_cancelled_before_the_backup_was_not_delivered(driver):
    submit(driver, **HOOK)
    assert "maybe_delivered" not in cancel(driver).detail
    driver.now_ms = 2_000
    driver.restore()
    assert not job(driver).maybe_delivered


@pytest.mark.parametrize(
    ("result", "expected"),
    [
        ({"succeeded": True, "http_status": 200}, False),
        ({"succeeded": False, "reason": "http", "http_status": 503}, False),
        ({"succeeded": False, "reason": "refused"}, False),
        ({"succeeded": False, "reason": "no_connection"}, False),
        ({"succeeded": False, "reason": "timeout"}, True),
        ({"succeeded": False, "reason": "no_answer"}, True),
    ],
)
def test_webhook_job_may_have_been_delivered_if_an_attempt_got_no_response(driver, result, expected):
    submit(driver, **HOOK)
    driver.finish(launch(driver), **result)
    assert job(driver).maybe_delivered is expected
    assert submit(driver, **HOOK).detail.get("maybe_delivered", False) is expected


def test_reading_large_arguments_leaves_them_out_of_memory(driver):
    for n in range(20):
        submit(driver, str(n), call=TaskTarget("charge", {"text": f"{n:06}" * 10_000}))
    stored = driver.db.execute("SELECT schedule_id, digest FROM runs").fetchall()
    tracemalloc.start()
    try:
        assert sum(len(queries.verified_target(driver.db, *each).args["text"]) for each in stored) == 20 * 60_000
        assert tracemalloc.get_traced_memory()[0] < 60_000
    finally:
        tracemalloc.stop()
