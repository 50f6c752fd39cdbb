"""Scenarios whose results differ between cluster versions 7 and 8. As in `scenarios.py`, they assert nothing.

Release 0.7.0 runs them too, so they use only what it had.
"""

from itertools import product

from fencepost.runner.checkpoint.ops.attempt_ops import FollowEdit
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After, Every, Missed, Retry
from fencepost.worker.protocol import CommandTarget, Forfeit
from tests.support.checkpoint import spec, webhook_checkpoint
from tests.upgrades.scenario_steps import launch


def backfill_before_a_dependants_creation(namespace, required):
    """Backfill a time before a chain, whose first dependant has the target of an enabled schedule of this namespace."""
    target = CommandTarget(("pay",))
    driver = webhook_checkpoint(spec(), spec("timed", namespace=namespace, target=target))
    driver.now_ms = 5_000
    chain = {"pay": {"trigger": After("tick"), "target": target}, "mail": {"trigger": After("pay")}}
    chain[required]["required"] = True
    driver.apply(*(spec(name, schedule_id=f"id of {name}", **settings) for name, settings in chain.items()))
    revision = queries.schedule_named(driver.db, "demo", "tick").definition_revision
    driver.do(Backfill(driver.operation(), "demo", "tick", revision, (0,)))
    for run_id in driver.claimable():
        driver.finish(run_id, launch(driver, run_id))


def failure_inside_an_unsplit_range(at_ms):
    """Force a backfill that fails, inside a range that was copied to a dependant before a retiming."""
    driver = webhook_checkpoint(spec(), spec("pay", trigger=After("tick"), required=True))
    driver.now_ms = 6_000
    driver.materialise(missed=(Missed(2_000, 6_000, 5, "missed_window"),))
    driver.now_ms = 6_500
    driver.apply(spec(trigger=Every(2), retry=Retry(1)))
    revision = queries.schedule_named(driver.db, "demo", "tick").definition_revision
    driver.do(Backfill(driver.operation(), "demo", "tick", revision, (at_ms,), include_skipped=True, force=True))
    for run_id in driver.claimable():
        driver.finish(run_id, launch(driver, run_id), succeeded=False)


def edit_after_a_permit_that_started_nothing(reason):
    driver = webhook_checkpoint(spec())
    run_id = driver.admitted()
    if reason == "not_consumed":
        driver.report(Forfeit, run_id)
    else:
        driver.finish(run_id, succeeded=False, reason=reason, exit_code=None)
    driver.apply(spec(target=CommandTarget(("edited",))))
    driver.do(FollowEdit(run_id, queries.schedule_named(driver.db, "demo", "tick").definition_revision))


SCENARIOS = {
    edit_after_a_permit_that_started_nothing: product(("not_consumed", "not_started")),
    failure_inside_an_unsplit_range: product((4_000, 6_000)),
    backfill_before_a_dependants_creation: product(("demo", "tenant"), ("pay", "mail")),
}
