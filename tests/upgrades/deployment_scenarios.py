"""Scenarios of deployments and the recovery around them. As in `scenarios.py`, they assert nothing."""

import random
from itertools import product

from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill, Delete, Origin, Pruning, SetEnabled, Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After, Cron, Retry
from fencepost.worker.protocol import CommandTarget, SharedDefaults, TaskTarget, WebhookTarget
from tests.support.checkpoint import spec, webhook_checkpoint
from tests.support.jobs import submit
from tests.upgrades.scenario_steps import REPORTS, RULE, TARGETS, fail, launch, pending_run, send_notifications

NAMES = ("tick", "tock", "tack")
ORIGINS = (Origin("file"), Origin("code"), Origin("code", "shop"), Origin("client"))
EDITS = ({}, {}, {}, {"max_runs": 1}, {"trigger": Cron("0 6 * * *")}, {"target": TARGETS["task"]})


def random_apply(driver, chance, usual_origin):
    names = chance.sample(NAMES, chance.choice((1, 1, 1, 2)))
    schedules = [spec(name, schedule_id=f"{name}-{driver.now_ms}", **chance.choice(EDITS)) for name in names]
    origin = usual_origin if chance.random() < 0.7 else chance.choice(ORIGINS)
    options = {"origin": origin}
    if chance.random() < 0.5:
        options["pruning"] = Pruning({origin.source: ("demo",)}, any_source=chance.random() < 0.2)
    if chance.random() < 0.35:
        former = chance.choice([name for name in NAMES if name not in names])
        options["renamed_from"] = {f"demo/{names[0]}": (former,)}
    return Apply(driver.operation(), (), tuple(schedules), **options)


def deployments(seed):
    """Apply, rename, prune, pause, trigger and delete three names, starting from a schedule without a source."""
    chance = random.Random(seed)
    usual_origin = chance.choice(ORIGINS[:3])
    driver = webhook_checkpoint(spec())
    if seed % 4 == 0:
        driver.apply(spec("dependant", trigger=After("tick")))
    for _ in range(8):
        driver.now_ms += 1_000
        driver.do(random_apply(driver, chance, usual_origin))
        subject = (driver.operation(), "demo", chance.choice(NAMES))
        if chance.random() < 0.4:
            driver.do(chance.choice((SetEnabled(*subject, False), Trigger(*subject), Delete(*subject))))


def reruns_with_a_dependant(overlap, pauses):
    """Rerun three failed occurrences newest first, after a correction of the command, while another falls due."""
    driver = webhook_checkpoint(spec(overlap=overlap), spec("dependant", trigger=After("tick")))
    failed = []
    for instant_ms in (1_000, 2_000, 3_000):
        failed.append(driver.create_run(instant_ms))
        fail(driver, failed[-1], launch(driver, failed[-1]), reason="exit", exit_code=1)
    driver.apply(spec(overlap=overlap, target=CommandTarget(("corrected",))))
    driver.now_ms = 4_000
    if pauses:
        for enabled in (False, True):
            driver.do(SetEnabled(driver.operation(), "demo", "dependant", enabled))
    for run_id in reversed(failed):
        driver.do(Rerun(driver.operation(), run_id))
    driver.materialise(4_000)
    for run_id in failed * 2:
        if n := launch(driver, run_id):
            driver.finish(run_id, n)


def forced_dependant(report):
    """Force the backfill of a dependant whose upstream reported after its attestation."""
    driver, run_id = pending_run("command", spec("dependant", trigger=After("tick")), retry=Retry())
    launch(driver, run_id)
    driver.lose(run_id)
    driver.attest(run_id)
    REPORTS[report](driver, run_id)
    revision = queries.schedule_named(driver.db, "demo", "dependant").definition_revision
    driver.do(Backfill(driver.operation(), "demo", "dependant", revision, (1_000,), include_skipped=True, force=True))


def edited_arguments(arguments):
    driver = webhook_checkpoint(spec())
    driver.apply(spec(target=CommandTarget(("curl", *arguments.split()))))


def unset_fields(leaf, is_old_worker):
    driver = webhook_checkpoint(RULE)
    call = TaskTarget("patch", {"row": {"id": 1, "name": "x"}}, unset={"row": {"name": leaf}})
    run_id = submit(driver, call=call).detail["run_id"]
    submit(driver, call=TaskTarget("patch", {"row": {"id": 1}}))
    driver.claim(run_id, **({"without_unset": True} if is_old_worker else {}))
    driver.admit(run_id)


def shared_defaults(second, is_computed):
    """Submit a call whose defaults are stored per class, and then an equal or different call under the same ID."""
    driver = webhook_checkpoint(RULE)
    computed = [["id"]] if is_computed else []

    def call(name):
        return TaskTarget(
            "patch", {"row": {"id": 1}}, defaults={"row": SharedDefaults([{"name": name}], [0], computed)}
        )

    calls = {
        "same": call('"x"'),
        "other_default": call('"y"'),
        "marked": TaskTarget("patch", {"row": {"id": 1, "name": "x"}}, unset={"row": {"name": "send"}}),
        "set": TaskTarget("patch", {"row": {"id": 1, "name": "x"}}),
        "bytes": TaskTarget("patch", {"row": "aGk="}, base64_args=("row",)),
    }
    run_id = submit(driver, call=calls["same"]).detail["run_id"]
    submit(driver, call=calls[second])
    submit(driver, "Other", call=calls[second])
    launch(driver, run_id)


def rerun_before_a_dependants_creation(predecessor):
    """Rerun an occurrence that is older than a dependant, whose target another schedule had."""
    target = CommandTarget(("pay",))
    driver = webhook_checkpoint(spec(), spec("timed", target=target))
    run_id = driver.create_run(1_000)
    fail(driver, run_id, launch(driver, run_id), reason="exit", exit_code=1)
    driver.now_ms = 5_000
    if predecessor == "deleted":
        driver.do(Delete(driver.operation(), "demo", "timed"))
    driver.apply(spec("dependant", schedule_id="id of dependant", trigger=After("tick"), target=target))
    driver.do(Rerun(driver.operation(), run_id))
    driver.finish(run_id, launch(driver, run_id))


def webhook_backfill_after_restore(force):
    """Backfill a time before a restore, for a webhook whose schedule was created after it."""
    driver = webhook_checkpoint(RULE)
    driver.now_ms = 7_200_000
    driver.restore()
    driver.acquire()
    driver.now_ms += 1_000
    driver.apply(spec(target=WebhookTarget("ledger")))
    revision = queries.schedule_named(driver.db, "demo", "tick").definition_revision
    driver.do(Backfill(driver.operation(), "demo", "tick", revision, (3_600_000,), include_skipped=False, force=force))


def burst_of_failures(count):
    driver = webhook_checkpoint(RULE)
    for n in range(count):
        run_id = submit(driver, f"Order-{n}").detail["run_id"]
        fail(driver, run_id, launch(driver, run_id), reason="raised", permanent=True, retry_excluded=True)
    send_notifications(driver)


SCENARIOS = {
    deployments: product(range(120)),
    reruns_with_a_dependant: product(("skip", "allow", "queue_all", "cancel_previous"), (False, True)),
    forced_dependant: product(("success", "exit", "interrupted")),
    edited_arguments: product(("--retry 3", "--password example", "-u admin:example")),
    unset_fields: product(("omit", "send"), (False, True)),
    shared_defaults: product(("same", "other_default", "marked", "set", "bytes"), (False, True)),
    rerun_before_a_dependants_creation: product(("kept", "deleted")),
    webhook_backfill_after_restore: product((False, True)),
    burst_of_failures: product((2, 25)),
}
