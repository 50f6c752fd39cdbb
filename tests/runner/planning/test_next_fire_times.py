"""Planning a thousand schedules does bounded work per turn, however expensive their calendars are."""

import asyncio
import gc
import sqlite3
from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import Any

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Materialise
from fencepost.runner.checkpoint.records import Run, Schedule, SkipRange
from fencepost.runner.checkpoint.tables.schedules.planned import Need
from fencepost.runner.owner.quarantine import plan_key, quarantine_key
from fencepost.runner.planning import due_schedules
from fencepost.runner.planning.next_fire_times import MAX_COMPUTED, MAX_DUE, NextFireTimes
from fencepost.runner.schedule_spec import Cron, Every
from tests.support.clock import simulate
from tests.support.costs import on_each_call
from tests.support.fake_node import FakeLog
from tests.support.rows import NOON_MS, schedule, spec
from tests.support.runner import Voter, operation, running, tick, trigger_run, voter

RARE = Cron("0 0 29 2 */7")


@pytest.fixture
def looks(monkeypatch: pytest.MonkeyPatch) -> list[None]:
    """Count looks into the calendar for the next instant of a schedule."""
    looked: list[None] = []

    def counted(*asked: object) -> object:
        looked.append(None)
        return original(*asked)

    original = due_schedules.next_occurrence
    monkeypatch.setattr(due_schedules, "next_occurrence", counted)
    return looked


def test_a_fire_time_is_recomputed_only_when_definition_or_watermark_changes(looks: list[None]) -> None:
    fire_times = NextFireTimes()
    fire_times.queue_all({"s1": "demo"})
    assert not fire_times.complete
    assert fire_times.schedules_to_read(NOON_MS) == ("s1",)
    assert fire_times.compute([schedule()]) == []
    assert fire_times.complete
    assert (fire_times.earliest_ms, len(looks)) == (NOON_MS + 1_000, 1)
    fire_times.compute([schedule(revision=9)])
    assert len(looks) == 1, "neither moved"
    fire_times.compute([schedule(watermark_ms=NOON_MS + 1_000)])
    assert (fire_times.earliest_ms, len(looks)) == (NOON_MS + 2_000, 2)
    fire_times.invalidate(["s1"])
    assert (fire_times.earliest_ms, fire_times.complete) == (None, False)
    fire_times.compute([schedule(enabled=False)])
    assert (fire_times.known, fire_times.complete) == ({}, True)


def test_a_turn_reads_the_most_overdue_and_the_next_queued_schedules() -> None:
    rows = [schedule(f"s{n:04}", Every(1 + n)) for n in range(MAX_DUE + 10)]
    fire_times = NextFireTimes()
    fire_times.queue_all({row.schedule_id: "demo" for row in rows})
    for slice_ in _batches(rows):
        assert fire_times.schedules_to_read(NOON_MS) == tuple(row.schedule_id for row in slice_)
        fire_times.compute(slice_)
    assert fire_times.schedules_to_read(NOON_MS) == ()
    assert fire_times.schedules_to_read(NOON_MS + 3_000) == ("s0000", "s0001", "s0002")
    assert len(fire_times.schedules_to_read(NOON_MS + 3_600_000)) == MAX_DUE
    fire_times.invalidate(["s0000"])
    assert fire_times.schedules_to_read(NOON_MS + 2_000) == ("s0001", "s0000"), (
        "what was changed stands in line, not among the due"
    )


def _batches(rows: list[Schedule]) -> list[tuple[Schedule, ...]]:
    return [tuple(rows[at : at + MAX_COMPUTED]) for at in range(0, len(rows), MAX_COMPUTED)]


def _count_calls(work: Callable[[], object]) -> int:
    calls: list[None] = []
    with on_each_call(lambda: calls.append(None)):
        work()
    return len(calls)


@pytest.mark.parametrize("has_planned_others", [False, True])
def test_a_pulse_touches_only_due_schedules(*, has_planned_others: bool) -> None:
    """A takeover plans schedules as it computes them, and so not in the order of their timers."""
    calls = []
    for size in (100, 1_000):
        fire_times = NextFireTimes()
        for n in range(size):
            is_due = n < 3 or has_planned_others
            fire_times.compute([schedule(f"s{n}", Every(10 + min(n, 3) if is_due else 3_600))])
        for n in range(3, size) if has_planned_others else ():
            fire_times.compute([schedule(f"s{n}", Every(13), watermark_ms=NOON_MS + 39_000)])
        assert fire_times.earliest_ms == NOON_MS + 10_000
        assert fire_times.schedules_to_read(NOON_MS + 30_000) == ("s0", "s1", "s2")
        calls.append(_count_calls(partial(fire_times.schedules_to_read, NOON_MS + 30_000)))
    assert calls[0] == calls[1]


def test_quarantined_schedules_do_not_hide_the_others() -> None:
    rows = [schedule(f"s{n:04}", Every(1)) for n in range(MAX_DUE)] + [schedule("late", Every(9))]
    fire_times = NextFireTimes()
    for row in rows:
        fire_times.compute([row])
    now_ms = NOON_MS + 10_000
    assert "late" not in fire_times.schedules_to_read(now_ms)
    for _ in range(2):
        assert fire_times.schedules_to_read(now_ms, lambda one: one != "late") == ("late",)
    assert len(fire_times.schedules_to_read(now_ms)) == MAX_DUE, "they are due still"


def test_a_plans_quarantine_key_is_its_schedules_plan_key() -> None:
    plan = Materialise("s1", schedule_revision=5, after_ms=1, until_ms=2, missed=(), due=())
    assert quarantine_key(plan) == plan_key("s1")


def test_a_schedule_has_one_timer_however_often_it_changes() -> None:
    fire_times = NextFireTimes()
    fire_times.compute([schedule("s0", Every(1))])
    for n in range(100):
        fire_times.invalidate(["s1"])
        fire_times.compute([schedule("s1", Every(3_600), watermark_ms=NOON_MS + n)])
    assert fire_times.soonest(NOON_MS + 7_200_000, 10, None) == ["s0", "s1"]


def test_each_compute_call_is_bounded(looks: list[None]) -> None:
    rows = [schedule(f"s{n}", RARE) for n in range(3 * MAX_COMPUTED)]
    fire_times = NextFireTimes()
    fire_times.queue_all({row.schedule_id: "demo" for row in rows})
    for turn in range(1, 4):
        assert not fire_times.complete
        fire_times.compute(rows)
        assert len(looks) == turn * MAX_COMPUTED
    assert fire_times.complete


def test_a_missing_time_zone_is_reported_once() -> None:
    bad = schedule("s2", Cron("* * * * *"), timezone="Mars/Base")
    fire_times = NextFireTimes()
    fire_times.queue_all({"s2": "demo"})
    ((schedule_id, fault),) = fire_times.compute([bad])
    assert schedule_id == "s2"
    assert "Mars/Base" in fault
    assert (fire_times.compute([bad]), fire_times.complete, fire_times.earliest_ms) == ([], True, None)


async def grown(log: FakeLog, *specs: schedule_spec.ScheduleSpec) -> None:
    """Let a first owner apply the schedules, and go."""
    first = voter(log)
    async with running(first):
        assert (await first.apply(*specs)).kind == "done"


def shares(two: Voter, looks: list[None], first_turn: Callable[[], None] = lambda: None) -> list[int]:
    """Read as the real node does, without giving way, and count the looks into the calendar at each turn's read."""
    seen: list[int] = []

    async def read(query: Callable[[sqlite3.Connection], Any]) -> Any:
        if two.runner.is_owner:
            seen.append(len(looks))
            if len(seen) == 1:
                first_turn()
        return query(two.log.db)

    two.node.read = read
    return seen


def most(seen: list[int]) -> int:
    return max(after - before for before, after in pairwise(seen))


def rare_schedules() -> list[schedule_spec.ScheduleSpec]:
    return [spec(f"rare{n}", RARE, schedule_id=f"id{n:04}") for n in range(1_000)]


def test_a_new_owner_computes_fire_times_in_slices_while_serving(looks: list[None]) -> None:
    async def story() -> None:
        log = FakeLog()
        await grown(log, *rare_schedules()[1:], tick("tick"))
        two = voter(log, name="node2")
        looks.clear()
        asked: list[asyncio.Task[str]] = []
        answered_at: list[int] = []

        def ask() -> None:
            asked.append(asyncio.get_running_loop().create_task(trigger_run(two)))
            asked[0].add_done_callback(lambda _: answered_at.append(len(looks)))

        seen = shares(two, looks, ask)
        async with running(two):
            await asyncio.sleep(0.5)
            assert two.runner.owned is not None
            assert two.runner.owned.fire_times.complete
            assert most(seen) <= 2 * MAX_COMPUTED
            assert answered_at[0] < 1_000 <= len(looks), "a caller is answered before the calendar is known"
            assert await asked[0]
            epoch = two.runner.epoch
            await asyncio.sleep(3)
            assert two.runner.epoch == epoch
            assert any(isinstance(row, SkipRange) for row in two.runs()), "what falls due is decided: it overlaps"

    simulate(story)


def test_the_event_loop_runs_between_slices(looks: list[None]) -> None:
    async def story() -> None:
        log = FakeLog()
        await grown(log, *rare_schedules())
        two = voter(log, name="node2")
        looks.clear()
        beats: list[int] = []

        def beat() -> None:
            beats.append(len(looks))
            if two.runner.owned is not None and not two.runner.owned.fire_times.complete:
                asyncio.get_running_loop().call_soon(beat)

        shares(two, looks, beat)
        async with running(two):
            await asyncio.sleep(0.5)
        assert most(beats) <= 2 * MAX_COMPUTED
        assert beats[-1] == 1_000

    simulate(story)


def test_an_occurrence_due_before_fire_times_are_computed_is_not_missed(looks: list[None]) -> None:
    async def story() -> None:
        log = FakeLog()
        names = [f"t{n:04}" for n in range(400)]
        await grown(log, *(tick(name, every_s=3_600, schedule_id=name) for name in names))
        two = voter(log, name="node2")
        two.clock.step_ms += 3_601_000
        async with running(two):
            await asyncio.sleep(3)
        made = Counter(row.schedule for row in _planned(two))
        assert made == Counter(names), "each once"
        assert all(row.scheduled_for_ms == _planned(two)[0].scheduled_for_ms for row in _planned(two))
        assert looks

    simulate(story)


def test_a_bulk_edit_after_a_takeover_waits_for_fire_times(looks: list[None]) -> None:
    async def story() -> None:
        log = FakeLog()
        names = [f"t{n:04}" for n in range(300)]
        await grown(log, *(tick(name, every_s=60, schedule_id=name) for name in names))
        two = voter(log, name="node2")
        two.clock.step_ms += 61_000
        looks.clear()
        edit = Apply(operation("k2"), (), tuple(tick(name, every_s=61, schedule_id=name) for name in names))
        asked: list[asyncio.Task[Any]] = []
        seen = shares(two, looks, lambda: asked.append(asyncio.get_running_loop().create_task(two.runner.submit(edit))))
        async with running(two):
            await asyncio.sleep(0.5)
            result = await asked[0]
            assert {each["outcome"] for each in result.detail["schedules"]} == {"changed"}
            assert most(seen) <= 2 * MAX_COMPUTED
            await asyncio.sleep(1)
        assert Counter(row.schedule for row in _planned(two)) == Counter(names), "what was due is on record, once"

    simulate(story)


def test_committing_a_plan_causes_no_recomputation(looks: list[None]) -> None:
    async def story() -> None:
        one = voter()
        async with running(one):
            await one.apply(*(spec(f"rare{n}", RARE, schedule_id=f"id{n:04}") for n in range(200)))
            await one.apply(tick("tick", every_s=1), key="k2")
            await asyncio.sleep(0.5)
            looks.clear()
            await asyncio.sleep(10)
            skipped = sum(row.count for row in one.runs() if isinstance(row, SkipRange))
            assert len(_planned(one)) + skipped >= 9
            assert looks == [], "a plan tells what comes after it"

    simulate(story)


def _planned(one: Voter) -> list[Run]:
    return [row for row in one.runs() if isinstance(row, Run) and row.trigger_id is None]


def test_hidden_namespaces_do_not_use_up_the_limit_of_upcoming_schedules():
    fire_times = NextFireTimes()
    for name, at_ms in (("hidden", 1), ("own", 2)):
        fire_times.store(name, due_schedules.NextFireTime(name, True, 1, 0, at_ms, Need("default", "command")))
    assert fire_times.soonest(10, 1, None) == ["hidden"]
    assert fire_times.soonest(10, 1, {"own"}) == ["own"]


@pytest.mark.parametrize(("count", "expected"), [(6, [3, 3, 0]), (7, [3, 3, 1])])
def test_a_new_owner_lists_schedules_in_pages(monkeypatch, count, expected):
    pages, queue_all = [], NextFireTimes.queue_all

    def record_page(self, namespaces, **options):
        pages.append(len(namespaces))
        queue_all(self, namespaces, **options)

    async def scenario():
        log = FakeLog()
        await grown(log, *(spec(f"s{n}", Every(3_600), schedule_id=f"id{n}") for n in range(count)))
        for module in ("turn", "turn_view"):
            monkeypatch.setattr(f"fencepost.runner.owner.{module}.MAX_LISTED", 3)
        monkeypatch.setattr(NextFireTimes, "queue_all", record_page)
        successor = voter(log, name="node2")
        async with running(successor):
            await asyncio.sleep(0.5)
            assert len(successor.runner.owned.fire_times.known) == count

    simulate(scenario)
    assert pages == expected


def test_fire_times_give_the_garbage_collector_nothing_to_examine():
    """Replacing an object starts no collection, so the next one would examine those of a whole burst."""
    fire_times, need = NextFireTimes(), Need("default", "command")
    gc.collect(0)
    for n in range(500):
        fire_times.store(f"s{n}", due_schedules.NextFireTime("demo", True, 1, 0, n, need))
    assert len(gc.get_objects(generation=0)) < 100
