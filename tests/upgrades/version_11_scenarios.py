"""Scenarios whose results differ between cluster versions 10 and 11. As in `scenarios.py`, they assert nothing.

Release 0.10.0 runs them too, so they use only what it had. It leaves out those of `once` and `shift`, which import the rest themselves.
"""

from random import Random

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.definitions import Caution
from fencepost.models.marks import Mark
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, PruneJobs
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.schedule_ops import (
    Apply,
    Backfill,
    ClusterTrouble,
    Finding,
    Materialise,
    Origin,
    Prune,
    Pruning,
    Review,
    Served,
    SetEnabled,
    Trigger,
)
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import run_id as derive_run_id
from fencepost.runner.ids import uuid7
from fencepost.runner.schedule_spec import After, Cron, Missed, OnEvents, ServedPeriod
from fencepost.worker.protocol import CommandTarget, Finish
from tests.support.checkpoint import SCHEDULE, owned_checkpoint, spec
from tests.support.jobs import submit

WEEK_S = 7 * 86_400


def removal_of_a_job_after_a_week():
    driver = owned_checkpoint()
    submit(driver, "a", delay_ms=1_000, retention_s=WEEK_S)
    driver.do(CancelJob(driver.operation(), "demo", "job:a"))
    driver.now_ms += WEEK_S * 1_000
    driver.do(PruneJobs(driver.now_ms, 1))


def rename_with_another_limit(cron):
    """Prune a paused schedule, and add one that differs in its name and memory limit, and perhaps in its times."""
    driver = owned_checkpoint()
    options = {"origin": Origin("file"), "pruning": Pruning({"file": ("demo",)}, any_source=True)}
    old = spec("old", schedule_id="old", trigger=Cron("0 6 * * *"), target=CommandTarget(("pay",)))
    new = spec("new", schedule_id="new", trigger=Cron(cron), target=CommandTarget(("pay",), memory_mib=512))
    driver.do(Apply(driver.operation(), (), (old,), **options))
    driver.do(SetEnabled(driver.operation(), "demo", "old", enabled=False))
    driver.do(Apply(driver.operation(), (), (new,), **options))


def backfill_of_the_gap_of_a_new_upstream():
    """Give a dependant another upstream, which leaves out a time, and backfill that time."""
    report = spec("report", schedule_id="report", trigger=After("tick"), target=CommandTarget(("report",)))
    driver = owned_checkpoint(spec(), report)
    driver.now_ms = 5_000
    load = spec("load", schedule_id="load", target=CommandTarget(("load",)))
    gap = Finding(Caution("skipped_period", "demo/report"), left_out_ms=4_000)
    review = Review(queries.schedule(driver.db, "report").revision, findings=(gap,))
    driver.do(Apply(driver.operation(), (), (load, replace(report, trigger=After("load"))), review=review))
    revision = queries.schedule(driver.db, "load").definition_revision
    (run_id,) = driver.do(Backfill(driver.operation(), "demo", "load", revision, (4_000,))).detail["runs"]
    driver.claim(run_id)
    driver.admit(run_id)
    driver.finish(run_id)


def pruning_of_a_manual_run():
    driver = owned_checkpoint(spec(retention_s=1))
    driver.now_ms = 1_000
    key = uuid7(driver.now_ms, Random(1))
    run_id = driver.do(Trigger(driver.operation(key), "demo", "tick")).detail["run_id"]
    driver.claim(run_id)
    driver.admit(run_id)
    driver.finish(run_id)
    driver.now_ms += 2 * WEEK_S * 1_000
    driver.do(Prune(SCHEDULE, driver.now_ms, 10))


def marked_rerun_of_a_manual_run():
    """Rerun a failed manual run with a mark from before an occurrence's success."""
    driver = owned_checkpoint(spec())
    run_id = driver.do(Trigger(driver.operation(uuid7(driver.now_ms, Random(1))), "demo", "tick")).detail["run_id"]
    driver.claim(run_id)
    driver.admit(run_id)
    driver.finish(run_id, succeeded=False)
    head = queries.head(driver.db)
    driver.finish(driver.admitted(driver.now_ms + 1_000))
    driver.do(Rerun(driver.operation(), run_id, mark=Mark(head.generation, head.revision)))


def retiming_with_a_local_time():
    """Retime a payment after its run, and store that run's local time with the served period."""
    driver = owned_checkpoint(spec(idempotent=False))
    driver.finish(driver.admitted(1_000))
    period = ServedPeriod(0, 60_000, 1, 1_000, 0, 60_000, latest_local=(1_000, 3_600))
    review = Review(queries.schedule(driver.db, SCHEDULE).revision, served=(Served("demo/tick", 0, (period,)),))
    driver.do(Apply(driver.operation(), (), (spec(idempotent=False, trigger=Cron("* * * * *")),), review=review))
    return driver


def lost_success_of_an_early_run():
    """After a restore, report the success of a run whose scheduled time is still a week away."""
    driver = owned_checkpoint(spec())
    driver.restore()
    early_id = derive_run_id(queries.head(driver.db).cluster_id, SCHEDULE, "early", driver.now_ms + WEEK_S * 1_000)
    success = Finish(run_id=early_id, attempt=1, incarnation="a", ledger="disk", ended_ms=driver.now_ms, succeeded=True)
    driver.acquire()
    driver.do(ReportOp("w1", success))


def omitted_period(is_lost):
    """Move a required payment so that a day has no occurrence, and plan past the former time."""
    from fencepost.runner.checkpoint.ops.schedule_ops import Omitted  # noqa: PLC0415 - 0.10.0 lacks it
    from fencepost.runner.schedule_spec import Omission  # noqa: PLC0415 - 0.10.0 lacks it
    from tests.support.once import Payout, at  # noqa: PLC0415 - 0.10.0 lacks it

    payout = Payout.declared(required=True, hour=18)
    payout.pay(payout.due(1, 18))
    payout.now_ms = at(2, 12)
    omission = Omission(at(2, 6 if is_lost else 18), 0, "day")
    review = Review(payout.row.revision, omitted=(Omitted("demo/tick", omission, is_lost=is_lost),))
    moved = spec(**payout.settings | {"trigger": Cron("0 6 * * *")})
    payout.do(Apply(payout.operation(), (), (moved,), review=review))
    payout.pay(payout.due(3))
    return payout


def replaced_occurrence():
    """Trigger a payment early, miss that day and two more, and remove `once`."""
    from tests.support.once import Payout, at  # noqa: PLC0415 - 0.10.0 lacks it

    payout = Payout.declared(required=True)
    payout.pay(payout.trigger(1, 5))
    payout.now_ms = at(3, 12)
    times_ms = tuple(at(day, 6) for day in (1, 2, 3))
    missed = (Missed(times_ms[0], times_ms[-1], len(times_ms), "missed_window"),)
    row = payout.row
    plan = Materialise(row.schedule_id, row.definition_revision, row.watermark_ms, payout.now_ms, missed, ())
    payout.do(replace(plan, missed_times=times_ms))
    payout.pay(payout.trigger(4, 5))
    payout.edit(once=UNSET, hour=18)
    payout.due(4, 18)
    return payout


def replaced_occurrence_in_a_pause():
    """Trigger a payment early, and pause it past its time."""
    from fencepost.runner.checkpoint.ops.schedule_ops import SkipReplaced  # noqa: PLC0415 - 0.10.0 lacks it
    from tests.support.once import Payout, at  # noqa: PLC0415 - 0.10.0 lacks it

    payout = Payout.declared(required=True)
    payout.now_ms = at(1, 5)
    payout.pay(payout.do(Trigger(payout.operation(), "demo", "tick", replaces_ms=at(1, 6))).detail["run_id"])
    payout.do(SetEnabled(payout.operation(), "demo", "tick", enabled=False))
    payout.now_ms = at(1, 7)
    payout.do(SkipReplaced(1))
    return payout


def moved_paydays(to):
    """Move a daily payment off a weekend, retime it on the Saturday, and remove `shift` a week later."""
    from fencepost.models.shift import Shift  # noqa: PLC0415 - 0.10.0 lacks it
    from fencepost.runner.planning.due_schedules import plan_catch_up  # noqa: PLC0415 - 0.10.0 lacks it
    from fencepost.runner.planning.replanning import replan  # noqa: PLC0415 - 0.10.0 lacks it
    from tests.support.once import at  # noqa: PLC0415 - 0.10.0 lacks it

    driver = owned_checkpoint()
    edits = {
        1: {"trigger": Cron("0 6 * * *"), "shift": Shift(to)},
        3: {"trigger": Cron("0 7 * * *"), "shift": Shift(to)},
        10: {"trigger": Cron("0 7 * * *")},
    }
    for day in range(1, 13):
        driver.now_ms = at(day, 7)
        row = queries.schedule(driver.db, SCHEDULE)
        for plan in [] if row is None else plan_catch_up(row, driver.now_ms)[0]:
            driver.do(plan)
        if day in edits:
            payment = spec(exclude=("sat,sun",), required=True, **edits[day])
            replanned = replan(row, payment, queries.head(driver.db), driver.now_ms)
            driver.do(Apply(driver.operation(), (), (payment,), replanned=(replanned,)))
    return driver


def discarding_of_a_long_queue():
    trigger = OnEvents(("no_worker",), all_namespaces=True)
    driver = owned_checkpoint(spec("page", trigger=trigger, overlap="allow"))
    driver.send(*(ClusterTrouble("no_worker", f"pool{n}", False) for n in range(520)))
    (run_id,) = driver.db.execute("SELECT run_id FROM notices").fetchone()
    driver.cancel(run_id)
    driver.do(ClusterTrouble("no_worker", "another", False))
    return driver


SCENARIOS = {
    backfill_of_the_gap_of_a_new_upstream: [()],
    discarding_of_a_long_queue: [()],
    rename_with_another_limit: [("0 6 * * *",), ("0 9 * * *",)],
    lost_success_of_an_early_run: [()],
    marked_rerun_of_a_manual_run: [()],
    pruning_of_a_manual_run: [()],
    removal_of_a_job_after_a_week: [()],
}
if ops.VERSION >= 11:
    SCENARIOS |= {omitted_period: [(False,), (True,)], replaced_occurrence: [()]}
    SCENARIOS |= {replaced_occurrence_in_a_pause: [()], retiming_with_a_local_time: [()]}
    SCENARIOS |= {moved_paydays: [("next",), ("previous",)]}
