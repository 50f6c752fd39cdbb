"""Scenarios whose results differ between cluster versions 8 and 9. As in `scenarios.py`, they assert nothing.

Release 0.8.0 runs them too, so they use only what it had.
"""

from itertools import product

from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve, ResolveRange
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, Prune
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After, Retry
from fencepost.worker.protocol import Accept, CannotTell, CommandTarget, TaskTarget
from tests.support.checkpoint import spec, webhook_checkpoint
from tests.upgrades.scenario_steps import launch


def unsuccessful_backfill_before_a_chain(outcome):
    """Backfill a time before the creation of two dependants, of which the second is required."""
    driver = webhook_checkpoint(spec(retry=Retry(1), on_unknown="release"))
    driver.now_ms = 5_000
    chain = {"price": {"trigger": After("tick")}, "invoice": {"trigger": After("price"), "required": True}}
    for name, settings in chain.items():
        driver.apply(spec(name, schedule_id=f"id of {name}", target=CommandTarget((name,)), **settings))
    revision = queries.schedule_named(driver.db, "demo", "tick").definition_revision
    driver.do(Backfill(driver.operation(), "demo", "tick", revision, (0,)))
    (run_id,) = driver.claimable()
    n = launch(driver, run_id)
    if outcome == "failed":
        driver.finish(run_id, n, succeeded=False)
    else:
        driver.do(LoseOp(run_id=run_id, attempt=n, why="worker_out_of_contact"))


def exit_of_a_main_process(kind, is_cancelled):
    target = CommandTarget(("report",)) if kind == "command" else TaskTarget("report")
    driver = webhook_checkpoint(spec(target=target, idempotent=True, on_unknown="prove", retry=Retry(3)))
    run_id = driver.admitted()
    driver.report(Accept, run_id, execution_id="e1", started_ms=driver.now_ms)
    if is_cancelled:
        driver.cancel(run_id)
    driver.report(CannotTell, run_id, process_exited=True)


def listed_exit_around_an_edit_to_false(edited):
    """Exit with a listed code, which an edit to `false` removes while the run is queued, running or waiting."""
    driver = webhook_checkpoint(spec(retry=Retry(3, on_exit_codes=(1, 75))))
    run_id = driver.create_run(1_000)

    def edit_if(moment):
        if moment == edited:
            driver.apply(spec(retry=Retry(3, on_exit_codes=(75,)), idempotent=False))

    edit_if("queued")
    n = launch(driver, run_id)
    edit_if("running")
    driver.finish(run_id, n, succeeded=False)
    edit_if("waiting")
    launch(driver, run_id)


def change_that_outdates_a_mark(change):
    """Change a failed run, or the occurrence that was skipped behind it."""
    driver = webhook_checkpoint(spec(retry=Retry(1), overlap="skip"))
    run_id = driver.admitted(1_000)
    driver.now_ms = 2_000
    driver.materialise(2_000)
    driver.finish(run_id, succeeded=False)
    row = queries.schedule_named(driver.db, "demo", "tick")
    if change == "resolve":
        driver.do(Resolve(driver.operation(), run_id, "done"))
    elif change == "resolve_range":
        span = {"schedule_revision": row.definition_revision, "first_ms": 2_000, "last_ms": 2_000}
        driver.do(ResolveRange(operation=driver.operation(), namespace="demo", name="tick", outcome="done", **span))
    else:
        driver.now_ms += 2_000 * row.spec.retention_s
        driver.do(Prune(row.schedule_id, driver.now_ms, 100))


def rerun_of_restored_work_before_an_edit_to_false(is_bulk):
    driver = webhook_checkpoint(spec(idempotent=True))
    run_id = driver.admitted()
    driver.restore()
    driver.acquire()
    driver.attest(run_id)
    driver.do(Rerun(driver.operation(), run_id, force=True, unless_resolved=is_bulk))
    driver.apply(spec(idempotent=False))
    launch(driver, run_id)


SCENARIOS = {
    rerun_of_restored_work_before_an_edit_to_false: product((False, True)),
    change_that_outdates_a_mark: product(("resolve", "resolve_range", "prune")),
    listed_exit_around_an_edit_to_false: product(("queued", "running", "waiting")),
    exit_of_a_main_process: product(("command", "task"), (False, True)),
    unsuccessful_backfill_before_a_chain: product(("failed", "released")),
}
