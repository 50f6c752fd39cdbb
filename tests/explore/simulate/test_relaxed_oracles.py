"""Each oracle that tolerates a documented exception still kills a mutant next to that exception.

`test_idle_slots.py` and `test_unpruned_renames.py` do the same for stalled workers and for renames.
"""

import pytest
from msgspec import structs

from fencepost.cluster.http.problem import Problem
from fencepost.models.facts import Fact
from fencepost.models.rerun.verdicts import Assessment
from fencepost.runner.calendar import timing
from fencepost.runner.checkpoint.apply.dependants import dependent_runs
from fencepost.runner.checkpoint.apply.outstanding import outstanding_marks
from fencepost.runner.checkpoint.apply.rerun import recheck
from fencepost.runner.checkpoint.apply.runs.write_run import run_with_history
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.api.outstanding import decision_causes
from fencepost.runner.management.api.service import Management
from fencepost.runner.management.deployment.checks import later_starts, shifted_times
from fencepost.runner.owner import moved_edits
from fencepost.runner.planning import due_schedules
from fencepost.runner.planning.shift import moves, replanning
from tests.explore.simulate.careless.plans import careless_plan
from tests.explore.simulate.chains.plans import STEP_S
from tests.explore.simulate.cutover_faults import (
    always_wait,
    count_omitted_times,
    doubt_every_former_time,
    doubt_no_former_time,
    never_wait,
    print_later_runs,
    refuse_no_dropped_run,
    wait_beyond_a_skipped_time,
)
from tests.explore.simulate.dates.plans import date_plan
from tests.explore.simulate.operations import cluster
from tests.explore.simulate.pairs.plans import pair_plan
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.retimings.plans import SHAPE_ODDS, missed_payment, retiming_plan
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.simulate import saved_plan
from tests.explore.simulate.test_careless_plans import daily
from tests.explore.simulate.test_chain_plans import INVOICE, PRICE
from tests.explore.simulate.test_date_plans import dated
from tests.explore.simulate.test_payday_plans import (
    CLOSE_MONDAY,
    FRIDAY,
    MONDAY,
    NEXT,
    OPEN_MONDAY,
    OVERDUE_IN_A_PAUSE,
    PREVIOUS,
    SATURDAY,
    SUNDAY,
    payroll_plan,
)


def withdraw_every_rerun_at_an_edit_to_false(patch):
    def withdraw(commit, schedule_ids):
        query = "SELECT run_id FROM runs WHERE schedule_id = ? AND state = 'Pending' AND reopened_after > 0"
        for (run_id,) in [row for each in schedule_ids for row in commit.tables.execute(query, (each,))]:
            fact = Fact(recheck.WITHDRAWN, recheck.NOT_IDEMPOTENT)
            recheck._withdraw(commit, *run_with_history(commit, run_id), fact)

    patch.setattr(recheck, "withdraw_retries_of", withdraw)


def leave_no_skip_outstanding(patch):
    patch.setattr(outstanding_marks, "marked_skip", lambda _commit, _schedule, skip, **_: skip)


def omit_every_caution(patch):
    patch.setattr(Assessment, "adding", lambda self, *_: self)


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


def skip_every_other_interval(patch):
    times = timing._interval_times

    def doubled(trigger, *args):
        return times(structs.replace(trigger, interval_s=2 * trigger.interval_s), *args)

    patch.setattr(timing, "_interval_times", doubled)


def excuse_every_payday_of_a_pause(patch):
    patch.setattr(replanning, "unexcused", lambda *_: [])


def catch_up_at_every_resumption(patch):
    replan = moved_edits.replan_resumption
    patch.setattr(moved_edits, "replan_resumption", lambda row, head, _: replan(row, head, row.paused_ms))


def move_paydays_two_hours_late(patch):
    moved_ms = moves.moved_ms
    patch.setattr(moves, "moved_ms", lambda *args: moved_ms(*args) + 2 * 3_600_000)


def pass_over_paydays_that_wait_for_an_unmoved_one(patch):
    patch.setattr(replanning, "_has_unmoved", lambda *_: False)


def extend_lost_history_by_a_week(patch):
    replan = moved_edits.replan

    def extended(*args):
        replanned = replan(*args)
        lost_until_ms = replanned.moves.lost_until_ms + 7 * 86_400_000  # without a restore, a week in 1970
        return structs.replace(replanned, moves=structs.replace(replanned.moves, lost_until_ms=lost_until_ms))

    patch.setattr(moved_edits, "replan", extended)


def overlook_forgotten_schedules(patch):
    patch.setattr(coverage, "_has_row", lambda *_: False)


def list_no_missed_day(patch):
    patch.setattr(decision_causes, "_is_unhealthy", lambda _: False)


def warn_of_no_shifted_time(patch):
    patch.setattr(shifted_times, "_MAX_NAMED", 0)


def begin_a_span_at_an_earlier_one(patch):
    patch.setattr(Feature.REPEATED_REWINDS, "since", 99)


def record_no_omission(patch):
    patch.setattr(later_starts, "_omitted_by_start", lambda *_: ())


def catch_up_nothing(patch):
    patch.setattr(due_schedules, "catch_up_at", lambda row, *_: structs.replace(row.spec.catch_up, policy="none"))


def skip_every_dependant_for_an_earlier_definition(patch):
    patch.setattr(dependent_runs, "is_surplus", lambda *_: True)


def hourly_plan(*traits, steps=()):
    return retiming_plan([("define", 5, {key: key in traits for key in SHAPE_ODDS}), *steps])


def careless(rhythm, day, per, *steps):
    """Like `daily`, for another rhythm. Each step begins with its hour of the plan."""
    times, _, shape = daily().actions[0].args
    return careless_plan([(0, "define", times | {"rhythm": rhythm, "day": day}, per, shape), *steps])


def chain_plan(*steps):
    actions = tuple(Action(n * STEP_S, kind, tuple(args)) for n, (kind, *args) in enumerate(steps))
    return Plan(0, "chains", actions=actions)


def refuse_applies_after_their_commit(patch):
    submit_change = Management._submit_change

    async def refuse(management, endpoint, parsed, operation, request):
        reply = await submit_change(management, endpoint, parsed, operation, request)
        if request.path == "/v1/apply":
            raise Problem(409, "Conflict", "Refused.", "not_done", code="unsafe_edit")
        return reply

    patch.setattr(Management, "_submit_change", refuse)


CASES = {
    "payday of former times that a pause does not cover": (
        saved_plan("pause_misses_a_payday_of_former_times"),
        excuse_every_payday_of_a_pause,
        "neither paid nor outstanding",
    ),
    "payday that only a lost edit made outstanding": (
        saved_plan("restore_returns_to_a_pause"),
        excuse_every_payday_of_a_pause,
        "neither paid nor outstanding",
    ),
    "missed day that a success clears": (
        saved_plan("success_clears_a_missed_day"),
        list_no_missed_day,
        "undone and not listed",
    ),
    "date without a business day, behind a later payday": (
        saved_plan("holiday_ends_after_a_later_payday"),
        warn_of_no_shifted_time,
        "into the past without a warning",
    ),
    "unsafe edit, whose refusal is not stored": (
        saved_plan("refusal_of_an_unsafe_edit"),
        refuse_applies_after_their_commit,
        "has done what was answered as not done",
    ),
    "withdrawn rerun": (
        pair_plan("failed", "freeze", "rerun all", Action(0, "declare", (False,)), "unfreeze"),
        withdraw_every_rerun_at_an_edit_to_false,
        "the work never launched",
    ),
    "reruns that share a caution": (
        saved_plan("bulk_rerun_offers_both_definitions_after_one_caution"),
        omit_every_caution,
        "a command without a caution paid a period again",
    ),
    "period that a pause excused at its former time": (
        daily(
            (7, "pause", "payment"),
            (10, "edit", {"hour": 17}),
            (11, "resume", False),
            (31, "edit", {"hour": 5}),
            (58, "edit", {"hour": 0}),
        ),
        never_wait,
        "is not paid",
    ),
    "day that was backfilled from before the creation": (
        daily(
            (-8, "backfill", "payment", 12, False),
            (-7, "edit", {"hour": 23}),
            (25, "edit", {"hour": 5}),
            (31, "edit", {"hour": 17}),
            traits=["is_plain"],
        ),
        never_wait,
        "paid by two runs",
    ),
    "first day that only a replaced edit had": (
        daily((-8, "edit", {"hour": 23}), (-7, "edit", {"hour": 16})),
        refuse_no_dropped_run,
        "is not paid",
    ),
    "former time in a period that 0.12.0 repaired": (
        date_plan([(21, "inherit", 52, False), (22, "upgrade"), (31, "edit", {"hour": 1})], version=12),
        always_wait,
        "a former time stays",
    ),
    "former time beyond those that a wrong clock has planned": (
        dated("day", {"hour": 17}, (1, "leap_and_rewind", 1), (4, "edit", {"hour": 21})),
        always_wait,
        "a former time stays",
    ),
    "days that a second wrong clock has missed": (
        dated("day", {"hour": 15}, (1, "leap_and_rewind", 2), (1.5, "leap_and_rewind", 4)),
        begin_a_span_at_an_earlier_one,
        "neither paid nor outstanding",
    ),
    "days that a wrong clock has missed behind an omission": (
        dated("day", {"hour": 17}, (1, "edit", {"start_in_days": 1}), (1.05, "leap_and_rewind", 4)),
        begin_a_span_at_an_earlier_one,
        "has made work outstanding",
    ),
    "run after the rerun of a day that a wrong clock has omitted": (
        dated(
            "day",
            {"hour": 21},
            (1, "edit", {"start_in_days": 2}),
            (1, "leap_and_rewind", 2),
            (1.1, "roll_back"),
            (1.1, "edit", {"hour": 23}),
            traits=["follows_advice"],
        ),
        lambda patch: print_later_runs(patch, days=7),
        "did not print",
    ),
    "days that a wrong clock has missed behind an omission, at version 12": (
        dated("day", {"hour": 17}, (1, "edit", {"start_in_days": 1}), (1.05, "leap_and_rewind", 4), version=12),
        leave_no_skip_outstanding,
        "neither paid nor outstanding",
    ),
    "payday after those that a new shift came too late for": (
        payroll_plan(SUNDAY, None, (FRIDAY, 18, "edit", {"shift": PREVIOUS}), (40, 9, "edit", {"hour": 23})),
        always_wait,
        "a former payday stays",
    ),
    "day that a start removes after a pause": (
        daily((10, "pause", "payment"), (11, "edit", {"start_in_hours": 72}), (40, "resume", False)),
        record_no_omission,
        "is not paid",
    ),
    "week that 0.12.0 left out, and `--immediately` fills": (
        date_plan(
            [
                (33.3, "inherit", 58, False),
                (33.3, "upgrade"),
                (34.2, "edit", {"day": 7, "is_immediate": True}),
                (35.3, "edit", {"day": 1}),
            ],
            version=12,
        ),
        count_omitted_times,
        "neither paid nor outstanding",
    ),
    "week of an interval that 0.12.0 did not edit": (
        date_plan([(25.8, "inherit", 59, False), (25.8, "upgrade"), (42, "edit", {"day": 2})], version=12),
        never_wait,
        "paid twice",
    ),
    "day after those in lost history": (
        dated("day", {"hour": 17}, (1, "lose_history", 12, None), (3, "edit", {"hour": 9})),
        doubt_every_former_time,
        "has made work outstanding",
    ),
    "month after the one in lost history": (
        payroll_plan(MONDAY, NEXT, (FRIDAY, 9, "lose_history", 48, None), (56, 9, "edit", {"days": "25"})),
        doubt_every_former_time,
        "did not start on its day",
    ),
    "lost payday whose former time a replaced edit brings back": (
        payroll_plan(MONDAY, NEXT, (FRIDAY, 9, "edit", {"hour": 23}), (SUNDAY, 12, "lose_history", 14, {"hour": 0})),
        doubt_no_former_time,
        "2 paydays",
    ),
    "former payday of a week after lost history": (
        payroll_plan("fri", NEXT, (FRIDAY, 9, "lose_history", 12, None), (MONDAY, 9, "edit", {"days": "wed"})),
        always_wait,
        "a former payday stays",
    ),
    "first day of a schedule": (
        dated("day", {"hour": 17}, (0.05, "edit", {"hour": 9})),
        refuse_no_dropped_run,
        "neither paid nor outstanding",
    ),
    "first month of a payroll": (
        payroll_plan(MONDAY, NEXT, (FRIDAY, 9, "edit", {"days": "10"})),
        refuse_no_dropped_run,
        "0 paydays",
    ),
    "paused payday whose times have not changed": (
        payroll_plan(
            FRIDAY,
            None,
            (FRIDAY, 9, "pause"),
            (FRIDAY, 20, "edit", {"timeout": "10d"}),
            (FRIDAY, 21, "resume", True),
            catch_up=["all", 4320],
        ),
        catch_up_nothing,
        "did not start on its day",
    ),
    "day of a schedule that returns at once": (
        daily((31, "delete", "payment"), (31, "edit", {"hour": 5})),
        never_wait,
        "is not paid",
    ),
    "former time of a schedule that returns under its own name": (
        daily(
            (31, "edit", {"hour": 5}),
            (31, "prune"),
            (31, "edit", {"rename": ["payment", "pruned"]}),
            (75, "edit", {"hour": 2}),
            (75, "prune"),
            (75, "edit", {}),
        ),
        never_wait,
        "is not paid",
    ),
    "day of a chain that returns under its own names": (
        daily((31, "prune"), (31, "edit", {"start_in_hours": 4}), traits=["has_load"]),
        record_no_omission,
        "is not paid",
    ),
    "day that a start removes after a deletion has ended": (
        daily((31, "edit", {"start_in_hours": 30}), (32, "prune"), (34, "edit", {"hour": 17, "start_in_hours": 36})),
        record_no_omission,
        "is not paid",
    ),
    "day that follows one whose new time was withheld": (
        daily((12, "edit", {"hour": 17}), (13, "edit", {"start_in_hours": 30})),
        record_no_omission,
        "is not paid",
    ),
    "payday after a former one that a restored pause has lost": (
        payroll_plan(
            "fri",
            NEXT,
            (24, 9, "edit", {"days": "wed"}),
            (24, 10, "pause", 57),
            (FRIDAY, 9, "lose_history", 27, {"close": ["2026-09-25"]}),
        ),
        extend_lost_history_by_a_week,
        "did not start on its day",
    ),
    "day of a rhythm that has had a run": (
        daily((10, "edit", {"rhythm": "weekday"}), (55, "edit", {"hour": 5})),
        never_wait,
        "is not paid",
    ),
    "date that no other zone has overtaken": (
        daily((31, "edit", {"zone": "Pacific/Auckland"})),
        never_wait,
        "is not paid",
    ),
    "day whose former time a replaced edit brings back": (
        daily((30, "edit", {"hour": 17}), (31, "edit", {"hour": 5}), (32, "outage", 12)),
        leave_no_skip_outstanding,
        "is not paid",
    ),
    "day whose former time returns, and falls in a pause": (
        daily((30, "edit", {"hour": 17}), (31, "edit", {"hour": 5}), (32, "pause", "payment"), (34, "resume", False)),
        never_wait,
        "is not paid",
    ),
    "day after a former time that a restore has skipped": (
        careless("week", 5, "day", (10, "lose_history", 30), (41, "edit", {"day": 2}), (42, "edit", {"rhythm": "day"})),
        wait_beyond_a_skipped_time,
        "is not paid",
    ),
    "run after that of a named period, which waited through an edit": (
        daily((10, "occupy_worker", 1), (10, "trigger_period", "payment", None), (10, "edit", {"hour": 17})),
        lambda patch: print_later_runs(patch, days=7),
        "did not print",
    ),
    "month after one whose week had a run under `once`": (
        careless("month", 28, "week", (8 * 24, "edit", {"day": 2}), (41 * 24, "edit", {"day": 1})),
        never_wait,
        "is not paid",
    ),
    "month whose week is held by a failed run": (
        careless(
            "month",
            27,
            "week",
            (20 * 24, "end_next", "payment", "failed"),
            (20 * 24, "edit", {"day": 1}),
            (42 * 24, "read_advice"),
        ),
        lambda patch: patch.setattr(outstanding_marks, "_marked", lambda _commit, _schedule, run: run),
        "(2026, 11, 1,",
    ),
    "day after a backfill has used up `max_runs`": (
        daily(
            (-8, "edit", {"further_runs": 1}),
            (-8, "backfill", "payment", 12, False),
            (12, "edit", {}),
            (55, "edit", {"hour": 5}),
        ),
        never_wait,
        "is not paid",
    ),
    "day that a start removes once `max_runs` is gone": (
        daily(
            (10, "edit", {"hour": 5, "start_in_hours": 60, "further_runs": 1}),
            (55, "edit", {}),
            (75, "edit", {"start_in_hours": 12}),
        ),
        record_no_omission,
        "is not paid",
    ),
    "dependant after the run that it returned too late for": (
        daily(
            (8, "end_next", "payment", "slow"),
            (10, "delete", "receipt"),
            (11, "edit", {"rename": ["receipt", "pruned"]}),
            traits=["has_receipt"],
        ),
        skip_every_dependant_for_an_earlier_definition,
        "has made work outstanding",
    ),
    "week of an interval that a start removes": (
        saved_plan("new_interval_replaces_a_time_that_start_removed"),
        record_no_omission,
        "is not paid",
    ),
    "week of an interval, which has no periods": (
        saved_plan("new_time_precedes_a_restore_and_its_dependant"),
        skip_every_other_interval,
        "is not paid",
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
    "outstanding range": (
        hourly_plan("is_required", steps=missed_payment(5)),
        leave_no_skip_outstanding,
        "neither paid nor outstanding",
    ),
    "payday that is still overdue after a second edit": (
        payroll_plan(MONDAY, PREVIOUS, *OVERDUE_IN_A_PAUSE, (SATURDAY, 12, "edit", {"shift": ["previous", 1]})),
        excuse_every_payday_of_a_pause,
        "neither paid nor outstanding",
    ),
    "retimed payday that falls due in a pause": (
        payroll_plan(
            MONDAY,
            PREVIOUS,
            (FRIDAY, 9, "edit", {"hour": 23}),
            (FRIDAY, 10, *CLOSE_MONDAY),
            (FRIDAY, 11, "pause"),
            (SATURDAY, 9, "resume", False),
            catch_up=["all", 4320],
        ),
        catch_up_at_every_resumption,
        "should not start unasked",
    ),
    "payday that is placed again for a catch-up": (
        payroll_plan(
            MONDAY,
            PREVIOUS,
            (FRIDAY, 9, *CLOSE_MONDAY),
            (FRIDAY, 10, "pause"),
            (SATURDAY, 9, *OPEN_MONDAY),
            (SUNDAY, 9, "resume", True),
        ),
        move_paydays_two_hours_late,
        "paid late",
    ),
    "payday that waits for an unmoved one": (
        saved_plan("revival_among_unmoved_paydays"),
        pass_over_paydays_that_wait_for_an_unmoved_one,
        "did not start on its day",
    ),
    "unmoved payday after a restore": (
        saved_plan("new_shift_after_a_restore"),
        extend_lost_history_by_a_week,
        "did not start on its day",
    ),
    "payday after those in lost history": (
        payroll_plan("*", PREVIOUS, (FRIDAY, 12, "lose_history", 12, None), (SATURDAY, 12, *CLOSE_MONDAY)),
        extend_lost_history_by_a_week,
        "did not start on its day",
    ),
    "excluded date that a new shift left out": (
        saved_plan("new_shift_behind_a_missed_payday"),
        leave_no_skip_outstanding,
        "neither paid nor outstanding",
    ),
    "skipped payday whose holiday is withdrawn": (
        saved_plan("holiday_is_withdrawn_after_a_late_shift"),
        leave_no_skip_outstanding,
        "neither paid nor outstanding",
    ),
    "time of a forgotten schedule under other tzdata": (
        saved_plan("new_tzdata_after_a_forgotten_deletion"),
        overlook_forgotten_schedules,
        "reported as not run although it launched",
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
