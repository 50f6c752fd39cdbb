"""The kinds of work, operator actions and worker reports that `scenarios.py` combines."""

from functools import partial

from fencepost.models.definitions import RetryBody
from fencepost.runner.checkpoint.ops.attempt_ops import FenceOp
from fencepost.runner.checkpoint.ops.job_ops import CancelJob
from fencepost.runner.checkpoint.ops.management_ops import (
    SetFrozen,
)
from fencepost.runner.checkpoint.ops.schedule_ops import (
    Backfill,
    Delete,
    SetEnabled,
)
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import job_name
from fencepost.runner.schedule_spec import Retry
from fencepost.worker.protocol import (
    CannotTell,
    CommandTarget,
    ConfirmStopped,
    Forfeit,
    HandOver,
    Interruption,
    Quiet,
    RemoteTarget,
    TaskTarget,
    WebhookTarget,
)
from fencepost.worker.protocol.targets import PodTarget
from tests.support import rows
from tests.support.checkpoint import HOUR_MS, spec, webhook_checkpoint, webhook_spec
from tests.support.jobs import submit

TARGETS = {
    "command": CommandTarget(("true",)),
    "task": TaskTarget("charge", {"order": 1}),
    "remote": RemoteTarget("ledger"),
    "pod": PodTarget("registry.example.org/report:4"),
}
JOBS = {"task_job": {}, "webhook_job": {"call": None, "webhook": WebhookTarget("ledger")}}
KINDS = (*TARGETS, "webhook", *JOBS)
RULE = rows.rule("on-call", "failed", "recovered", "unknown", "missed", "endpoint_off")


def launch(driver, run_id):
    """Claim and admit a run's next attempt after its backoff; return the attempt's number, or None if it is denied."""
    driver.now_ms = max(driver.now_ms, driver.run(run_id).not_before_ms)
    n = len(queries.attempts(driver.db, run_id)) + 1
    if driver.claim(run_id, n).kind != "claimed":
        return None
    return n if driver.admit(run_id, n, reservation=f"{run_id}.{n}").kind == "granted" else None


def pending_run(kind, *others, **changes):
    """Return a checkpoint with a notification rule and one Pending run, which may be retried once."""
    if kind in JOBS:
        driver = webhook_checkpoint(RULE)
        return driver, submit(driver, retry=RetryBody(attempts=2), **JOBS[kind]).detail["run_id"]
    settings = {"retry": Retry(attempts=2), **changes}
    first = webhook_spec(**settings) if kind == "webhook" else spec(target=TARGETS[kind], **settings)
    driver = webhook_checkpoint(first, RULE, *others)
    return driver, driver.create_run()


def switch(driver, *, enabled=False, **options):
    return driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled, **options))


def fail(driver, run_id, n=1, *, reason, **fields):
    return driver.finish(run_id, n, succeeded=False, reason=reason, **{"exit_code": None, **fields})


def confirm_stop(driver, run_id, **fields):
    return driver.report(ConfirmStopped, run_id, ended_ms=driver.now_ms, **fields)


def supersede(driver, _):
    if queries.schedule_named(driver.db, "demo", "tick"):
        driver.now_ms = 2_000
        driver.materialise(2_000)
    else:
        driver.do(CancelJob(driver.operation(), "demo", job_name("Order-42")))


INTERRUPTIONS = {
    "none": lambda *_: None,
    "cancel": lambda driver, run_id: driver.cancel(run_id),
    "supersede": supersede,
    "lose": lambda driver, run_id: driver.lose(run_id),
}
REPORTS = {
    "success": lambda driver, run_id: driver.finish(run_id),
    "exit": partial(fail, reason="exit", exit_code=3),
    "timeout": partial(fail, reason="timeout", exit_code=0),
    "refused": partial(fail, reason="refused"),
    "not_started": partial(fail, reason="not_started"),
    "newer_reason": partial(fail, reason="interrupted"),
    "stopped_with_0": partial(confirm_stop, consumed=True, exit_code=0, evidence="its own result was success"),
    "stopped_unconsumed": partial(confirm_stop, consumed=False),
    "permanent": partial(fail, reason="raised", permanent=True),
    **{
        f"stopped_{result}": partial(confirm_stop, consumed=True, result=result)
        for result in ("succeeded", "failed", "not_started")
    },
    "interrupted": lambda driver, run_id: driver.report(Quiet, run_id, interrupted=Interruption("succeeded", 1_000)),
    "interrupted_in_flight": lambda driver, run_id: driver.report(
        Quiet, run_id, interrupted=Interruption("succeeded", 1_000), in_flight=True
    ),
    "stopped_in_flight": partial(confirm_stop, consumed=True, result="succeeded", in_flight=True),
    "retry_later": partial(fail, reason="raised", retry_in_ms=7_000),
}
PAUSES = {
    "disable": switch,
    "disable_until": partial(switch, until_ms=HOUR_MS),
    "hold": partial(switch, hold=True),
    "hold_until": partial(switch, hold=True, until_ms=HOUR_MS),
    "delete": lambda driver: driver.do(Delete(driver.operation(), "demo", "tick")),
    "freeze": lambda driver: driver.do(SetFrozen(driver.operation(), frozen=True)),
}
DELIVERY_FAILURES = {
    **{f"http_{status}": {"reason": "http", "http_status": status} for status in (400, 401, 404, 410, 413, 422, 429)},
    "http_503": {"reason": "http", "http_status": 503, "retry_after_ms": 5_000},
    **{reason: {"reason": reason} for reason in ("no_answer", "timeout", "refused", "not_started")},
}


def notifications(driver):
    newest = "SELECT run_id FROM runs WHERE schedule_id = ? ORDER BY run_id DESC LIMIT 10"
    return [run_id for (run_id,) in driver.db.execute(newest, (RULE.schedule_id,))]


RECOVERIES = {
    "lost": lambda driver, run_id: driver.lose(run_id),
    "handed_over": lambda driver, run_id: driver.report(HandOver, run_id, by="a"),
    "unobservable": lambda driver, run_id: driver.report(CannotTell, run_id, alive=True),
    "forfeited": lambda driver, run_id: driver.report(Forfeit, run_id),
    "fenced": lambda driver, run_id: driver.do(FenceOp(run_id, 1, "deadline")),
}


def send_notifications(driver):
    for run_id in notifications(driver):
        if n := launch(driver, run_id):
            driver.finish(run_id, n, exit_code=None, http_status=200)


def backfill(driver, namespace, name, *instants_ms, **options):
    """Backfill these times, and let the new runs succeed."""
    revision = queries.schedule_named(driver.db, namespace, name).definition_revision
    result = driver.do(Backfill(driver.operation(), namespace, name, revision, instants_ms, **options))
    for run_id in result.detail.get("runs", ()):
        succeed(driver, run_id)


def succeed(driver, run_id):
    if n := launch(driver, run_id):
        driver.finish(run_id, n)


def succeed_all(driver, schedule_id):
    """Let a schedule's Pending runs succeed, oldest first."""
    pending = "SELECT run_id FROM runs WHERE schedule_id = ? AND state = 'Pending' ORDER BY run_id"
    for (run_id,) in driver.db.execute(pending, (schedule_id,)).fetchall():
        succeed(driver, run_id)
