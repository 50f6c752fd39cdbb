"""A schedule with `shift` runs each nominal date once, at its moved time."""

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.resolution_ops import ResolveRange
from tests.support.payroll import NEXT, PAYSLIPS, PREVIOUS, Payroll, closed, ms

DAILY = {"cron": "0 9 * * *"}


@pytest.mark.parametrize(("shift", "day"), [(NEXT, "01-26"), (PREVIOUS, "01-23")])
async def test_a_payday_on_a_sunday_moves_and_keeps_its_nominal_time(shift, day):
    payroll = await Payroll.declared(shift, PAYSLIPS)
    payroll.live_until("03-01")
    assert payroll.paid["tick"] == payroll.paid["payslips"] == [("01-25", day), ("02-25", "02-25")]
    assert payroll.moved("01-25") == payroll.moved("01-25", "payslips") == day
    assert payroll.moved("02-25") == "02-25"


async def test_days_move_every_date_further():
    payroll = await Payroll.declared({"to": "next", "days": 3}, cron="0 9 1 * *", **closed("01-01"))
    payroll.live_until("03-01")
    assert payroll.payments == [("01-01", "01-07"), ("02-01", "02-05")]


async def test_bounds_and_max_runs_count_nominal_times():
    payroll = await Payroll.declared(NEXT, end="2026-01-25T12:00:00Z")
    limited = await Payroll.declared(PREVIOUS, start="2026-01-25T00:00:00Z", max_runs=1)
    for each in (payroll, limited):
        each.live_until("04-01")
    assert (payroll.payments, limited.payments) == ([("01-25", "01-26")], [("01-25", "01-23")])


@pytest.mark.parametrize(("shift", "day"), [(NEXT, "01-26"), (PREVIOUS, "01-23")])
async def test_catch_up_counts_from_the_moved_time(shift, day):
    in_time, too_late = await Payroll.declared(shift), await Payroll.declared(shift, PAYSLIPS)
    in_time.jump_to(f"{day} 09:59")
    too_late.jump_to(f"{day} 10:01")
    assert in_time.payments == [("01-25", f"{day} 09:59")]
    too_late.live_until("02-01")
    assert (too_late.payments, too_late.outstanding()) == ([], {"01-25": "missed_window"})
    assert too_late.outstanding("payslips") == {"01-25": "not_succeeded"}


@pytest.mark.parametrize(("shift", "day"), [(NEXT, "01-26"), (PREVIOUS, "01-23")])
async def test_a_run_without_a_worker_expires_by_its_moved_time(shift, day):
    payroll = await Payroll.declared(shift, jitter_ms=60_000)
    payroll.live_until(f"{day} 09:59", work=False)
    assert ms(day) <= payroll.record("01-25").not_before_ms <= ms(f"{day} 09:01")
    assert payroll.outstanding() == {}
    payroll.live_until(f"{day} 10:01", work=False)
    assert payroll.outstanding() == {"01-25": "missed_window"}


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "cancel_previous", "allow"])
@pytest.mark.parametrize(
    ("shift", "day", "dates"),
    [(NEXT, "01-05", ["01-03", "01-04", "01-05"]), (PREVIOUS, "01-02", ["01-02", "01-03", "01-04"])],
)
async def test_occurrences_of_one_day_all_run_in_order_however_long_they_take(overlap, shift, day, dates):
    payroll = await Payroll.declared(shift, PAYSLIPS | {"overlap": overlap}, **DAILY, overlap=overlap)
    payroll.live_until(f"{day} 08:00")
    payroll.paid.clear()
    payroll.jump_to(f"{day} 09:30", work=False)  # `latest` catches up the whole day
    running = []
    for hour in range(11, 24, 2):
        while attempt := payroll.start():
            running.append(attempt)
        assert len(running) <= 2, "one of each schedule"
        payroll.live_until(f"{day} {hour}:00", work=False)
        if running:
            payroll.finish(running.pop(0))
    for name in ("tick", "payslips"):
        assert [nominal for nominal, _ in payroll.paid[name]] == dates
        assert payroll.outstanding(name) == {}


async def test_occurrences_of_one_day_queue_behind_an_unknown_run():
    payroll = await Payroll.declared(NEXT, **DAILY, since="01-02 00:00")
    payroll.live_until("01-02", work=False)
    attempt = payroll.start()
    assert payroll.live.commit(LoseOp(*attempt, why="worker_out_of_contact")).kind != "denied"
    payroll.live_until("01-05 20:00")
    payroll.finish(attempt)
    payroll.work()
    assert [nominal for nominal, _ in payroll.payments] == ["01-02", "01-03", "01-04", "01-05"]


async def test_an_interval_keeps_its_order_across_a_dst_change():
    interval = {"cron": None, "every_s": 86_400, "origin": "2026-10-23T09:00:00Z", "timezone": "Europe/Berlin"}
    payroll = await Payroll.declared(NEXT, since="10-23 10:00", **interval)
    payroll.live_until("10-26 23:00")
    # Saturday's 11:00 is an hour later than Sunday's and Monday's 10:00.
    assert payroll.payments == [(nominal, "10-26 10:00") for nominal in ("10-24", "10-25", "10-26")]
    assert payroll.moved("10-25") == "10-26 10:00"


@pytest.mark.parametrize("required", [None, False])
@pytest.mark.parametrize("shift", [NEXT, PREVIOUS])
async def test_an_occurrence_without_a_business_day_is_outstanding_and_can_be_backfilled(shift, required):
    payroll = await Payroll.declared(shift, required=required, exclude=["2026-01-24..2026-03-28"], cron="0 9 25 2,4 *")
    payroll.live_until("05-01")
    assert (payroll.payments, payroll.outstanding()) == ([("04-25", "04-25")], {"02-25": "no_business_day"})
    await payroll.in_range("backfill", "02-25", include_skipped=True)
    assert (payroll.payments[1:], payroll.outstanding()) == ([("02-25", "05-01")], {})


async def test_an_occurrence_without_a_business_day_delays_no_other():
    shift = {"to": "previous", "days": 3}
    payroll = await Payroll.declared(shift, cron="0 9 4,5 3 *", exclude=["2026-01-20..2026-03-01"])
    payroll.live_until("04-01")
    assert (payroll.payments, payroll.outstanding()) == ([("03-05", "03-02")], {"03-04": "no_business_day"})


async def test_a_backfill_and_a_resolution_judge_the_past_by_the_moved_time():
    waiting, missed = await Payroll.declared(NEXT), await Payroll.declared(PREVIOUS, PAYSLIPS)
    waiting.live_until("01-25 12:00")
    refusal = await waiting.in_range("backfill", "01-25", force=True)
    assert refusal["status"] == 422
    assert "it is shifted to 2026-01-26T09:00:00Z" in refusal["detail"]
    assert (await waiting.in_range("resolve/range", "01-25", outcome="done"))["status"] == 409
    waiting.live_until("02-01")
    assert waiting.payments == [("01-25", "01-26")]

    missed.jump_to("01-23 12:00")
    await missed.in_range("backfill", "01-25", include_skipped=True)
    missed.live_until("02-01")
    assert missed.paid["tick"] == missed.paid["payslips"] == [("01-25", "01-23 12:00")]
    assert missed.moved("01-25") == missed.moved("01-25", "payslips") == "01-23"


@pytest.mark.parametrize("is_paused", [False, True])
async def test_a_payday_is_resolved_before_its_nominal_time(is_paused):
    payroll = await Payroll.declared(PREVIOUS)
    if is_paused:
        await payroll.change("disable")
    payroll.jump_to("01-23 09:30" if is_paused else "01-23 12:00")
    assert (await payroll.in_range("resolve/range", "01-25", outcome="done"))["changed"]
    await payroll.edit(exclude=None)
    await payroll.change("enable", catch_up=True)
    payroll.live_until("02-01")
    assert (payroll.payments, payroll.outstanding()) == ([], {})


async def test_a_paused_payday_that_waits_cannot_be_resolved():
    payroll = await Payroll.declared(NEXT)
    await payroll.change("disable")
    payroll.live_until("01-25 12:00")
    assert (await payroll.in_range("resolve/range", "01-25", outcome="done"))["status"] == 409

    # The API refuses first, to give its own advice, so the state machine is asked directly.
    row, at_ms = payroll.row(), ms("01-25")
    request = ResolveRange(
        Operation("olga", payroll.key(), "paid by hand"),
        "demo",
        "tick",
        "done",
        first_ms=at_ms,
        last_ms=at_ms,
        schedule_revision=row.definition_revision,
        instants=(at_ms,),
        unplanned_after_ms=row.watermark_ms,
        due_until_ms=at_ms - 1,
    )
    result = payroll.live.commit(request)
    assert (result.kind, result.reason) == ("refused", "not_planned")
    assert payroll.record("01-25") is None


async def test_retention_neither_drops_a_waiting_payday_nor_repeats_an_early_one():
    for shift, day in ((NEXT, "01-26"), (PREVIOUS, "01-23")):
        payroll = await Payroll.declared(shift, retention_s=3_600, keep=1)
        for now in ("01-23 20:00", "01-25 20:00", "01-26 08:00", "01-28"):
            payroll.live_until(now)
            payroll.prune_history()
            await payroll.edit(retention_s=3_600 + len(payroll.payments) + ms(now) % 997)
        assert payroll.record("01-25") is None
        assert (await payroll.in_range("backfill", "01-25"))["runs"] == []
        assert payroll.payments == [("01-25", day)]


async def test_once_counts_the_nominal_period():
    payroll = await Payroll.declared(PREVIOUS, cron="0 9 1 * *", once={"id": "salary", "per": "month"}, since="01-02")
    payroll.live_until("04-02")
    assert payroll.payments == [("02-01", "01-30"), ("03-01", "02-27"), ("04-01", "04-01")]
    assert payroll.outstanding() == {}


async def test_a_missed_webhook_is_redelivered_before_its_nominal_time():
    payroll = await Payroll.declared_webhook(PREVIOUS, deadline_s=60)
    payroll.jump_to("01-23 12:00", work=False)
    reply = await payroll.post("redeliver", {"endpoint": "demo/bank", "since": "2026-01-01T00:00:00Z"})
    assert payroll.moved("01-25") == "01-23", reply
    assert payroll.record("01-25").not_before_ms <= payroll.clock.now_ms


async def test_an_occurrence_that_an_edit_adds_to_a_day_queues_behind_its_run():
    payroll = await Payroll.declared(PREVIOUS, cron="0 9 23,26 * *")
    payroll.live_until("01-23", work=False)
    attempt = payroll.start()
    await payroll.edit(**closed("01-26"))
    payroll.live_until("01-23 09:30")
    payroll.live_until("01-23 15:00")
    payroll.finish(attempt)
    payroll.work()
    assert payroll.payments == [("01-23", "01-23"), ("01-26", "01-23 15:00")]
