"""No edit or pause of a schedule with `shift` repeats a payment, or drops one silently."""

import pytest

from fencepost.runner.ids import format_timestamp
from tests.support.payroll import NEXT, PAYSLIPS, PREVIOUS, Payroll, closed, ms

TWO_DAYS_EARLIER = {"to": "previous", "days": 2}
MONTHLY = {"once": {"id": "salary", "per": "month"}}

BONUS = {"command": {"argv": ["bonus"]}}


@pytest.mark.parametrize(
    "edit",
    [
        closed(),
        {"shift": NEXT},
        {"shift": None, "exclude": None},
        {"cron": "0 10 25 * *"},
        {"timezone": "Europe/Lisbon"},
    ],
)
async def test_an_early_payment_is_not_repeated_after_an_edit(edit):
    payroll = await Payroll.declared(PREVIOUS, since="02-01", **closed("02-25"))
    payroll.live_until("02-24 09:30")
    await payroll.edit(**edit)
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([("02-25", "02-24")], {})


@pytest.mark.parametrize("idempotent", [False, None])
async def test_a_later_hour_does_not_repeat_an_early_payment_whose_holiday_was_withdrawn(idempotent):
    payroll = await Payroll.declared(PREVIOUS, since="02-01", idempotent=idempotent, **closed("02-25"))
    payroll.live_until("02-24 09:30")
    await payroll.edit(**closed())
    await payroll.edit(cron="0 17 25 * *")
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([("02-25", "02-24")], {})


@pytest.mark.parametrize("once", [{}, MONTHLY])
async def test_a_later_day_of_the_month_does_not_repeat_an_early_payment(once):
    payroll = await Payroll.declared(PREVIOUS, **once)
    payroll.live_until("01-24")
    await payroll.edit(cron="0 9 28 * *")
    payroll.live_until("03-01")
    assert payroll.payments == [("01-25", "01-23"), ("02-28", "02-27")]
    assert payroll.outstanding() == {}


@pytest.mark.parametrize(
    ("shift", "before", "after", "now", "paid"),
    [
        (NEXT, closed("02-25"), closed(), "02-25 09:30", "02-25 09:30"),
        (NEXT, closed("02-25"), closed(), "02-25 12:00", None),
        (NEXT, closed("02-25"), closed("02-25", "02-26"), "02-25 12:00", "02-27"),
        (PREVIOUS, closed(), closed("02-25"), "02-24 09:30", "02-24 09:30"),
        (PREVIOUS, closed(), closed("02-25"), "02-24 12:00", None),
        (PREVIOUS, closed("02-25"), closed(), "02-24 08:00", "02-25"),
        (NEXT, closed("02-25"), {"shift": PREVIOUS}, "02-25 08:00", None),
        (NEXT, closed("02-25"), {"shift": None, "exclude": None}, "02-25 09:30", "02-25 09:30"),
    ],
)
@pytest.mark.parametrize("more", [{}, {"end": "2030-01-01T00:00:00Z"}])
async def test_a_payday_that_was_still_to_come_is_placed_again(shift, before, after, now, paid, more):
    payroll = await Payroll.declared(shift, since="02-01", **before)
    payroll.live_until(now)
    await payroll.edit(**after, **more)
    payroll.live_until("03-01")
    expected = ([], {"02-25": "missed_window"}) if paid is None else ([("02-25", paid)], {})
    assert (payroll.payments, payroll.outstanding()) == expected


@pytest.mark.parametrize(
    "edit",
    [
        {"command": {"argv": ["fixed"]}},
        {"cron": "0 10 25 * *"},
        {"cron": "0 9 20 * *"},
        {"start": "2026-02-10T00:00:00Z"},
        {"name": "salary", "renamed_from": ["tick"], "cron": "0 10 25 * *"},
    ],
)
async def test_a_waiting_payday_survives_an_edit_and_gets_no_second_occurrence(edit):
    payroll = await Payroll.declared(NEXT, idempotent=None)
    payroll.live_until("01-25 09:30")
    await payroll.edit(**edit)
    await payroll.edit(retention_s=86_400 * 99)
    payroll.live_until("02-01")
    assert payroll.paid == {edit.get("name", "tick"): [("01-25", "01-26")]}


@pytest.mark.parametrize("edit", [{}, {"cron": "* * * * *", "start": "2026-03-01T00:00:00Z"}])
async def test_removing_shift_leaves_a_waiting_payday_outstanding(edit):
    payroll = await Payroll.declared(NEXT, PAYSLIPS | {"idempotent": True}, required=None)
    payroll.live_until("01-25 12:00")
    await payroll.edit(shift=None, force=True, **edit)
    payroll.live_until("02-01")
    assert (payroll.payments, payroll.outstanding()) == ([], {"01-25": "shift_removed"})
    assert not payroll.row().is_shifted
    await payroll.in_range("backfill", "01-25", include_skipped=True)
    assert payroll.paid["tick"] == payroll.paid["payslips"] == [("01-25", "02-01")]


async def test_deleting_a_schedule_leaves_a_waiting_payday_outstanding():
    payroll = await Payroll.declared(NEXT)
    payroll.live_until("01-25 12:00")
    await payroll.change("delete")
    await payroll.edit()
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([("02-25", "02-25")], {"01-25": "shift_removed"})


async def test_a_deleted_schedule_remembers_its_early_payment():
    payroll = await Payroll.declared(TWO_DAYS_EARLIER, since="02-01")
    payroll.live_until("02-24")
    await payroll.change("delete")
    await payroll.edit(shift=None)
    payroll.live_until("03-01")
    assert payroll.payments == [("02-25", "02-23")]


async def test_a_payday_that_would_move_into_the_past_keeps_its_former_time():
    payroll = await Payroll.declared(PREVIOUS, cron="0 9 28 * *", catch_up={"window_s": 86_400})
    payroll.live_until("01-23 12:00")
    await payroll.edit(cron="0 9 25 * *")
    payroll.live_until("02-01")
    assert (payroll.payments, payroll.outstanding()) == ([("01-28", "01-28")], {})


@pytest.mark.parametrize("is_created", [False, True])
@pytest.mark.parametrize(
    ("shift", "now", "later", "paid"),
    [
        (NEXT, "01-25 12:00", {}, []),
        (NEXT, "01-25 08:00", {}, [("01-25", "01-26")]),
        (PREVIOUS, "01-23 09:30", {}, []),
        (PREVIOUS, "01-23 09:30", {"shift": NEXT}, []),
        (PREVIOUS, "01-23 09:30", {"exclude": None}, [("01-25", "01-25")]),
        (PREVIOUS, "01-23 08:00", {}, [("01-25", "01-23")]),
    ],
)
async def test_a_new_shift_moves_only_what_is_still_to_come(is_created, shift, now, later, paid):
    payroll = await Payroll.declared(shift if is_created else None, since=now if is_created else "01-01")
    payroll.live_until(now)
    await payroll.edit(shift=shift)
    await payroll.edit(**later)
    payroll.live_until("02-01")
    assert (payroll.payments, payroll.outstanding()) == (paid, {})


@pytest.mark.parametrize("is_timed", [False, True])
@pytest.mark.parametrize(
    ("shift", "paused", "resumed", "paid", "is_outstanding"),
    [
        (NEXT, "01-24", "01-25 12:00", [("01-25", "01-26")], False),
        (NEXT, "01-24", "01-26 09:30", [], False),
        (NEXT, "01-25 12:00", "01-26 09:30", [], True),
        (PREVIOUS, "01-22", "01-23 09:30", [], True),
        (PREVIOUS, "01-22", "01-25 09:30", [], False),
        (PREVIOUS, "01-24", "01-24 12:00", [("01-25", "01-23")], False),
    ],
)
async def test_a_pause_excuses_a_payday_only_if_it_covers_both_times(
    is_timed, shift, paused, resumed, paid, is_outstanding
):
    payroll = await Payroll.declared(shift, PAYSLIPS)
    payroll.live_until(paused)
    await payroll.change("disable", **({"until": format_timestamp(ms(resumed))} if is_timed else {}))
    payroll.live_until(resumed)
    await payroll.change("enable")
    payroll.live_until("02-01")
    assert (payroll.payments, payroll.outstanding()) == (paid, {"01-25": "partly_paused"} if is_outstanding else {})
    assert list(payroll.outstanding("payslips")) == list(payroll.outstanding())
    await payroll.in_range("backfill", "01-25", include_skipped=is_outstanding)
    assert payroll.payments == payroll.paid["payslips"] == (paid or [("01-25", "02-01")])


@pytest.mark.parametrize(
    ("paused", "resumed", "owed"), [("01-25 12:00", "07-01", "01-25"), ("01-02", "07-24 12:00", "07-25")]
)
async def test_a_long_pause_leaves_only_the_payday_at_its_edge_outstanding(paused, resumed, owed):
    payroll = await Payroll.declared(NEXT if owed == "01-25" else PREVIOUS)
    payroll.live_until(paused)
    await payroll.change("disable")
    payroll.live_until(resumed)
    await payroll.change("enable")
    assert (payroll.payments, payroll.outstanding()) == ([], {owed: "partly_paused"})


@pytest.mark.parametrize(
    "edit", [closed(), closed() | {"shift": None}, closed() | {"shift": None, "cron": "0 9 25 1-12 *"}]
)
@pytest.mark.parametrize(("resumed", "outstanding"), [("02-25 12:00", {"02-25": "partly_paused"}), ("02-26 12:00", {})])
async def test_a_pause_must_cover_the_shifted_time_that_a_payday_had_at_its_start(edit, resumed, outstanding):
    payroll = await Payroll.declared(NEXT, since="02-01", **closed("02-25"))
    await payroll.change("disable")
    await payroll.edit(**edit)
    await payroll.edit(command={"argv": ["fixed"]})
    payroll.live_until(resumed)
    await payroll.change("enable")
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([], outstanding)


@pytest.mark.parametrize("catch_up", [False, True])
async def test_a_pause_is_not_judged_by_the_definition_of_an_earlier_one(catch_up):
    payroll = await Payroll.declared(NEXT, since="02-01", **closed("02-25"))
    await payroll.change("disable")
    await payroll.edit(**closed())
    await payroll.change("enable", catch_up=catch_up)
    await payroll.change("disable")
    payroll.live_until("02-25 12:00")
    await payroll.change("enable")
    assert (payroll.payments, payroll.outstanding()) == ([], {})


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_removal_in_a_pause_leaves_an_early_payday_outstanding(is_deleted):
    payroll = await Payroll.declared(PREVIOUS, *([] if is_deleted else [PAYSLIPS]))
    await payroll.change("disable")
    payroll.live_until("01-24")
    await (payroll.change("delete") if is_deleted else payroll.edit(shift=None))
    assert (payroll.payments, payroll.outstanding()) == ([], {"01-25": "shift_removed"})
    assert is_deleted or payroll.outstanding("payslips") == {"01-25": "not_succeeded"}


@pytest.mark.parametrize("catch_up", [False, True])
@pytest.mark.parametrize("edit", [closed(), {"shift": None}])
async def test_a_payday_that_an_edit_moves_out_of_a_pause_is_paid(catch_up, edit):
    payroll = await Payroll.declared(TWO_DAYS_EARLIER if "shift" in edit else PREVIOUS, since="02-01")
    await payroll.edit(**({} if "shift" in edit else closed("02-25")))
    await payroll.change("disable")
    payroll.live_until("02-24 12:00")
    await payroll.edit(**edit)
    await payroll.change("enable", catch_up=catch_up)
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([("02-25", "02-25")], {})


async def test_a_pause_does_not_excuse_a_payday_that_an_edit_moves_into_the_past():
    payroll = await Payroll.declared(PREVIOUS, since="02-01")
    payroll.live_until("02-24 12:00")
    await payroll.change("disable")
    await payroll.edit(**closed("02-25"))
    await payroll.edit(command={"argv": ["fixed"]})
    await payroll.change("enable")
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([], {"02-25": "partly_paused"})


async def test_a_dependant_that_leaves_shadow_mode_follows_a_waiting_payday():
    payroll = await Payroll.declared(NEXT, PAYSLIPS | {"shadow": True})
    payroll.live_until("01-25 12:00")
    payroll.others = (PAYSLIPS,)
    await payroll.edit()
    payroll.live_until("02-01")
    assert payroll.paid["payslips"] == [("01-25", "01-26")]


async def test_pruning_a_schedule_leaves_a_waiting_payday_outstanding():
    payroll = await Payroll.declared(NEXT)
    await payroll.apply(payroll.settings, source="file", set="hr")
    payroll.live_until("01-25 12:00")
    await payroll.apply(PAYSLIPS | {"after": None, "cron": "0 0 1 1 *"}, source="file", set="hr", prune="true")
    assert payroll.row().was_pruned
    assert payroll.outstanding() == {"01-25": "shift_removed"}


async def test_an_outstanding_occurrence_is_backfilled_although_its_date_is_excluded_by_now():
    payroll = await Payroll.declared(NEXT, since="02-01")
    payroll.jump_to("02-25 12:00")
    await payroll.edit(shift=None, **closed("02-25"))
    await payroll.in_range("backfill", "02-25", include_skipped=True)
    assert (payroll.payments, payroll.outstanding()) == ([("02-25", "02-25 12:00")], {})


async def test_a_dependant_that_is_created_while_a_payday_waits_records_that_it_was_missed():
    payroll = await Payroll.declared(NEXT, required=None)
    payroll.live_until("01-25 12:00")
    payroll.others = (PAYSLIPS,)
    await payroll.edit()
    payroll.jump_to("01-27")
    assert payroll.outstanding("payslips") == {"01-25": "not_succeeded"}


async def test_a_backfill_does_not_repeat_the_dates_that_waited_through_a_retiming_in_a_pause():
    payroll = await Payroll.declared(NEXT, cron="0 9 * * *", since="01-23 10:00")
    await payroll.change("disable")
    payroll.live_until("01-25 12:00")
    await payroll.edit(cron="0 23 * * *")
    payroll.live_until("01-26 09:30")
    await payroll.change("enable", catch_up=True)
    payroll.live_until("01-26 10:00")
    assert (await payroll.in_range("backfill", "01-23 10:00", "01-26 10:00"))["runs"] == []
    assert [nominal for nominal, _ in payroll.payments] == ["01-24", "01-25"]


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_waiting_payday_whose_period_is_paid_needs_nobody_when_it_is_removed(is_deleted):
    payroll = await Payroll.declared(NEXT, since="02-01", **MONTHLY)
    payroll.live_until("02-25 12:00")
    await payroll.edit(cron="0 17 25 * *", immediately=True)
    await payroll.edit(**closed("02-25"))
    payroll.live_until("02-25 20:00")
    await (payroll.change("delete") if is_deleted else payroll.edit(shift=None))
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([("02-25", "02-25")], {})
    assert payroll.record("02-25 17:00").reason == "period_held"


@pytest.mark.parametrize(("shift", "now"), [(NEXT, "01-25 12:00"), (PREVIOUS, "01-23 12:00")])
async def test_a_date_that_a_new_shift_left_unmoved_stays_so_at_a_later_hour(shift, now):
    payroll = await Payroll.declared(None, idempotent=None)
    payroll.live_until(now)
    await payroll.edit(shift=shift)
    await payroll.edit(cron="0 17 25 * *")
    payroll.live_until("02-01")
    assert (payroll.payments, payroll.outstanding()) == ([], {})


@pytest.mark.parametrize("returns", [False, True])
async def test_removing_shift_in_a_pause_makes_a_waiting_payday_outstanding_at_once(returns):
    payroll = await Payroll.declared(NEXT)
    payroll.live_until("01-25 12:00")
    await payroll.change("disable")
    await payroll.edit(shift=None)
    assert payroll.outstanding() == {"01-25": "shift_removed"}
    await payroll.edit(shift=NEXT if returns else None)
    await payroll.change("enable", catch_up=True)
    payroll.live_until("02-01")
    assert (payroll.payments, payroll.outstanding()) == ([], {"01-25": "shift_removed"})


async def test_a_stranded_payday_can_be_backfilled_at_once_although_shift_has_returned():
    payroll = await Payroll.declared(NEXT)
    payroll.live_until("01-25 12:00")
    await payroll.change("disable")
    await payroll.edit(shift=None)
    await payroll.edit(shift=NEXT)
    await payroll.change("enable", catch_up=True)
    payroll.live_until("01-25 13:00")
    await payroll.in_range("backfill", "01-25", include_skipped=True)
    payroll.live_until("02-01")
    assert (payroll.payments, payroll.outstanding()) == ([("01-25", "01-25 13:00")], {})


async def test_a_revival_keeps_the_coming_dates_that_a_new_shift_left_unmoved():
    """Created on Monday, Tuesday to Thursday run on their own dates, and Friday waits for them."""
    payroll = await Payroll.declared({"to": "previous", "days": 3}, cron="0 9 * * 1-5", since="02-02 12:00")
    await payroll.apply(payroll.settings, source="file", set="hr")
    payroll.live_until("02-03 12:00")
    await payroll.apply(PAYSLIPS | {"after": None, "cron": "0 0 1 1 *"}, source="file", set="hr", prune="true")
    assert payroll.row().was_pruned
    await payroll.edit()
    payroll.live_until("02-05 12:00")
    assert payroll.payments[:4] == [("02-03", "02-03"), ("02-04", "02-04"), ("02-05", "02-05"), ("02-06", "02-05")]


@pytest.mark.parametrize("is_paused", [False, True])
async def test_a_backfill_does_not_repeat_a_retimed_date_whose_early_run_is_pruned(is_paused):
    payroll = await Payroll.declared(PREVIOUS, retention_s=3_600, catch_up={"window_s": 600})
    payroll.live_until("01-24")
    if is_paused:
        await payroll.change("disable")
    payroll.live_until("01-25 10:00")
    payroll.prune_history()
    assert payroll.record("01-25") is None
    await payroll.edit(cron="0 23 25 * *")
    await payroll.change("enable")
    payroll.live_until("01-27")
    await payroll.in_range("backfill", "01-25 23:00")
    assert payroll.payments == [("01-25", "01-23")]


async def test_a_dependant_that_is_pruned_with_its_payroll_keeps_the_waiting_payday():
    payslips = PAYSLIPS | {"retention_s": 3_600, "catch_up": {"window_s": 600}}
    payroll = await Payroll.declared(NEXT, payslips)
    await payroll.apply(payroll.settings, payslips, source="file", set="hr")
    payroll.live_until("01-25 12:00")
    other = {"name": "other", "after": None, "cron": "0 0 1 1 *", "command": {"argv": ["other"]}}
    await payroll.apply(PAYSLIPS | other, source="file", set="hr", prune="true")
    assert payroll.outstanding("payslips") == {"01-25": "not_succeeded"}
    await payroll.edit()
    payroll.live_until("01-27")
    payroll.prune_history()
    await payroll.in_range("backfill", "01-25", include_skipped=True)
    assert payroll.paid["tick"] == payroll.paid["payslips"] == [("01-25", "01-27")]


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "cancel_previous"])
async def test_paydays_that_an_edit_makes_due_queue_behind_a_running_one(overlap):
    catch_up = {"policy": "all", "window": "3d"}
    payroll = await Payroll.declared(NEXT, since="02-04 12:00", cron="0 9 * * *", catch_up=catch_up, overlap=overlap)
    payroll.live_until("02-05", work=False)
    attempt = payroll.start()
    await payroll.edit(shift=PREVIOUS | {"days": 3})
    payroll.live_until("02-05 09:30", work=False)
    payroll.finish(attempt)
    payroll.work()
    assert [nominal for nominal, _ in payroll.payments] == ["02-05", "02-06", "02-07", "02-08", "02-09", "02-10"]
    assert payroll.outstanding() == {}


async def overdue_and_moved_back():
    """Return a paused payroll whose payday of 25 February was moved into the past, and then to its own date again."""
    payroll = await Payroll.declared(PREVIOUS, since="02-01")
    payroll.live_until("02-24 12:00")
    await payroll.change("disable")
    await payroll.edit(**closed("02-25"))
    await payroll.edit(command={"argv": ["fixed"]})
    await payroll.edit(**closed())
    return payroll


@pytest.mark.parametrize("catch_up", [False, True])
async def test_a_payday_that_is_no_longer_overdue_is_paid_on_its_day(catch_up):
    payroll = await overdue_and_moved_back()
    await payroll.edit(command={"argv": ["fixed again"]})
    await payroll.change("enable", catch_up=catch_up)
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([("02-25", "02-25")], {})


@pytest.mark.parametrize("is_second_pause", [False, True])
async def test_a_pause_leaves_out_a_payday_that_is_no_longer_overdue(is_second_pause):
    payroll = await overdue_and_moved_back()
    if is_second_pause:
        await payroll.change("enable")
        payroll.live_until("02-25 08:00")
        await payroll.change("disable")
    payroll.live_until("02-25 09:30")
    await payroll.change("enable")
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([], {})


@pytest.mark.parametrize("edit", [{}, {"shift": None}])
@pytest.mark.parametrize(("revived", "paid"), [("02-25 08:00", [("02-25", "02-25")]), ("02-25 09:30", [])])
async def test_a_removal_does_not_report_a_payday_that_is_no_longer_overdue(edit, revived, paid):
    payroll = await overdue_and_moved_back()
    await payroll.change("enable")
    await payroll.edit(**edit)
    await payroll.change("delete")
    assert payroll.outstanding() == {}
    payroll.clock.now_ms = ms(revived)
    await payroll.edit()
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == (paid, {})


@pytest.mark.parametrize(("resumed", "outstanding"), [("02-24 14:00", {"02-25": "restored"}), ("02-26", {})])
async def test_a_payday_that_an_edit_in_a_pause_has_placed_in_lost_history_never_runs(resumed, outstanding):
    payroll = await Payroll.declared(PREVIOUS, since="02-01")
    payroll.restore_at(payroll.back_up(), "02-24 12:00")
    payroll.live_until("02-24 13:00")
    await payroll.change("disable")
    await payroll.edit(**closed("02-25"))
    await payroll.edit(**closed())
    payroll.live_until(resumed)
    await payroll.change("enable")
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([], outstanding)


@pytest.mark.parametrize("returned", [PREVIOUS, NEXT])
@pytest.mark.parametrize("edited", ["01-23 12:00", "01-25 12:00"])
@pytest.mark.parametrize("exclude", [["sat,sun"], None])
async def test_a_stranded_payday_is_not_planned_again_after_a_second_removal_of_shift(returned, edited, exclude):
    payroll = await Payroll.declared(NEXT)
    payroll.live_until("01-23 12:00")
    await payroll.change("disable")
    await payroll.edit(shift=PREVIOUS)
    await payroll.edit(shift=None)
    payroll.live_until(edited)
    await payroll.edit(shift=returned)
    await payroll.edit(shift=None, exclude=exclude)
    await payroll.change("enable", catch_up=True)
    payroll.live_until("02-01")
    assert (payroll.payments, payroll.outstanding()) == ([], {"01-25": "shift_removed"})


async def test_a_payday_that_a_holiday_moves_into_the_past_waits_for_one_that_a_returning_shift_left_unmoved():
    payroll = await Payroll.declared(PREVIOUS, since="02-23 12:00", cron="0 9 24,26 2 *")
    await payroll.change("disable")
    await payroll.edit(shift=TWO_DAYS_EARLIER)
    await payroll.edit(shift=None)
    assert "it runs at its scheduled time" in str(await payroll.edit(shift=TWO_DAYS_EARLIER))
    await payroll.edit(**closed("02-25"))
    await payroll.change("enable")
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([("02-24", "02-24"), ("02-26", "02-24")], {})


@pytest.mark.parametrize("shift", [None, NEXT])
async def test_one_backfill_does_not_run_a_date_at_both_its_former_and_its_new_time(shift):
    payroll = await Payroll.declared(shift, since="02-02 12:00", cron="0 6 * * *")
    payroll.jump_to("02-03 08:00")
    await payroll.edit(cron="0 9 * * *")
    await payroll.change("disable")
    payroll.live_until("02-04 12:00")
    await payroll.change("enable")
    await payroll.in_range("backfill", "02-03 00:00", "02-04 12:00", include_skipped=True)
    assert [nominal for nominal, _ in payroll.payments] == ["02-03 06:00", "02-04"]
