"""The state machine refuses what a planner must never propose under `shift`, and the owner proposes none of it."""

import asyncio

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.shift import Shift
from fencepost.runner.calendar.pinned_zone import decode_pin, offset_at
from fencepost.runner.calendar.zone_cutover import first_offsets
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete, EndPause, Materialise, Moved, SetEnabled
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp
from fencepost.runner.planning.due_schedules import zone_pins
from fencepost.runner.schedule_spec import Cron, Missed
from tests.support.clock import simulate
from tests.support.payroll import NEXT, PREVIOUS, Payroll, ms
from tests.support.rows import NOON_MS
from tests.support.runner import operation, running, tick, voter


def plan(payroll, nominal, moved):
    row = payroll.row()
    times = UNSET if moved is None else (Moved(ms(moved)),)
    return Materialise(
        row.schedule_id, row.definition_revision, row.watermark_ms, ms(nominal), (), (ms(nominal),), moved=times
    )


@pytest.mark.parametrize(
    ("nominal", "moved", "reason"),
    [("01-25", None, "stale_plan"), ("01-25", "01-26", "not_yet"), ("03-25", "01-25", "not_yet")],
)
async def test_a_plan_needs_moved_times_that_have_passed(nominal, moved, reason):
    payroll = await Payroll.declared(NEXT)
    payroll.live_until("01-25 12:00")
    assert payroll.live.commit(plan(payroll, nominal, moved)).reason == reason


async def test_a_plan_cannot_run_what_a_restore_lost():
    payroll = await Payroll.declared(PREVIOUS)
    await payroll.change("disable")
    payroll.restore_at(payroll.back_up(), "01-24")
    await payroll.change("enable", catch_up=True)
    assert payroll.live.commit(plan(payroll, "01-25", "01-23")).reason == "restored"
    await payroll.edit(exclude=None)
    payroll.clock.now_ms = ms("01-25")
    assert payroll.live.commit(plan(payroll, "01-25", "01-25")).reason == "restored"


async def test_a_plan_leaves_an_occurrence_that_has_a_record():
    payroll = await Payroll.declared(PREVIOUS)
    payroll.live_until("01-24")
    payroll.db.execute("UPDATE schedules SET watermark_ms = ?", (ms("01-22"),))
    payroll.live.machine.clear_caches()
    missed = (Missed(ms("01-25"), ms("01-25"), 1, "missed_window"),)
    assert (
        payroll.live.commit(replace(plan(payroll, "01-25", None), due=(), moved=(), missed=missed)).detail["missed"]
        == 0
    )


@pytest.mark.parametrize("kind", ["apply", "delete", "enable", "end_pause"])
async def test_a_change_that_was_not_replanned_is_refused(kind):
    payroll = await Payroll.declared(NEXT)
    await payroll.change("disable", until=format_timestamp(ms("01-25 10:00")))
    payroll.clock.now_ms, row = ms("01-25 12:00"), payroll.row()
    request = Operation("olga", payroll.key(), kind)
    op = {
        "apply": Apply(request, (), (replace(row.spec, trigger=Cron("0 9 26 * *")),)),
        "delete": Delete(request, "demo", "tick"),
        "enable": SetEnabled(request, "demo", "tick", enabled=True),
        "end_pause": EndPause(row.schedule_id),
    }[kind]
    assert payroll.live.commit(op).reason == "stale_plan"
    assert payroll.row() == row


@pytest.mark.parametrize(("shift", "now"), [(NEXT, "01-25 12:00"), (PREVIOUS, "01-23 12:00")])
async def test_new_tzdata_does_not_move_the_nominal_time_of_a_waiting_or_early_payday(shift, now):
    payroll = await Payroll.declared(shift, timezone="Africa/Abidjan")
    payroll.live_until(now)
    await payroll.edit(keep=100)
    outdated = first_offsets("Etc/GMT-2", ms(now)).replace("Etc/GMT-2", "Africa/Abidjan")
    row = replace(payroll.row(), zone_offsets=outdated)
    (pin,) = zone_pins([row], queries.head(payroll.db), ms(now)).values()
    periods = decode_pin("Africa/Abidjan", pin.offsets).periods
    assert [offset_at(periods, ms(each) // 1_000) for each in ("01-25", "02-25")] == [7_200, 0]


def test_edits_that_arrive_together_are_each_replanned():
    """Noon is on a Sunday, so the occurrence of 12:01 waits for Monday."""

    async def scenario():
        one = voter()
        async with running(one):
            payday = replace(tick(), trigger=Cron("1 12 * * *"), exclude=("sun",), shift=Shift("next"))
            await one.apply(payday)
            await asyncio.sleep(90)
            pause = SetEnabled(operation("pause"), "demo", "tick", enabled=False, until_ms=NOON_MS + 120_000)
            results = await asyncio.gather(
                one.apply(replace(payday, trigger=Cron("2 12 * * *")), key="k2"),
                one.runner.submit(pause),
                one.apply(replace(payday, trigger=Cron("3 12 * * *")), key="k3"),
            )
            assert [each.kind for each in results] == ["done"] * 3
            await asyncio.sleep(180)
            assert one.runs() == []
            await one.apply(replace(payday, exclude=()), key="k4")
            await asyncio.sleep(1)
            # These edits have no review, and so no cutover.
            assert [run.scheduled_for_ms for run in one.runs()] == [NOON_MS + 60_000, NOON_MS + 180_000]

    simulate(scenario)
