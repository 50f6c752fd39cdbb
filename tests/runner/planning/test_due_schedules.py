import itertools

import pytest
from msgspec.structs import replace

from fencepost.runner.calendar.planning import MAX_COUNTED
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.planning.due_schedules import (
    COST_PER_DAY,
    MAX_CHAINED,
    MAX_ENUMERATED_PER_TURN,
    NextFireTime,
    next_fire_time_of,
    plan_catch_up,
    plan_due,
)
from fencepost.runner.schedule_spec import AnyOf, CatchUp, Cron, Every, Missed
from tests.support.rows import MINUTE_MS, NOON_MS, schedule

HOUR_MS = 60 * MINUTE_MS
WALKED = AnyOf((Cron("* * * * *"), Cron("*/2 * * * *")))


def fire_times(*rows: Schedule) -> dict[str, NextFireTime]:
    return {row.schedule_id: next_fire_time_of(row) for row in rows if row.enabled}


def test_only_due_schedules_are_planned_and_the_most_overdue_first() -> None:
    rows = [
        schedule("s1", Every(2)),
        schedule("s2", Every(1)),
        schedule("s3", Every(9)),
        schedule("s4", Every(1), enabled=False),
    ]
    aimed = fire_times(*rows)
    found = plan_due(rows, aimed, NOON_MS + 2_000, 10)
    assert [(op.schedule_id, op.due) for op, _ in found] == [
        ("s2", (NOON_MS + 1_000, NOON_MS + 2_000)),
        ("s1", (NOON_MS + 2_000,)),
    ]
    assert [op.schedule_id for op, _ in plan_due(rows, aimed, NOON_MS + 2_000, 1)] == ["s2"]
    assert plan_due(rows, aimed, NOON_MS + 999, 10) == []


def test_a_plan_names_the_definition_and_the_watermark_it_is_for() -> None:
    ((op, _),) = plan_due([schedule()], fire_times(schedule()), NOON_MS + 1_500, 10)
    assert (op.schedule_revision, op.after_ms, op.until_ms) == (5, NOON_MS, NOON_MS + 1_500)


def test_many_schedules_that_were_down_for_long_are_planned_over_several_turns() -> None:
    rows = [schedule(f"s{n}", WALKED) for n in range(20)]
    found = plan_due(rows, fire_times(*rows), NOON_MS + (MAX_ENUMERATED_PER_TURN // 4) * MINUTE_MS, 2_000)
    assert [op.schedule_id for op, _ in found] == ["s0", "s1", "s10", "s11"]
    counted = [schedule(f"s{n}", Cron("* * * * *")) for n in range(20)]
    found = plan_due(counted, fire_times(*counted), NOON_MS + 99 * 24 * HOUR_MS, 2_000)
    assert len(found) == -(-MAX_ENUMERATED_PER_TURN // (99 * COST_PER_DAY))
    elapsed = [schedule(f"s{n}", Every(1)) for n in range(20)]
    found = plan_due(elapsed, fire_times(*elapsed), NOON_MS + 100 * HOUR_MS, 2_000)
    assert len(found) == 20, "an interval's instants are counted without walking them"


def test_a_missing_time_zone_stops_one_schedule_and_is_reported() -> None:
    row = schedule("s1", Cron("* * * * *"))
    bad = schedule("s2", Cron("* * * * *"), timezone="Mars/Base")
    aimed = fire_times(row, bad)
    assert aimed["s1"].error is None
    assert "Mars/Base" in (aimed["s2"].error or "")
    assert [op.schedule_id for op, _ in plan_due([row, bad], aimed, NOON_MS + MINUTE_MS, 10)] == ["s1"]
    assert plan_catch_up(bad, NOON_MS + MINUTE_MS) == ([], True)


def test_all_due_occurrences_are_recorded_before_an_edit() -> None:
    ops, reached = plan_catch_up(schedule(trigger=Every(1)), NOON_MS + 3 * HOUR_MS)
    assert reached
    assert [op.until_ms for op in ops] == [NOON_MS + 3 * HOUR_MS]
    assert ops[0].missed[0].count + len(ops[0].due) == 3 * 3_600


def test_an_edit_of_a_disabled_or_up_to_date_schedule_needs_nothing_before_it() -> None:
    assert plan_catch_up(schedule(enabled=False), NOON_MS + HOUR_MS) == ([], True)
    assert plan_catch_up(schedule(), NOON_MS + 999) == ([], True)


def test_a_long_catch_up_is_chained_and_reports_when_incomplete() -> None:
    row = schedule(trigger=WALKED)
    few, reached = plan_catch_up(row, NOON_MS + (MAX_COUNTED + 100) * MINUTE_MS)
    assert reached
    assert len(few) == 2
    assert all(left.until_ms == right.after_ms for left, right in itertools.pairwise(few))
    many, reached = plan_catch_up(row, NOON_MS + (MAX_CHAINED + 2) * MAX_COUNTED * MINUTE_MS)
    assert not reached
    assert len(many) == MAX_CHAINED
    assert isinstance(many[0].missed[0], Missed)


@pytest.mark.parametrize(("late_min", "runs"), [(25, True), (70, False)])
def test_lateness_before_an_early_span_is_measured_at_the_present_time(late_min: int, *, runs: bool) -> None:
    at_ms = NOON_MS + 50 * MINUTE_MS
    span_ms = at_ms + 5_000
    row = schedule("s1", Cron("50 12 * * *"), early_spans=f"[[{span_ms}, {span_ms + MINUTE_MS}]]")
    row = replace(row, spec=replace(row.spec, catch_up=CatchUp(window_s=3_600, policy="latest", limit=100)))
    (op, *_), reached = plan_catch_up(row, at_ms + late_min * MINUTE_MS)
    assert reached
    assert op.until_ms == span_ms - 1
    assert op.due == ((at_ms,) if runs else ())
    assert op.missed == (() if runs else (Missed(at_ms, at_ms, 1, "missed_window"),))
