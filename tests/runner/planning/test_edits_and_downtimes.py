"""The calendar cases of project/behaviour.md: edits, tzdata changes, downtime and jitter."""

import asyncio
from typing import Literal
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from fencepost.runner import schedule_spec
from fencepost.runner.calendar import zones
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.records import Run, Schedule, SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp
from fencepost.runner.planning.due_schedules import next_fire_time_of, plan_due
from tests.support.clock import simulate
from tests.support.fake_node import CLUSTER_ID, FakeLog
from tests.support.in_memory import InMemory
from tests.support.rows import MINUTE_MS, NOON_MS, spec
from tests.support.rows import schedule as schedule_row
from tests.support.runner import Voter, running, voter

HOUR_MS, DAY_MS = 60 * MINUTE_MS, 24 * 60 * MINUTE_MS
NEXT_MORNING_MS = NOON_MS - 12 * HOUR_MS + DAY_MS  # 2026-03-30T00:00Z


def planned(one: Voter) -> list[str]:
    return [
        format_timestamp(row.scheduled_for_ms) for row in one.runs() if isinstance(row, Run) and row.scheduled_for_ms
    ]


def stored(one: Voter) -> Schedule:
    found = queries.schedule_named(one.log.db, "demo", "tick")
    assert found is not None
    return found


def later(log: FakeLog, at_ms: int) -> Voter:
    found = voter(log, name="node2")
    found.clock.step_ms += at_ms - found.clock.wall_ms()
    return found


def test_c17a_a_zone_change_fires_nothing_and_the_next_occurrence_uses_the_new_zone() -> None:
    """Daily at 12:05 in UTC; at 12:00 it becomes 12:05 in Ho Chi Minh City (+07), which was at 05:05Z today."""

    async def scenario() -> None:
        one = voter(log := FakeLog())
        async with running(one):
            await one.apply(spec("tick", schedule_spec.Cron("5 12 * * *")))
            await asyncio.sleep(5)
            await one.apply(spec("tick", schedule_spec.Cron("5 12 * * *"), timezone="Asia/Ho_Chi_Minh"), key="k2")
            await asyncio.sleep(6 * 60)
            assert one.runs() == [], "neither at the edit nor at 12:05Z"
            assert next_fire_time_of(stored(one)).next_ms == NEXT_MORNING_MS + 5 * HOUR_MS + 5 * MINUTE_MS
        two = later(log, NEXT_MORNING_MS + 5 * HOUR_MS + 4 * MINUTE_MS)
        async with running(two):
            await asyncio.sleep(62)
            assert planned(two) == ["2026-03-30T05:05:00Z"]

    simulate(scenario)


def test_c17b_new_tzdata_moves_future_occurrences_and_repeats_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Daily at 14:01 in Berlin, which is 12:01Z; then Berlin has no summer time any more, and it is 13:01Z."""

    async def scenario() -> None:
        one = voter(log := FakeLog())
        async with running(one):
            await one.apply(spec("tick", schedule_spec.Cron("1 14 * * *"), timezone="Europe/Berlin", overlap="allow"))
            await asyncio.sleep(65)
            assert planned(one) == ["2026-03-29T12:01:00Z"]
            assert next_fire_time_of(stored(one)).next_ms == NOON_MS + DAY_MS + MINUTE_MS
        monkeypatch.setattr(zones, "zone", lambda _: ZoneInfo("Etc/GMT-1"))
        two = later(log, NOON_MS + HOUR_MS + 2 * MINUTE_MS)
        async with running(two):
            await asyncio.sleep(5)
            assert planned(two) == ["2026-03-29T12:01:00Z"]
            assert next_fire_time_of(stored(two)).next_ms == NOON_MS + DAY_MS + HOUR_MS + MINUTE_MS

    simulate(scenario)


def test_c17c_committed_occurrences_are_never_recomputed(monkeypatch: pytest.MonkeyPatch) -> None:
    log = FakeLog()

    async def scenario() -> None:
        one = voter(log)
        async with running(one):
            await one.apply(spec("tick", schedule_spec.Cron("* * * * *"), timezone="Europe/Berlin", exclude=("sat",)))
            await asyncio.sleep(150)
            assert len(one.runs()) == 2

    simulate(scenario)

    def unknown(name: str) -> ZoneInfo:
        raise AssertionError(f"a follower looked up {name}")

    monkeypatch.setattr(zones, "zone", unknown)
    follower = InMemory()
    machine = Checkpoint(CLUSTER_ID)
    machine.create(follower)
    for command in log.commands:
        machine.apply(follower, ops.encode(command))
    machine.flush(follower)
    for table in ("runs", "skips", "schedules"):
        rows = f"SELECT * FROM {table}"
        assert follower.execute(rows).fetchall() == log.db.execute(rows).fetchall()


@pytest.mark.parametrize(("policy", "minutes"), [("all", [1, 2, 3, 4]), ("latest", [4]), ("none", [])])
def test_c21_runs_after_downtime_follow_the_catch_up_policy(
    policy: Literal["all", "latest", "none"], minutes: list[int]
) -> None:
    """Minutely until 12:04, down from 12:00:30 to 12:05:30."""

    async def scenario() -> None:
        one = voter(log := FakeLog())
        async with running(one):
            minutely = spec(
                "tick",
                schedule_spec.Cron("* * * * *"),
                end_ms=NOON_MS + 4 * MINUTE_MS,
                overlap="allow",
                catch_up=schedule_spec.CatchUp(3_600, policy),
            )
            await one.apply(minutely)
            await asyncio.sleep(30)
        two = later(log, NOON_MS + 5 * MINUTE_MS + 30_000)
        async with running(two):
            await asyncio.sleep(5)
            runs = [row for row in two.runs() if isinstance(row, Run)]
            assert [row.scheduled_for_ms for row in runs] == [NOON_MS + n * MINUTE_MS for n in minutes]
            assert all(row.caught_up == policy for row in runs)
            assert all(row.created_ms - (row.scheduled_for_ms or 0) > MINUTE_MS for row in runs), "late, and it says so"
            skipped = [(row.count, row.reason) for row in two.runs() if isinstance(row, SkipRange)]
            assert skipped == ([(4 - len(minutes), "missed_window")] if len(minutes) < 4 else [])

    simulate(scenario)


def starts_of(row: Schedule, count: int, step_ms: int, leaders: int) -> list[tuple[int, int]]:
    """Let owners that follow each other plan so many slots, each from the stored watermark; instant and start of each."""
    found: list[tuple[int, int]] = []
    for n in range(count):
        now_ms = NOON_MS + (n + 1) * step_ms + n % leaders  # each owner looks a little later than the one before
        ((plan, _),) = plan_due([row], {row.schedule_id: next_fire_time_of(row)}, now_ms, 10)
        found += zip(plan.due, plan.starts_ms, strict=True)
        assert plan.missed == ()
        row = replace(row, watermark_ms=plan.until_ms)
    return found


def jittered(name: str, trigger: schedule_spec.Cron | schedule_spec.Every, jitter_ms: int) -> Schedule:
    return replace(schedule_row(name, trigger), spec=spec(name, trigger, jitter_ms=jitter_ms))


def test_c26_jitter_makes_neither_more_nor_fewer_runs() -> None:
    found = starts_of(jittered("s1", schedule_spec.Cron("0 * * * *"), 120_000), 1_000, HOUR_MS, 1)
    assert [at_ms for at_ms, _ in found] == [NOON_MS + (n + 1) * HOUR_MS for n in range(1_000)]
    assert all(0 <= start_ms - at_ms <= 120_000 for at_ms, start_ms in found)
    assert len({start_ms - at_ms for at_ms, start_ms in found}) > 900, "each has a delay of its own"


def test_c28_jitter_does_not_accumulate_and_is_per_schedule_under_any_leader() -> None:
    one, again, other = (
        starts_of(jittered(name, schedule_spec.Every(60), 20_000), 1_000, MINUTE_MS, leaders)
        for name, leaders in (("s1", 4), ("s1", 1), ("s2", 4))
    )
    for found in (one, other):
        assert [at_ms for at_ms, _ in found] == [NOON_MS + (n + 1) * MINUTE_MS for n in range(1_000)]
        assert all(0 <= start_ms - at_ms <= 20_000 for at_ms, start_ms in found)
    assert one == again
    assert sum(mine == theirs for (_, mine), (_, theirs) in zip(one, other, strict=True)) < 10


def test_restored_daily_schedules_do_not_starve_a_frequent_one(monkeypatch):
    """A schedule with nothing due must not stay among the `MAX_DUE` that each turn plans."""
    monkeypatch.setattr("fencepost.runner.planning.next_fire_times.MAX_DUE", 2)

    async def scenario():
        one = voter(log := FakeLog())
        async with running(one):
            daily = [spec(f"daily{n}", schedule_spec.Cron("1 12 * * *")) for n in range(2)]
            await one.apply(*daily, spec("tick", schedule_spec.Cron("*/5 * * * *")))
        log.restore(NOON_MS + 4 * MINUTE_MS)
        two = later(log, NOON_MS + 5 * MINUTE_MS - 5_000)
        async with running(two):
            await asyncio.sleep(10)
            assert planned(two) == ["2026-03-29T12:05:00Z"]

    simulate(scenario)
