"""Scenarios whose results differ between cluster versions 6 and 7. As in `scenarios.py`, they assert nothing.

Release 0.6.0 runs them too, so they use only what it had.
"""

from itertools import product

from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.management_ops import CancelOp, Rerun
from fencepost.runner.checkpoint.ops.schedule_ops import (
    AlertMember,
    AlertUpdate,
    Apply,
    Backfill,
    ConditionChanged,
    Delete,
    Origin,
    Pruning,
    SetEnabled,
    Trigger,
)
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After, OnEvents, PoolSpec, Retry
from fencepost.worker.protocol import CommandTarget, WebhookTarget
from tests.support import rows
from tests.support.checkpoint import spec, webhook_checkpoint
from tests.upgrades.scenario_steps import (
    JOBS,
    RULE,
    TARGETS,
    fail,
    launch,
    notifications,
    pending_run,
    send_notifications,
)


def repaired_rule(repair, service, stage):
    """Change where a rule sends, or restore, while it has an open alert and the notification of a failed run."""
    events = OnEvents(("failed", "condition"), **({} if service == "plain" else {"service": service}))
    rule = replace(RULE, trigger=events)
    driver = webhook_checkpoint(spec(), rule)
    ledger = rows.endpoint()
    driver.apply(pools=(PoolSpec("other", 5),), endpoints=(replace(ledger, name="new"),))
    run_id = driver.create_run()
    fail(driver, run_id, launch(driver, run_id), reason="exit", exit_code=1)
    update = AlertUpdate((AlertMember("problem", driver.now_ms, 1, run_id),))
    alert = ("task_failing", "demo", "charge", False, "critical", 1, "1 job failed.")
    driver.do(ConditionChanged(rule.schedule_id, *alert, update=update))

    in_flight = []
    if stage == "delivered":
        send_notifications(driver)
    elif stage == "in_flight":
        in_flight = [(each, n) for each in notifications(driver) if (n := launch(driver, each))]
    edits = {
        "endpoint": {"target": replace(rule.target, endpoint="new")},
        "pool": {"pool": "other"},
        "format": {"trigger": OnEvents(events.kinds, service="discord")},
        "command": {"trigger": OnEvents(events.kinds), "target": TARGETS["command"], "retry": Retry()},
    }
    if repair == "url":
        driver.apply(endpoints=(replace(ledger, spec=replace(ledger.spec, url="https://moved.example/")),))
    elif repair == "restore":
        driver.restore()
        driver.acquire()
    else:
        driver.apply(replace(rule, **edits[repair]))
    for notification, n in in_flight:
        fail(driver, notification, n, reason="http", http_status=503)
    send_notifications(driver)


def tenant(namespace, report):
    """Return a namespace's own upstream schedule, and a dependant with the target `report`."""
    load = spec("load", namespace=namespace, schedule_id=f"{namespace}-load", target=CommandTarget(("load", namespace)))
    dependant = spec("report", namespace=namespace, schedule_id=f"{namespace}-report", trigger=After("load"))
    return load, replace(dependant, target=report)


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


def tenants_with_the_same_dependant(kind, first, is_scoped):
    """Backfill a new tenant's upstream, and then its dependant, whose target another namespace has or had."""
    report = WebhookTarget("ledger") if kind == "webhook" else TARGETS[kind]
    driver = webhook_checkpoint(RULE)
    driver.apply(*tenant("acme", report), endpoints=(replace(rows.endpoint(), namespace="acme"),))
    driver.now_ms = 5_000
    if first != "never_ran":
        driver.do(SetEnabled(driver.operation(), "acme", "load", False))
        driver.do(SetEnabled(driver.operation(), "acme", "load", True))
        backfill(driver, "acme", "load", 1_000)
        succeed_all(driver, "acme-report")
    if first == "disabled":
        driver.do(SetEnabled(driver.operation(), "acme", "report", False))
    elif first == "deleted":
        driver.do(Delete(driver.operation(), "acme", "report"))
    elif first == "edited":
        driver.apply(*tenant("acme", CommandTarget(("other",))))

    driver.now_ms = 9_000
    endpoints = (replace(rows.endpoint(), namespace="globex"),)
    driver.do(Apply(driver.operation(), (), tenant("globex", report), endpoints, bounded=is_scoped))
    backfill(driver, "globex", "load", 1_000, 2_000, 3_000)
    succeed_all(driver, "globex-report")
    for options in ({}, {"include_skipped": True}, {"force": True}):
        backfill(driver, "globex", "report", 1_000, 2_000, **options)


def success_beside_a_paused_dependant(pause):
    """Let the upstream succeed while its dependant is paused or deleted; then resume and backfill the dependant."""
    dependant = spec("dependant", trigger=After("tick"), target=TARGETS["task"])
    driver = webhook_checkpoint(spec(), dependant, RULE)
    subject = ("demo", "dependant")
    is_deleted = pause == "deleted"
    driver.do(Delete(driver.operation(), *subject) if is_deleted else SetEnabled(driver.operation(), *subject, False))
    for instant_ms in (1_000, 2_000):
        succeed(driver, driver.create_run(instant_ms))
    driver.now_ms = 3_000
    driver.apply(dependant)
    driver.do(SetEnabled(driver.operation(), *subject, True))
    backfill(driver, *subject, 1_000, 2_000)


def dependant_after_a_catch_up(overlap):
    dependant = spec("dependant", trigger=After("tick"), target=TARGETS["task"], overlap=overlap)
    driver = webhook_checkpoint(spec(), dependant)
    driver.now_ms = 100_000
    for run_id in driver.materialise(1_000, 2_000, 3_000, caught_up=3).detail["runs"]:
        succeed(driver, run_id)
    succeed_all(driver, dependant.schedule_id)


def success_of_another_occurrence(how):
    """Fail two occurrences, and then let other work of the schedule succeed."""
    driver = webhook_checkpoint(spec(), RULE)
    failed = []
    for instant_ms in (2_000, 3_000):
        failed.append(driver.create_run(instant_ms))
        fail(driver, failed[-1], launch(driver, failed[-1]), reason="exit", exit_code=1)
    send_notifications(driver)
    if how == "rerun":
        driver.do(Rerun(driver.operation(), failed[0]))
        succeed(driver, failed[0])
    elif how == "backfill":
        backfill(driver, "demo", "tick", 0, force=True)
    else:
        succeed(driver, driver.create_run(driver.now_ms + 1_000))
    send_notifications(driver)


def live_runs_behind_a_rerun(overlap, holder):
    """Let occurrences fall due, and trigger a run, while a rerun holds the slot. Then free the slot."""
    driver = webhook_checkpoint(spec(overlap=overlap), spec("dependant", trigger=After("tick")), RULE)
    run_id = driver.create_run(1_000)
    fail(driver, run_id, launch(driver, run_id), reason="exit", exit_code=1)
    driver.do(Rerun(driver.operation(), run_id))
    attempt = launch(driver, run_id)
    if holder == "Unknown":
        driver.lose(run_id, attempt)
    elif holder == "Cancelling":
        driver.do(CancelOp(driver.operation(), run_id))
    for instant_ms in (2_000, 3_000):
        driver.now_ms = instant_ms
        driver.materialise(instant_ms)
    driver.do(Trigger(driver.operation(), "demo", "tick"))
    if holder == "Unknown":
        driver.attest(run_id, attempt)
    else:
        driver.finish(run_id, attempt)
    send_notifications(driver)


def pruned_schedule(is_replaced):
    driver = webhook_checkpoint(RULE)
    deployment = {"origin": Origin("file", "shop"), "pruning": Pruning({"file": ("demo",)})}
    for schedules in ((spec(),), (spec("tock"),) if is_replaced else ()):
        driver.do(Apply(driver.operation(), (), schedules, **deployment))


def stored_job(kind):
    succeed(*pending_run(kind))


SCENARIOS = {
    stored_job: product(JOBS),
    pruned_schedule: product((False, True)),
    live_runs_behind_a_rerun: product(
        ("skip", "allow", "queue_one", "queue_all", "cancel_previous"), ("Active", "Unknown", "Cancelling")
    ),
    repaired_rule: product(
        ("endpoint", "pool", "format", "command", "url", "restore"),
        ("plain", "pagerduty"),
        ("waiting", "in_flight", "delivered"),
    ),
    tenants_with_the_same_dependant: product(
        ("command", "task", "webhook"), ("never_ran", "ran", "disabled", "deleted", "edited"), (False, True)
    ),
    success_beside_a_paused_dependant: product(("disabled", "deleted")),
    dependant_after_a_catch_up: product(("skip", "queue_one", "cancel_previous")),
    success_of_another_occurrence: product(("rerun", "backfill", "live")),
}
