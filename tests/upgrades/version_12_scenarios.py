"""Scenarios whose results differ between cluster versions 11 and 12. As in `scenarios.py`, they assert nothing.

Release 0.11.0 runs them too, so they use only what it had.
"""

from random import Random

from msgspec import UNSET

from fencepost.models.once import Once
from fencepost.runner.checkpoint.ops.job_ops import PruneJobs
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.resolution_ops import ResolveRange
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import uuid7
from fencepost.runner.schedule_spec import After, Cron, Retry
from fencepost.worker.protocol import CommandTarget, Interruption, Quiet
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.jobs import submit
from tests.support.once import MONTHLY, Payout
from tests.upgrades.scenario_steps import launch, pending_run

DAY_MS = 86_400_000
WEEK_S = 7 * 86_400


def cut_off_of_undeclared_work():
    driver = owned_checkpoint(spec(retry=Retry(attempts=3)))
    driver.finish(driver.admitted(), succeeded=False, reason="timeout", failure_kind="cut_off")


def shutdown_of_idempotent_work():
    driver = owned_checkpoint(spec(idempotent=True, retry=Retry(attempts=3)))
    driver.finish(driver.admitted(), succeeded=False, reason="raised", exit_code=None, failure_kind="cut_off")


def interrupt_idempotent_work(stop_cause):
    driver, run_id = pending_run("command", idempotent=True)
    launch(driver, run_id)
    driver.report(Quiet, run_id, interrupted=Interruption("succeeded", 1_000), stop_cause=stop_cause)
    launch(driver, run_id)


def id_of_a_removed_job_is_submitted_again():
    driver = owned_checkpoint()
    run_id = submit(driver, retention_s=WEEK_S).detail["run_id"]
    driver.claim(run_id)
    driver.admit(run_id)
    driver.finish(run_id)
    driver.now_ms += 2 * WEEK_S * 1_000
    driver.do(PruneJobs(driver.now_ms, 1))
    submit(driver, retention_s=WEEK_S)


def once_is_removed_after_manual_runs_on_two_days():
    driver = owned_checkpoint(spec(once=Once("pay", "day")))
    for _ in range(2):
        driver.now_ms += DAY_MS
        run_id = driver.do(Trigger(driver.operation(), "demo", "tick")).detail["run_id"]
        driver.finish(run_id, launch(driver, run_id))
    driver.apply(spec())


def forced_success_after_a_failure():
    payout = Payout.declared()
    payout.pay(payout.due(1), succeeded=False)
    forced = Trigger(payout.operation(uuid7(payout.now_ms, Random(0))), "demo", "tick", concurrent=False, force=True)
    payout.pay(payout.do(forced).detail["run_id"])


def waiting_day_gains_a_monthly_once():
    load = Payout.declared(once=UNSET)
    load.edit(spec("payment", trigger=After("tick")))
    run_id = load.due(1)
    load.edit(spec("payment", trigger=After("tick"), once=MONTHLY), trigger=Cron("0 6 28 * *"))
    load.pay(run_id)


def history_expires_while_the_upstream_runs():
    load = Payout.declared(once=UNSET)
    load.edit(spec("payment", trigger=After("tick"), retention_s=3_600))
    load.pay(load.due(1))
    load.pay(load.record_at(load.now_ms, "payment").run_id)
    load.due(2)
    load.name = "payment"
    load.prune(3)


def retry_is_given_up_after_an_attestation_and_a_failure():
    driver, run_id = pending_run("command", idempotent=True, retry=Retry(attempts=3), overlap="cancel_previous")
    launch(driver, run_id)
    driver.lose(run_id)
    driver.attest(run_id)
    driver.finish(run_id, launch(driver, run_id), succeeded=False)
    driver.now_ms += 1_000
    driver.materialise(driver.now_ms)


def rerun_is_cancelled_after_an_attestation_and_a_failure():
    driver, run_id = pending_run("command", idempotent=True, retry=Retry(attempts=2))
    launch(driver, run_id)
    driver.lose(run_id)
    driver.attest(run_id)
    driver.finish(run_id, launch(driver, run_id), succeeded=False)
    driver.do(Rerun(driver.operation(), run_id))
    driver.cancel(run_id)


def occurrence_behind_a_released_run_is_resolved():
    driver = owned_checkpoint(spec(on_unknown="release"), spec("first", trigger=After("tick"), required=True))
    driver.lose(driver.admitted())
    driver.now_ms += 1_000
    other_work = {"schedule_id": uuid7(driver.now_ms, Random(0)), "target": CommandTarget(("other",))}
    driver.apply(spec("second", trigger=After("first"), required=True, **other_work))
    revision = queries.schedule_named(driver.db, "demo", "first").definition_revision
    driver.do(ResolveRange(driver.operation(), "demo", "first", "done", 1_000, 1_000, revision))


def schedule_is_retimed_twice_in_one_zone():
    driver = owned_checkpoint(spec(trigger=Cron("0 6 * * *")))
    for hour in (7, 8):
        driver.now_ms += 1_000
        driver.apply(spec(trigger=Cron(f"0 {hour} * * *")))


SCENARIOS = {
    schedule_is_retimed_twice_in_one_zone: [()],
    retry_is_given_up_after_an_attestation_and_a_failure: [()],
    rerun_is_cancelled_after_an_attestation_and_a_failure: [()],
    occurrence_behind_a_released_run_is_resolved: [()],
    once_is_removed_after_manual_runs_on_two_days: [()],
    forced_success_after_a_failure: [()],
    waiting_day_gains_a_monthly_once: [()],
    history_expires_while_the_upstream_runs: [()],
    cut_off_of_undeclared_work: [()],
    shutdown_of_idempotent_work: [()],
    id_of_a_removed_job_is_submitted_again: [()],
    interrupt_idempotent_work: [("background",), ("hook",)],
}
"""Each scenario, with the arguments of each of its logs: `{scenario: [(), ...]}`."""
