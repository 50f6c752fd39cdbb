"""A webhook schedule plans every occurrence that is still within its deadline, after any downtime."""

from msgspec.structs import replace

from fencepost.runner.calendar.planning import MAX_ENUMERATED
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.planning.due_schedules import Cutoff, NextFireTime, next_fire_time_of, plan_due
from fencepost.runner.schedule_spec import Cron, Every
from tests.support.rows import NOON_MS, schedule, webhook

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


def hook(every_s: int = 1, **changes: object) -> Schedule:
    spec = replace(webhook("s1"), trigger=Every(every_s), **changes)
    return replace(schedule("s1"), spec=spec)


def all_due(row: Schedule, now_ms: int, *bars: Cutoff) -> tuple[list[int], list[tuple[int, str]]]:
    """Plan turn after turn until nothing is left; return the instants that run, and the ranges that do not."""
    runs: list[int] = []
    ranges: list[tuple[int, str]] = []
    fire_time: NextFireTime | None = next_fire_time_of(row)
    while fire_time is not None and (planned := plan_due([row], {"s1": fire_time}, now_ms, 10, bars)):
        ((op, fire_time),) = planned
        assert len(op.due) <= MAX_ENUMERATED
        runs += op.due
        ranges += [(each.count, each.reason) for each in op.missed]
        row = replace(row, watermark_ms=op.until_ms)
    return runs, ranges


def test_every_occurrence_is_delivered_in_order_after_downtime() -> None:
    runs, ranges = all_due(hook(), NOON_MS + HOUR_MS)
    assert runs == [NOON_MS + n * 1_000 for n in range(1, 3_601)]
    assert ranges == []


def test_occurrences_past_their_deadline_are_missed_as_one_range() -> None:
    runs, ranges = all_due(hook(3_600), NOON_MS + 2 * DAY_MS)
    assert runs == [NOON_MS + n * HOUR_MS for n in range(24, 49)], "exactly as late still is sent"
    assert ranges == [(23, "missed_window")]


def test_a_custom_deadline_applies() -> None:
    runs, ranges = all_due(hook(60, deadline_s=600), NOON_MS + HOUR_MS)
    assert (len(runs), ranges) == (11, [(49, "missed_window")])


def test_excluded_occurrences_are_not_delivered() -> None:
    spec = replace(webhook("s1"), trigger=Cron("0 * * * *"), exclude=("sun 14:00-16:00",))
    runs, ranges = all_due(replace(schedule("s1"), spec=spec), NOON_MS + 6 * HOUR_MS)
    assert runs == [NOON_MS + n * HOUR_MS for n in (1, 4, 5, 6)]
    assert ranges == [(2, "excluded")]


def test_a_restore_skips_no_delivery_and_restarts_its_deadline() -> None:
    restored_ms = NOON_MS + 10 * DAY_MS
    runs, ranges = all_due(hook(86_400), restored_ms + HOUR_MS, Cutoff(restored_ms, "restored"))
    assert runs == [NOON_MS + n * DAY_MS for n in range(1, 11)]
    assert ranges == []
    runs, ranges = all_due(hook(86_400), restored_ms + 2 * DAY_MS, Cutoff(restored_ms, "restored"))
    assert (len(runs), ranges) == (2, [(10, "missed_window")]), "nobody looked for so long"
