"""Scenarios whose logs a release records, in addition to those of its own tests.

`test_replay.py` also runs them in the previous release, so a scenario added here covers that release too.

They assert nothing: the release's results, including its refusals and its mistakes, are the expected values.
"""

from itertools import product

from msgspec.structs import replace

from fencepost.models.definitions import RetryBody
from fencepost.models.params import Param
from fencepost.runner.checkpoint.ops.attempt_ops import AdoptOp, CloseOp, RecordRollback, ReportOp, ResumeOp
from fencepost.runner.checkpoint.ops.credential_ops import AddCredential
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, JobQuota, PruneJobs, RescheduleJob, StartJobs, TrackJobs
from fencepost.runner.checkpoint.ops.management_ops import (
    AttestedRow,
    AttestHostOp,
    CancelOp,
    ForgetOperations,
    NoteBackup,
    Redeliver,
    Rerun,
    RewindClock,
    SetFrozen,
)
from fencepost.runner.checkpoint.ops.schedule_ops import (
    Apply,
    Backfill,
    ConditionChanged,
    Delete,
    EndPause,
    PinZone,
    SetEnabled,
    Trigger,
    WorkStranded,
)
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import job_name
from fencepost.runner.schedule_spec import After, Cron, Manual, PoolSpec, Retry
from fencepost.worker.protocol import (
    Accept,
    Finish,
    TaskTarget,
    WebhookTarget,
)
from fencepost.worker.protocol.targets import PodTarget
from tests.support import rows
from tests.support.checkpoint import HOUR_MS, spec, webhook_checkpoint, webhook_spec
from tests.support.jobs import submission, submit
from tests.upgrades.scenario_steps import (
    DELIVERY_FAILURES,
    INTERRUPTIONS,
    JOBS,
    KINDS,
    PAUSES,
    RECOVERIES,
    REPORTS,
    RULE,
    TARGETS,
    fail,
    launch,
    notifications,
    pending_run,
    send_notifications,
    switch,
)

DAY_MS = 24 * HOUR_MS


def outcome(kind, interruption, report):
    """Interrupt a launched run and report its result; then retry it, or rerun it without and with `succeeded`."""
    overlap = "cancel_previous" if interruption == "supersede" else "allow"
    driver, run_id = pending_run(kind, spec("dependant", trigger=After("tick")), overlap=overlap)
    launch(driver, run_id)
    INTERRUPTIONS[interruption](driver, run_id)
    REPORTS[report](driver, run_id)
    for succeeded in (False, True):
        operation = driver.operation()
        is_webhook = kind.startswith("webhook")
        driver.do(Redeliver(operation, (run_id,), (), succeeded) if is_webhook else Rerun(operation, run_id, succeeded))
    launch(driver, run_id)


def cancellation(kind, stage):
    """Leave a run that was cancelled before its claim, before its permit, or while it ran to completion."""
    driver, run_id = pending_run(kind)
    if stage == "claimed":
        driver.claim(run_id)
    elif stage != "pending":
        launch(driver, run_id)
        driver.report(Accept, run_id, execution_id="x1", started_ms=driver.now_ms)
    driver.cancel(run_id)
    if stage in REPORTS:
        REPORTS[stage](driver, run_id)


def pause(kind, how):
    """Pause a schedule with a retry, a claim, a backfill and a trigger outstanding, and try to launch them all."""
    driver, retried = pending_run(kind, overlap="allow")
    fail(driver, retried, launch(driver, retried), reason="exit", exit_code=1)
    claimed = driver.create_run(2_000)
    driver.claim(claimed)
    schedule = queries.schedule_named(driver.db, "demo", "tick")
    driver.now_ms = 9_000
    driver.materialise()
    backfill = Backfill(driver.operation(), "demo", "tick", schedule.definition_revision, (3_000, 4_000))
    waiting = [retried, *driver.do(backfill).detail["runs"]]
    for _ in range(2):
        PAUSES[how](driver)
    driver.admit(claimed)
    driver.do(replace(backfill, operation=driver.operation(), instants=(5_000,)))
    driver.do(Trigger(driver.operation(), "demo", "tick"))
    for run_id in waiting:
        if n := launch(driver, run_id):
            driver.finish(run_id, n)
    driver.now_ms = HOUR_MS
    driver.do(EndPause(schedule.schedule_id))
    switch(driver, enabled=True)


def job_after_restore(kind, state, freeze):
    """Restore with a job in some state; then repeat requests that the backup lacks, and cancel or expire the job."""
    driver = webhook_checkpoint(RULE)
    first = submission(driver, delay_ms=5_000 if state == "scheduled" else 0, deadline_s=60, **JOBS[kind])
    run_id = driver.do(first).detail.get("run_id")
    if state in {"running", "finished"}:
        launch(driver, run_id)
    if state == "finished":
        driver.finish(run_id)
    driver.now_ms = 2_000
    lost = [submission(driver, name, 9_000, deadline_s=60, **JOBS[kind]) for name in ("Order-42", "absent")]
    key = lost[1].operation.key
    lost.append(Trigger(replace(driver.operation(key), principal="bob"), "demo", "on-call"))
    driver.now_ms = 6_000
    driver.restore(freeze=freeze)
    for op in (first, *lost, StartJobs((first.spec.schedule_id,))):
        driver.do(op)
    if freeze:
        driver.do(CancelJob(driver.operation(), "demo", job_name("Order-42")))
    driver.now_ms = 70_000
    for run_id in queries.expired_pending_run_ids(driver.db, driver.now_ms, 10):
        driver.do(CloseOp(run_id))


def resubmission_after_restore(kind, conflicts):
    """Retry a submission that the backup lacks, while it has a job with that ID whose retention has since ended."""
    driver = webhook_checkpoint(RULE)
    run_id = submit(driver, **JOBS[kind]).detail["run_id"]
    driver.finish(run_id, launch(driver, run_id))
    driver.now_ms = 2 * HOUR_MS
    lost = submission(driver, **({"call": TARGETS["task"]} if conflicts else JOBS[kind]))
    driver.now_ms = 3 * HOUR_MS
    driver.restore()
    driver.do(lost)


def expired_keys(kind):
    """Repeat a submission after its key was forgotten, before and after its job is pruned."""
    driver = webhook_checkpoint(RULE)
    op = submission(driver, **JOBS[kind])
    run_id = driver.do(op).detail["run_id"]
    driver.finish(run_id, launch(driver, run_id))
    driver.now_ms = 8 * DAY_MS
    for each in (ForgetOperations(driver.now_ms, 100), op, PruneJobs(driver.now_ms, 10), op):
        driver.do(each)
    driver.do(SetFrozen(op.operation, frozen=True))


def circuit_breaker(failure, recovers):
    """Fail six deliveries to one endpoint alike, probe it, and send the notifications that this caused."""
    driver = webhook_checkpoint(webhook_spec(), RULE)
    runs = [driver.create_run(n * 1_000) for n in range(1, 8)]
    for run_id in runs[:6]:
        if n := launch(driver, run_id):
            fail(driver, run_id, n, **DELIVERY_FAILURES[failure])
    if recovers:
        driver.now_ms += 60_000
        for run_id in (runs[6], runs[0], *notifications(driver)):
            if n := launch(driver, run_id):
                driver.finish(run_id, n, exit_code=None, http_status=200)


def rejected_notification(failure):
    driver, run_id = pending_run("command", retry=Retry())
    fail(driver, run_id, launch(driver, run_id), reason="exit", exit_code=1)
    (notification,) = notifications(driver)
    for _ in range(2):
        if n := launch(driver, notification):
            fail(driver, notification, n, **DELIVERY_FAILURES[failure])


def notification_in_a_full_pool(kind, by_command, frees):
    """Fill a pool with an Unknown run and claim its notification; then claim other work beside the notification."""
    driver, run_id = pending_run(kind)
    rule = replace(RULE, target=TARGETS["command"], retry=Retry()) if by_command else RULE
    driver.apply(rule, pools=(PoolSpec("default", 1),))
    launch(driver, run_id)
    driver.lose(run_id)
    (notification,) = notifications(driver)
    launch(driver, notification)
    if frees:
        driver.attest(run_id)
        n = launch(driver, notification)
        launch(driver, submit(driver, "next").detail["run_id"])
        if n:
            driver.lose(notification, n)


def edit_to_an_equal_value(field, before, after):
    """Apply and submit values that Python compares as equal, although their JSON differs."""

    def definition(value):
        if field == "args":
            return spec(target=TaskTarget("charge", {"order": value, "nested": [{"a": value}]}))
        if field == "pod":
            return spec(target=PodTarget(spec={"containers": [{"name": "a", "image": "b"}], "priority": value}))
        return spec(params={"size": Param(default=value)})

    driver = webhook_checkpoint(definition(before))
    driver.now_ms = 500
    driver.apply(definition(after))
    launch(driver, driver.create_run())
    for value in (before, after):
        submit(driver, call=TaskTarget("charge", {"order": value}))


def parameters(kind):
    target = WebhookTarget("ledger") if kind == "webhook" else TARGETS[kind]
    declared = {"customer": Param("integer"), "format": Param(default="csv", choices=("csv", "json"))}
    driver = webhook_checkpoint(spec(trigger=Manual(), target=target, params=declared, overlap="allow"))
    for values in ({}, {"customer": "x"}, {"customer": True}, {"customer": 42, "format": "json"}):
        result = driver.do(Trigger(driver.operation(), "demo", "tick", params=values))
    run_id = result.detail["run_id"]
    fail(driver, run_id, launch(driver, run_id), reason="exit", exit_code=1)
    driver.do(Rerun(driver.operation(), run_id))


def scoped_credential(pattern):
    driver, run_id = pending_run("task")
    driver.do(AddCredential(driver.operation(), "app", "operator", ("demo",), None, "0" * 64, (pattern,), 5))

    def scoped():
        return replace(driver.operation(principal="app"), targets=(pattern,))

    for name, fields in JOBS.items():
        driver.do(replace(submission(driver, name, bounded=True, **fields), operation=scoped()))
    for target in TARGETS.values():
        driver.do(Apply(scoped(), (), (spec(target=target),), bounded=True))
        driver.do(Trigger(scoped(), "demo", "tick"))
    driver.cancel(run_id)
    for op in (Rerun(scoped(), run_id), SetEnabled(scoped(), "demo", "tick", False), Delete(scoped(), "demo", "tick")):
        driver.do(op)


def pinned_offsets(zone):
    """Pin a zone's offsets, with a stale and a current plan, and then move the schedule to `zone`."""
    driver = webhook_checkpoint(berlin := spec(trigger=Cron("* * * * * *"), timezone="Europe/Berlin"))
    schedule = queries.schedule_named(driver.db, "demo", "tick")
    offsets = '["Europe/Berlin",[[0,3600]],86400]'
    for after_ms in (schedule.watermark_ms + 1, schedule.watermark_ms):
        driver.do(PinZone(schedule.schedule_id, schedule.definition_revision, after_ms, offsets))
    driver.create_run()
    driver.apply(replace(berlin, timezone=zone, overlap="allow"))


def resumption(kind, recovery):
    driver, run_id = pending_run(kind)
    launch(driver, run_id)
    if recovery != "forfeited":
        driver.report(Accept, run_id, execution_id="x1", started_ms=1_000)
    RECOVERIES[recovery](driver, run_id)
    driver.do(ResumeOp(run_id, 1, "w1", "b", "w1-disk"))
    driver.finish(run_id)
    driver.do(NoteBackup(driver.operation(), "node1", 7))


def postponement(kind, at_ms, delay_ms):
    """Reschedule a job before and after it is due, and try to start it at its old and at its new time."""
    driver = webhook_checkpoint(RULE)
    op = submission(driver, delay_ms=5_000, deadline_s=60, **JOBS[kind])
    driver.do(op)
    for now_ms in (1_000, 5_000, 20_000, 21_000):
        driver.now_ms = now_ms
        if now_ms in {1_000, 21_000}:
            driver.do(RescheduleJob(driver.operation(), "demo", job_name("Order-42"), at_ms, delay_ms))
        driver.do(StartJobs((op.spec.schedule_id,)))


def permit_after_the_deadline(kind):
    driver = webhook_checkpoint(RULE)
    run_id = submit(driver, deadline_s=5, **JOBS[kind]).detail["run_id"]
    driver.claim(run_id)
    driver.now_ms += 6_000
    driver.admit(run_id)


def cancellation_if_pending(kind, is_claimed):
    driver, run_id = pending_run(kind)
    if is_claimed:
        driver.claim(run_id)
    driver.do(CancelOp(driver.operation(), run_id, only_pending=True))


def failed_starts(kind, reason):
    """Fail more starts than a run keeps attempts, with refusals by one version of the code, and then succeed."""
    driver, run_id = pending_run(kind)
    for n in range(1, 14):
        driver.now_ms = max(driver.now_ms, driver.run(run_id).not_before_ms)
        if driver.claim(run_id, n).kind != "claimed":
            return
        driver.admit(run_id, n, reservation=f"x{n}")
        attempt = driver.attempt(run_id, n)
        origin = {"run_id": run_id, "attempt": n, "incarnation": attempt.incarnation, "ledger": attempt.ledger}
        report = Finish(**origin, succeeded=n == 13, reason=None if n == 13 else reason, ended_ms=driver.now_ms)
        rejected = {"rejected_by": f"v{n}"} if report.reason == "refused" else {}
        driver.do(ReportOp(attempt.worker, report, **rejected))


def stranded_work(event):
    driver = webhook_checkpoint(rows.rule("on-call", event, "recovered"))
    for is_over in (False, True):
        driver.do(WorkStranded("demo", "task/charge", 3, is_over))
        send_notifications(driver)


def condition(subject, is_immediate):
    """Open a condition twice and resolve it, for a rule and for the log."""
    driver = webhook_checkpoint(rows.rule("on-call", "condition"))
    for is_over, rule_id in product((False, False, True), (RULE.schedule_id, "")):
        fields = ("critical", 3, "3 jobs failed.", is_immediate)
        driver.do(ConditionChanged(rule_id, "task_failing", "demo", subject, is_over, *fields))
        send_notifications(driver)


def late_report_after_a_rerun(kind, report):
    """Attest a lost host and queue a rerun, which the worker's report then precedes."""
    driver, run_id = pending_run(kind)
    driver.claim(run_id, host="web-1")
    driver.admit(run_id)
    driver.lose(run_id)
    driver.now_ms += 61_000
    listed = (AttestedRow(run_id, 1, driver.attempt(run_id).revision),)
    driver.do(AttestHostOp(driver.operation(principal="rita"), "web-1", "Rita", "host is gone", "ticket 7", listed))
    driver.do(Rerun(driver.operation(), run_id))
    REPORTS[report](driver, run_id)
    launch(driver, run_id)


def adoption(kind, recovery):
    driver, run_id = pending_run(kind)
    launch(driver, run_id)
    driver.report(Accept, run_id, execution_id="x1", started_ms=1_000, host="node-7")
    RECOVERIES[recovery](driver, run_id)
    driver.do(AdoptOp(run_id, 1, "w2", "b", "w2-disk", driver.attempt(run_id).revision, "x1"))
    driver.finish(run_id)


def rollback(is_frozen):
    driver, run_id = pending_run("command")
    driver.do(SetFrozen(driver.operation(), frozen=is_frozen))
    for op in (RecordRollback("w1", "token"), SetFrozen(driver.operation(), frozen=False)):
        driver.do(op)
    launch(driver, run_id)
    driver.restore()


def rewind(kind, restores):
    """Fail, submit and start work two days ahead, rewind the clock, and then rerun and finish that work."""
    driver = webhook_checkpoint(spec(target=TARGETS[kind]), spec("dependant", trigger=After("tick")), RULE)
    failed = driver.create_run(2 * DAY_MS)
    fail(driver, failed, launch(driver, failed), reason="exit", exit_code=1)
    running = driver.create_run(2 * DAY_MS + 1_000)
    launch(driver, running)
    jobs = [submission(driver, name, delay_ms) for name, delay_ms in (("now", 0), ("later", 45_000))]
    for op in jobs:
        driver.do(op)
    for _ in range(2):
        driver.do(RewindClock(driver.operation(), 5_000))
        driver.now_ms = queries.head(driver.db).now_ms
    driver.finish(running)
    if restores:
        driver.restore()
        driver.acquire()
    driver.do(Rerun(driver.operation(), failed))
    driver.now_ms += 45_000
    driver.do(StartJobs((jobs[1].spec.schedule_id,)))


def redeployment(how):
    """Pause a schedule with `max_runs`, delete it, and apply it under its old name or another."""
    driver, run_id = pending_run("task", max_runs=2)
    launch(driver, run_id)
    driver.lose(run_id)
    switch(driver)
    PAUSES["delete"](driver)
    driver.now_ms = 9_000
    driver.apply(spec("tick" if how == "return" else "renamed", target=TARGETS["task"], max_runs=2))


def edit_beside_a_pending_run(is_claimed):
    driver, run_id = pending_run("task")
    if is_claimed:
        driver.claim(run_id)
    driver.apply(spec(target=TaskTarget("charge_card", {"order": 1}, retry_on=("OSError",))))
    driver.admit(run_id) if is_claimed else launch(driver, run_id)


def backoff_after_chosen_delays(kind):
    """Fail after several delays that the task chose itself, under a policy with jitter."""
    if kind in JOBS:
        driver = webhook_checkpoint(RULE)
        run_id = submit(driver, retry=RetryBody(attempts=9, backoff_ms=10_000)).detail["run_id"]
    else:
        driver, run_id = pending_run(kind, retry=Retry(attempts=9, backoff_ms=10_000, jitter_ms=500))
    for fields in (*[{"retry_in_ms": 1_000}] * 3, {}, {}):
        fail(driver, run_id, launch(driver, run_id), reason="raised", **fields)


def quota_and_event_retention(quota):
    driver = webhook_checkpoint(RULE)
    for name in ("first", "second"):
        driver.do(replace(submission(driver, name, 5_000, bounded=True), quota=JobQuota(*quota)))
    driver.do(CancelJob(driver.operation(), "demo", job_name("first"), only_pending=True))
    driver.now_ms = 401 * DAY_MS
    driver.do(ForgetOperations(driver.now_ms, 100, events=True))


def required_job_from_before_deadlines():
    driver = webhook_checkpoint(RULE)
    driver.version = 7
    run_id = submit(driver, required=True).detail["run_id"]
    driver.version = None
    driver.do(TrackJobs((driver.run(run_id).schedule_id,)))


BOTH = (False, True)
SCENARIOS = {
    outcome: product(KINDS, INTERRUPTIONS, REPORTS),
    cancellation: product(KINDS, ("pending", "claimed", "success", "exit", "stopped_with_0")),
    pause: product(("command", "task", "webhook"), PAUSES),
    job_after_restore: product(JOBS, ("scheduled", "pending", "running", "finished"), BOTH),
    resubmission_after_restore: product(JOBS, BOTH),
    expired_keys: product(JOBS),
    circuit_breaker: product(DELIVERY_FAILURES, BOTH),
    rejected_notification: product(DELIVERY_FAILURES),
    notification_in_a_full_pool: product(("command", "task_job"), BOTH, BOTH),
    edit_to_an_equal_value: [
        *((field, *pair) for field in ("args", "pod") for pair in ((1, True), (1, 1.0), (False, 0))),
        ("params", 1, True),
    ],
    parameters: product((*TARGETS, "webhook")),
    scoped_credential: product(("task", "task:char*", "webhook:ledger")),
    pinned_offsets: product(("Europe/Berlin", "UTC")),
    resumption: product(("command", "pod", "task_job"), RECOVERIES),
    postponement: product(JOBS, (4_000, 20_000), (None, 10_000)),
    permit_after_the_deadline: product(JOBS),
    cancellation_if_pending: product(KINDS, BOTH),
    failed_starts: product(("task", "task_job"), ("not_started", "refused")),
    stranded_work: product(("stranded", "failed")),
    condition: product(("charge", "*"), BOTH),
    late_report_after_a_rerun: product(("command", "task_job"), ("success", "exit", "interrupted")),
    adoption: product(("pod", "remote", "command"), ("lost", "handed_over")),
    rollback: product(BOTH),
    rewind: product(("command", "task"), BOTH),
    redeployment: product(("return", "rename")),
    edit_beside_a_pending_run: product(BOTH),
    backoff_after_chosen_delays: product(("task", "task_job")),
    required_job_from_before_deadlines: [()],
    quota_and_event_retention: product(((1, 1 << 20), (9, 1), (9, 1 << 20))),
}
"""Each scenario, with the arguments of each of its logs."""
