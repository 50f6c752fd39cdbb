"""One-off jobs in the state machine: deduplication, cancellation, deadlines, retention, quotas and restores."""

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.apply import jobs as job_rules
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, PruneJobs, StartJobs
from fencepost.runner.checkpoint.ops.management_ops import ForgetOperations, Rerun, SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import DeleteEndpoint
from fencepost.runner.checkpoint.tables import claimable, jobs, queries, schedule_health, schedule_lists
from fencepost.runner.checkpoint.tables.notifications import uncovered_namespaces
from fencepost.runner.checkpoint.tables.planned import WorkScope, scopes_with_work
from fencepost.runner.ids import job_name
from fencepost.runner.management.api.permissions import LOCAL
from fencepost.runner.management.api.resources.jobs import find_job
from fencepost.runner.owner.due_jobs import find_due_jobs
from fencepost.worker.protocol import TaskTarget, WebhookTarget
from tests.rigs import rows
from tests.rigs.checkpoint import HOUR_MS, delivering, spec
from tests.rigs.jobs import CHARGE, submission, submit

DAY_MS = 24 * HOUR_MS
HOOK = {"call": None, "webhook": WebhookTarget("ledger", '{"order": 42}')}


@pytest.fixture
def book():
    return delivering(spec())


def cancel(book):
    return book.do(CancelJob(book.operation(), "demo", job_name("Order-42")))


def job(book, job_id="Order-42", namespace="demo"):
    return find_job(book.db, LOCAL, namespace, job_id)


def turn(book, now_ms):
    """Set the time, and commit the owner's operations on jobs."""
    book.now_ms = now_ms
    book.send(*find_due_jobs(book.db, now_ms, now_ms).ops(may_start=True, may_prune=True))


def launch(book, n=1):
    """Claim and admit the job, and return its run ID."""
    run_id = job(book).run_id
    assert (book.claim(run_id, n).kind, book.admit(run_id, n).kind) == ("claimed", "granted")
    return run_id


def test_job_gets_one_run_when_due(book):
    op = submission(book, delay_ms=5_000)
    book.do(op)
    start = StartJobs((op.spec.schedule_id,) * 2)
    book.now_ms = 4_999
    assert (book.do(start).detail, job(book).state) == ({"started": 0}, "Scheduled")
    book.now_ms = 5_000
    assert book.do(start).detail == {"started": 1}
    run_id = launch(book)
    assert queries.target(book.db, book.run(run_id).digest) == CHARGE
    book.finish(run_id)
    assert (book.do(start).detail, job(book).state) == ({"started": 0}, "Succeeded")


def test_same_id_returns_the_same_job_whatever_the_delay(book):
    first = submit(book, delay_ms=5_000).detail
    reordered = TaskTarget("charge", {"currency": "EUR", "order": 42})
    assert submit(book, call=reordered).detail == first | {"created": False}
    assert submit(book, "order-42").detail["created"]
    assert submit(book, namespace="other").detail["created"]


def test_same_id_with_another_target_conflicts(book):
    submit(book)
    for other in ({"call": replace(CHARGE, task="refund")}, {"call": replace(CHARGE, args={"order": 43})}, HOOK):
        assert submit(book, **other).reason == "job_conflict"


def test_cancelled_job_never_starts_and_keeps_its_id(book):
    op = submission(book, delay_ms=5_000)
    book.do(op)
    assert [cancel(book).detail["state"] for _ in range(2)] == ["Cancelled"] * 2
    book.now_ms = 5_000
    book.do(StartJobs((op.spec.schedule_id,)))
    assert (submit(book).detail["state"], job(book).run_id) == ("Cancelled", None)


def test_cancel_of_a_due_job_denies_its_permit(book):
    run_id = submit(book).detail["run_id"]
    book.claim(run_id)
    assert [cancel(book).detail["state"] for _ in range(2)] == ["Cancelled"] * 2
    assert book.admit(run_id).kind == "denied"


def test_cancel_of_a_launched_job_awaits_its_worker(book):
    assert cancel(book).reason == "no_such_job"
    submit(book)
    run_id = launch(book)
    assert cancel(book).detail["state"] == "Cancelling"
    book.finish(run_id)
    assert (cancel(book).reason, job(book).state) == ("terminal", "Succeeded")


@pytest.mark.parametrize("target", [{}, HOOK])
def test_late_job_runs_unless_it_has_a_deadline(book, target):
    submit(book, delay_ms=1_000, **target)
    submit(book, "urgent", delay_ms=1_000, deadline_s=5, **target)
    turn(book, 6_001)
    urgent = job(book, "urgent").run_id
    assert book.claim(urgent).kind == "denied"
    book.now_ms = 400 * DAY_MS
    assert queries.expired_pending_run_ids(book.db, book.now_ms, 10) == [urgent]
    assert book.do(CloseOp(urgent)).detail["state"] == "Skipped"
    launch(book)


def test_freeze_delays_jobs(book):
    book.do(SetFrozen(book.operation(), frozen=True))
    submit(book)
    turn(book, 1_000)
    assert job(book).state == "Scheduled"
    book.do(SetFrozen(book.operation(), frozen=False))
    turn(book, DAY_MS)
    launch(book)


@pytest.mark.parametrize("cancelled", [False, True])
def test_retention_counts_from_the_finish_and_leaves_no_rows(book, cancelled):
    def usage():
        tables = ("schedules", "runs", "attempts", "payloads", "events")
        counts = [book.db.execute(f"SELECT COUNT(*) FROM {table}").fetchone() for table in tables]
        return (
            counts,
            queries.quota_usage(book.db, "demo"),
            jobs.usage(book.db, "demo"),
            queries.counts_by_state(book.db),
        )

    before, op = usage(), submission(book, delay_ms=DAY_MS if cancelled else 0)
    book.do(op)
    book.now_ms = 1_000
    cancel(book) if cancelled else book.finish(launch(book))
    turn(book, HOUR_MS + 999)
    book.do(PruneJobs(DAY_MS, 10))
    assert not submit(book).detail["created"]
    turn(book, HOUR_MS + 1_000)
    assert book.do(op).again, "a retry is not a fresh submission"
    assert usage() == before
    assert submit(book).detail["created"]


def test_unresolved_jobs_are_never_removed(book):
    submit(book, "released")
    book.restore()
    book.now_ms = 1
    submit(book)
    run_id = launch(book)
    book.lose(run_id)
    submit(book, "pending")
    turn(book, 400 * DAY_MS)
    assert [job(book, each).state for each in ("Order-42", "released", "pending")] == ["Unknown", "Unknown", "Pending"]
    book.attest(run_id)
    turn(book, 401 * DAY_MS)
    assert jobs.by_name(book.db, "demo", job_name("Order-42")) is None


def test_restore_never_launches_a_task_that_may_have_run(book):
    submit(book, delay_ms=5_000)
    submit(book, "pending")
    submit(book, "later", delay_ms=5_001)
    submit(book, "hook", delay_ms=5_000, **HOOK)
    book.now_ms = 5_000
    book.restore()
    turn(book, 6_000)
    states = [job(book, each).state for each in ("Order-42", "pending", "later", "hook")]
    assert states == ["Unknown", "Unknown", "Pending", "Pending"]
    assert queries.pool(book.db, "default").held == 0
    run_id = job(book).run_id
    book.attest(run_id)
    assert book.do(Rerun(book.operation(), run_id, succeeded=False, despite=None)).kind == "done"
    assert job(book).state == "Pending"


def test_submission_first_sent_before_a_restore_creates_nothing(book):
    submit(book, "kept", delay_ms=DAY_MS)
    kept, lost = submission(book, "kept"), submission(book)
    book.now_ms = 1_000
    book.restore()
    assert book.do(kept).detail["state"] == "Scheduled"
    assert book.do(lost).reason == "job_outcome_unknown"
    assert submit(book).detail["created"]


def test_retry_after_its_job_and_key_were_pruned_creates_nothing(book):
    op = submission(book)
    book.do(op)
    book.finish(launch(book))
    turn(book, 8 * DAY_MS)
    book.do(ForgetOperations(book.now_ms, 100))
    assert book.do(op).reason == "job_outcome_unknown"


@pytest.mark.parametrize(("limit", "value"), [("MAX_JOBS", 1), ("MAX_JOB_BYTES", 120)])
def test_quota_limits_only_new_jobs_of_scoped_credentials(book, monkeypatch, limit, value):
    monkeypatch.setattr(job_rules, limit, value)
    assert [submit(book, each, bounded=True).reason for each in "aba"] == [None, "too_many_jobs", None]
    assert submit(book, "b", namespace="other", bounded=True).kind == submit(book, "b").kind == "done"


def test_failed_job_notifies_but_has_no_listing_or_metrics():
    book = delivering(spec(), rule := rows.rule("on-call", "failed"))
    submit(book)
    book.finish(launch(book), succeeded=False)
    book.machine.committed()
    assert queries.count_open_runs(book.db, rule.schedule_id) == 1
    assert [each.spec.name for each in schedule_lists.page(book.db)] == ["tick"]
    assert [each.name for each in schedule_health.by_name(book.db, None, ("", ""), 10)] == ["tick"]
    assert (schedule_health.count_schedules(book.db, None), schedule_health.unhealthy(book.db, None, 10)) == (1, [])
    assert not book.machine.run_counts()


def test_only_unfinished_jobs_keep_their_endpoint(book):
    submit(book, delay_ms=1_000, **HOOK)
    assert book.do(DeleteEndpoint(book.operation(), "demo", "ledger")).reason == "endpoint_used"
    cancel(book)
    assert book.do(DeleteEndpoint(book.operation(), "demo", "ledger")).kind == "done"


def test_backlog_does_not_delay_another_namespace(book):
    book.send(*(submission(book, str(n), delay_ms=1) for n in range(120)))
    submit(book, namespace="payouts", delay_ms=2)
    turn(book, 2)
    assert job(book, namespace="payouts").state == "Pending"


def test_jobs_that_no_worker_accepts_neither_slow_scans_nor_block_others(book, monkeypatch):
    monkeypatch.setattr(claimable, "MAX_PASSED_OVER", 3)
    runs, examined, offers, cursor = [], [], [], claimable.ScanCursor()
    for book.now_ms in range(30):
        runs.append(submit(book, str(book.now_ms)).detail["run_id"])

    def accepts(run):
        examined.append(run)
        return run.run_id in {runs[15], runs[-1]}

    for _ in range(5):
        found, cursor = claimable.find_claimable(
            book.db, {"default": None}, 30, cursor, capabilities=["charge"], is_runnable=accepts
        )
        offers.append([run.run_id for run in found])
    assert offers == [[runs[-1]]] * 4 + [[runs[15], runs[-1]]]
    assert len(examined) == 5 * 9 + 6


def test_namespace_with_only_jobs_shares_slots_and_needs_a_rule_until_they_expire(book):
    before = scopes_with_work(book.db)
    for job_id in "ab":
        submit(book, job_id, namespace="shop")
        book.do(CancelJob(book.operation(), "shop", job_name(job_id)))
    assert scopes_with_work(book.db) == (*before, WorkScope("default", "task", "shop"))
    assert uncovered_namespaces(book.db, None, 10) == ["demo", "shop"]
    turn(book, DAY_MS)
    assert (scopes_with_work(book.db), uncovered_namespaces(book.db, None, 10)) == (before, ["demo"])
