"""Each oracle that tolerates a documented exception still kills a mutant next to that exception.

`test_idle_slots.py` and `test_unpruned_renames.py` do the same for stalled workers and for renames.
"""

import pytest
from msgspec import UNSET, structs

from fencepost.models.facts import Fact
from fencepost.runner.calendar import timing
from fencepost.runner.checkpoint.apply import outstanding, recheck
from fencepost.runner.checkpoint.apply.write_run import run_with_history
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.tables.transaction import Commit
from tests.explore.simulate.chains.plans import STEP_S
from tests.explore.simulate.operations import cluster
from tests.explore.simulate.pairs.interfaces import Outcome
from tests.explore.simulate.pairs.plans import pair_plan
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.retimings.plans import SHAPE_ODDS, missed_payment, retiming_plan
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.test_chain_plans import INVOICE, PRICE

NEXT_DAY = Action(0, "wait", (70,)), Action(0, "outage", (86_400,)), Action(0, "wait", (40,))


def withdraw_every_rerun_at_an_edit_to_false(patch):
    def withdraw(commit, schedule_ids):
        query = "SELECT run_id FROM runs WHERE schedule_id = ? AND state = 'Pending' AND reopened_after > 0"
        for (run_id,) in [row for each in schedule_ids for row in commit.tables.execute(query, (each,))]:
            fact = Fact(recheck.WITHDRAWN, recheck.NOT_IDEMPOTENT)
            recheck._withdraw(commit, *run_with_history(commit, run_id), fact)

    patch.setattr(recheck, "withdraw_retries_of", withdraw)


def leave_no_skip_outstanding(patch):
    patch.setattr(outstanding, "marked_skip", lambda _commit, _schedule, skip, **_: skip)


def hide_warnings(patch):
    patch.setattr(Outcome, "has_warned", False)


def bring_jobs_forward_at_a_restore(patch):
    restore = cluster.restore

    def restore_early(db, declared):
        restore(db, declared)
        earlier = "job_due_ms = job_due_ms - 40000, watermark_ms = watermark_ms - 40000"
        db.execute(f"UPDATE schedules SET {earlier} WHERE job_due_ms IS NOT NULL")

    patch.setattr(cluster, "restore", restore_early)


def record_no_failure_down_a_chain(patch):
    has = Commit.has
    patch.setattr(
        Commit, "has", lambda commit, feature: feature is not Feature.CHAINED_FAILURES and has(commit, feature)
    )


def double_intervals_with_an_origin(patch):
    times = timing._interval_times

    def doubled(trigger, *args):
        factor = 1 if trigger.origin_ms is UNSET else 2
        return times(structs.replace(trigger, interval_s=factor * trigger.interval_s), *args)

    patch.setattr(timing, "_interval_times", doubled)


def hourly_plan(*traits, steps=()):
    return retiming_plan([("define", 5, {key: key in traits for key in SHAPE_ODDS}), *steps])


def chain_plan(*steps):
    actions = tuple(Action(n * STEP_S, kind, tuple(args)) for n, (kind, *args) in enumerate(steps))
    return Plan(0, "chains", actions=actions)


CASES = {
    "withdrawn rerun": (
        pair_plan("failed", "freeze", "rerun all", Action(0, "declare", (False,)), "unfreeze"),
        withdraw_every_rerun_at_an_edit_to_false,
        "the work never launched",
    ),
    "surplus skip": (
        pair_plan("succeeded today", "retime later", idempotent=False),
        leave_no_skip_outstanding,
        "the schedule has stopped running",
    ),
    "rewind": (
        pair_plan("due later today", "retime earlier", *NEXT_DAY, "clock rewind"),
        hide_warnings,
        "a period was left out",
    ),
    "due times of a backup": (
        pair_plan("scheduled", "restore"),
        bring_jobs_forward_at_a_restore,
        "before its due time",
    ),
    "link done by hand": (
        chain_plan(PRICE, INVOICE, ("trigger_late", 1, "price", "failed")),
        record_no_failure_down_a_chain,
        "which is not outstanding",
    ),
    "interval before its first run": (hourly_plan("has_origin"), double_intervals_with_an_origin, "nothing is paid"),
    "pruned interval": (
        hourly_plan("has_origin", "is_pruned", steps=[("retime", 20, "UTC")]),
        double_intervals_with_an_origin,
        "nothing is paid",
    ),
    "outstanding range": (
        hourly_plan("is_required", steps=missed_payment(5)),
        leave_no_skip_outstanding,
        "neither paid nor outstanding",
    ),
}


def violations_of(plan):
    with logs_silenced():
        return run_plan(plan).violations


@pytest.mark.parametrize("case", CASES)
def test_the_oracle_kills_its_mutant(case, monkeypatch):
    plan, mutate, violation = CASES[case]
    assert violations_of(plan) == []
    mutate(monkeypatch)
    assert violation in "\n".join(violations_of(plan))
