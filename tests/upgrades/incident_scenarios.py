"""Scenarios of stopped, lost and required work, and of what operators then do. As in `scenarios.py`, they assert nothing."""

from functools import partial
from itertools import product

from msgspec.structs import replace

from fencepost.models.definitions import RetryBody
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.job_ops import PruneJobs
from fencepost.runner.checkpoint.ops.management_ops import (
    AcceptClock,
    AttestedRow,
    AttestHostOp,
    AttestIncarnationOp,
    Refuse,
    Rerun,
    ReserveKey,
    SetFrozen,
)
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve, ResolveRange, SkipCut
from fencepost.runner.checkpoint.ops.schedule_ops import Prune, SetEnabled, Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After, Every, Missed, Retry
from fencepost.worker.protocol import Accept, Interruption, Quiet
from tests.support.checkpoint import HOUR_MS, SCHEDULE, spec, webhook_checkpoint
from tests.support.jobs import submission, submit
from tests.upgrades.scenario_steps import (
    JOBS,
    PAUSES,
    REPORTS,
    RULE,
    TARGETS,
    backfill,
    fail,
    launch,
    pending_run,
    send_notifications,
    succeed,
    succeed_all,
    switch,
)

DAY_MS = 24 * HOUR_MS
STATEMENT = ("Rita", "host is gone", "ticket 7")
DEPENDANT = spec("dependant", trigger=After("tick"), target=TARGETS["task"], required=True)


def required_run(kind, *, retry_attempts=1, **settings):
    """Return a checkpoint with a notification rule and one required Pending run. A schedule has a required dependant."""
    if kind not in JOBS:
        return pending_run(kind, DEPENDANT, retry=Retry(attempts=retry_attempts), required=True, **settings)
    driver = webhook_checkpoint(RULE)
    retry = RetryBody(attempts=retry_attempts)
    return driver, submit(driver, retry=retry, required=True, **JOBS[kind], **settings).detail["run_id"]


def prove_stopped(driver, run_id):
    driver.report(Quiet, run_id)


def interrupt(driver, run_id, result):
    driver.report(Quiet, run_id, interrupted=Interruption(result, driver.now_ms))


def after_loss(then):
    def stop(driver, run_id):
        driver.lose(run_id)
        then(driver, run_id)

    return stop


STOPS = {
    "raised": partial(fail, reason="raised"),
    "exit": REPORTS["exit"],
    "timeout": partial(fail, reason="timeout"),
    "timeout_with_signal": partial(fail, reason="timeout", exit_code=-15),
    "killed": partial(fail, reason="exit", exit_code=-9),
    "terminated": partial(fail, reason="exit", exit_code=-15),
    "evicted": partial(fail, reason="exit", exit_code=137),
    "remote_failure": partial(fail, reason="remote"),
    "failed_when_interrupted": partial(interrupt, result="failed"),
    "returned_early": partial(interrupt, result="succeeded"),
    "proved": prove_stopped,
    "lost_and_proved": after_loss(prove_stopped),
    "lost_and_attested": after_loss(lambda driver, run_id: driver.attest(run_id)),
    "lost_and_failed": after_loss(REPORTS["exit"]),
}


def retry_after_a_stop(kind, on_unknown, stop):
    """Stop the first of a required run's three attempts, and try to launch the next."""
    driver, run_id = required_run(kind, retry_attempts=3, on_unknown=on_unknown)
    launch(driver, run_id)
    driver.report(Accept, run_id, execution_id="x1", started_ms=driver.now_ms)
    STOPS[stop](driver, run_id)
    succeed(driver, run_id)
    send_notifications(driver)


def retry_of_listed_failures(kind, stop):
    """Stop an attempt of work that lists the failures to retry, and try to launch the next."""
    if kind == "task":
        driver = webhook_checkpoint(spec(target=replace(TARGETS[kind], retry_on=("OSError",)), retry=Retry(attempts=3)))
    else:
        driver = webhook_checkpoint(spec(target=TARGETS[kind], retry=Retry(attempts=3, on_exit_codes=(3,))))
    run_id = driver.create_run()
    launch(driver, run_id)
    STOPS[stop](driver, run_id)
    succeed(driver, run_id)


def rerun_of_a_pending_run(kind, waits_for):
    """Ask for a rerun of a run that waits for its first attempt or a retry, and claim it without delay."""
    driver, run_id = required_run(kind, retry_attempts=3)
    if waits_for == "retry":
        fail(driver, run_id, launch(driver, run_id), reason="raised", retry_in_ms=HOUR_MS)
    for options in ({}, {"succeeded": True, "force": True}, {"unless_resolved": True}):
        driver.do(Rerun(driver.operation(), run_id, **options))
    driver.claim(run_id, 2 if waits_for == "retry" else 1)


def edit_during_an_outage(edit, is_required):
    """Change a daily schedule for six seconds after nine unplanned days, as while the clocks are in doubt."""
    daily = spec(trigger=Every(86_400), **({"required": True} if is_required else {}))
    driver = webhook_checkpoint(daily, RULE, *(() if edit == "delete" else (DEPENDANT,)))
    driver.now_ms = 9 * DAY_MS + HOUR_MS * 2
    if edit == "retime":
        driver.apply(replace(daily, trigger=Every(43_200)))
    elif edit == "disable_until":
        switch(driver, until_ms=driver.now_ms + HOUR_MS)
    else:
        PAUSES[edit](driver)
    driver.now_ms += 6_000
    driver.apply(daily)
    switch(driver, enabled=True)
    driver.do(SetFrozen(driver.operation(), frozen=False))
    driver.do(AcceptClock(driver.operation()))
    if queries.schedule_named(driver.db, "demo", "tick").watermark_ms < DAY_MS:
        driver.materialise(missed=(Missed(DAY_MS, 9 * DAY_MS, 9, "missed_window"),))
    backfill(driver, "demo", "tick", DAY_MS, 2 * DAY_MS)


def triggers_of_required_work(overlap, obstacle):
    """Trigger a required schedule three times behind an unfinished run, and let what was queued expire."""
    driver, run_id = required_run("command", overlap=overlap)
    launch(driver, run_id)
    if obstacle == "unknown":
        driver.lose(run_id)
    elif obstacle != "active":
        PAUSES[obstacle](driver)
    for _ in range(3):
        driver.now_ms += 1_000
        driver.do(Trigger(driver.operation(), "demo", "tick"))
    driver.materialise(3_000)
    driver.finish(run_id)
    driver.now_ms = 2 * DAY_MS
    for expired in queries.expired_pending_run_ids(driver.db, driver.now_ms, 10):
        driver.do(CloseOp(expired))
    send_notifications(driver)


def resolution(kind, outcome, then):
    """Resolve an attested required run, and then rerun it, undo that, prune it or receive its worker's report."""
    driver, run_id = required_run(kind)
    launch(driver, run_id)
    driver.lose(run_id)
    driver.do(Resolve(driver.operation(), run_id, outcome))
    driver.attest(run_id)
    for _ in range(2):
        driver.do(Resolve(driver.operation(), run_id, outcome, only_quiesced=True, keeps_existing=True))
    if then == "rerun":
        for options in ({"unless_resolved": True}, {}, {"succeeded": True}):
            driver.do(Rerun(driver.operation(), run_id, **options))
        succeed(driver, run_id)
        succeed_all(driver, DEPENDANT.schedule_id)
    elif then == "undo":
        driver.do(Resolve(driver.operation(), run_id, "undo"))
    elif then == "prune":
        driver.now_ms = 400 * DAY_MS
        driver.do(PruneJobs(driver.now_ms, 100) if kind in JOBS else Prune(SCHEDULE, driver.now_ms, 100))
    else:
        REPORTS[then](driver, run_id)
    send_notifications(driver)


def resolved_range(outcome, is_undone):
    """Resolve the middle of a required schedule's skip range, and backfill a time before and one within that part."""
    driver = webhook_checkpoint(spec(required=True), DEPENDANT, RULE)
    driver.now_ms = 2 * HOUR_MS
    driver.materialise(missed=(Missed(1_000, 5_000, 5, "missed_window"),))
    revision = queries.schedule_named(driver.db, "demo", "tick").definition_revision
    cut = SkipCut(1_000, 1, 1_000, 2_000, 3_000, 2, 4_000)
    driver.do(ResolveRange(driver.operation(), "demo", "tick", outcome, 2_000, 3_000, revision, cuts=(cut,)))
    if is_undone:
        driver.do(ResolveRange(driver.operation(), "demo", "tick", "undo", 2_000, 3_000, revision))
    backfill(driver, "demo", "tick", 1_000, 2_000, include_skipped=True)


def restricted_attestation(subject, namespace):
    """Lose a worker's pod with jobs of two namespaces, and attest the attempts of one namespace or of neither."""
    driver = webhook_checkpoint(RULE)
    runs = {name: submit(driver, namespace=name).detail["run_id"] for name in ("demo", "other")}
    for run_id in runs.values():
        driver.claim(run_id, host="node-7", worker_pod="apps/shop-1/uid-1/worker")
        driver.admit(run_id, reservation=run_id)
        driver.lose(run_id)
    driver.now_ms += 61_000
    run_id = runs.get(namespace, runs["demo"])
    listed = (AttestedRow(run_id, 1, driver.attempt(run_id).revision),)
    operation = driver.operation(principal="rita")
    if subject == "host":
        driver.do(AttestHostOp(operation, "node-7", *STATEMENT, listed, namespaces=(namespace,)))
    else:
        driver.do(AttestIncarnationOp(operation, "w1", "a", *STATEMENT, listed, namespaces=(namespace,)))
    send_notifications(driver)


def stored_refusal(is_key_used):
    """Store a refusal and reserve a key, and then send a valid request under each key."""
    driver = webhook_checkpoint(spec())
    refused, reserved = driver.operation(), driver.operation()
    if is_key_used:
        driver.do(Trigger(refused, "demo", "tick"))
    driver.do(Refuse(refused, "no_such_schedule", '{"status":404,"code":"no_such_schedule"}'))
    driver.do(ReserveKey(reserved))
    for operation in (refused, reserved):
        driver.do(SetEnabled(operation, "demo", "tick", False))


def batch_of_jobs(kind):
    """Submit a batch whose names are out of order, twice, and run its jobs."""
    driver = webhook_checkpoint(RULE)
    batch = [replace(submission(driver, name, **JOBS[kind]), in_batch=True) for name in ("b", "c", "a")]
    results = driver.send(*batch).results
    driver.send(*batch)
    for result in results:
        succeed(driver, result.detail["run_id"])


BOTH = (False, True)
SCENARIOS = {
    retry_after_a_stop: [
        *product((*TARGETS, "task_job"), ("hold", "prove"), STOPS),
        *product(("command", "task"), ("release",), STOPS),
    ],
    retry_of_listed_failures: product(("command", "task"), STOPS),
    rerun_of_a_pending_run: product(("command", "task", "task_job"), ("first_attempt", "retry")),
    edit_during_an_outage: product(("disable", "disable_until", "hold", "delete", "freeze", "retime"), BOTH),
    triggers_of_required_work: product(
        ("skip", "allow", "queue_one", "queue_all", "cancel_previous"),
        ("active", "unknown", "disable", "hold", "freeze"),
    ),
    resolution: product(("command", "task_job"), ("done", "not_needed"), ("rerun", "undo", "prune", "success", "exit")),
    resolved_range: product(("done", "not_needed"), BOTH),
    restricted_attestation: product(("host", "incarnation"), ("demo", "absent")),
    stored_refusal: product(BOTH),
    batch_of_jobs: product(JOBS),
}
