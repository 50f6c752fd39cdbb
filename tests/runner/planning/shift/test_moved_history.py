"""Restores and clock rewinds, under which a run's nominal time does not tell when it started."""

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.states.attempt_numbers import PER_GENERATION, next_attempt_number
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schema import NEXT_ATTEMPT
from fencepost.runner.planning.due_schedules import plan_before_edit
from fencepost.worker.protocol import Finish
from tests.support.payroll import NEXT, PAYSLIPS, PREVIOUS, Payroll, closed, ms


async def test_a_waiting_payday_runs_after_a_restore():
    payroll = await Payroll.declared(NEXT, PAYSLIPS)
    payroll.restore_at(payroll.back_up(), "01-25 12:00")
    payroll.live_until("02-01")
    assert payroll.paid["tick"] == payroll.paid["payslips"] == [("01-25", "01-26")]


async def test_an_early_payment_that_a_restore_lost_needs_force():
    payroll = await Payroll.declared(PREVIOUS, PAYSLIPS)
    backup = payroll.back_up()
    payroll.live_until("01-23 09:10")
    payroll.restore_at(backup, "01-23 09:20")
    payroll.live_until("01-23 09:30")
    await payroll.edit(exclude=None)
    payroll.live_until("02-01")
    assert payroll.outstanding() == {"01-25": "restored"}
    assert (await payroll.in_range("backfill", "01-25", include_skipped=True))["runs"] == []
    assert payroll.payments == [("01-25", "01-23")]
    await payroll.in_range("backfill", "01-25", force=True)  # the driver checks that its attempt has a new number
    assert (len(payroll.payments), len(payroll.paid["payslips"])) == (2, 1)


@pytest.mark.parametrize(
    ("in_backup", "lost"),
    [({"shift": PREVIOUS}, closed("02-25")), ({"shift": None}, {"shift": {"to": "previous", "days": 1}})],
)
async def test_a_payday_that_a_later_apply_places_in_lost_history_never_catches_up(in_backup, lost):
    payroll = await Payroll.declared(**in_backup, since="02-01")
    backup = payroll.back_up()
    await payroll.edit(**lost)
    payroll.live_until("02-24 09:10")
    payroll.restore_at(backup, "02-24 09:20")
    await payroll.edit(**lost)
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([("02-25", "02-24")], {"02-25": "restored"})


@pytest.mark.parametrize("catch_up", [False, True])
async def test_a_schedule_that_is_paused_in_the_backup_may_have_paid(catch_up):
    payroll = await Payroll.declared(PREVIOUS)
    await payroll.change("disable")
    backup = payroll.back_up()
    await payroll.change("enable")
    payroll.live_until("01-23 09:10")
    payroll.restore_at(backup, "01-23 09:20")
    await payroll.edit(exclude=None)
    await payroll.change("enable", catch_up=catch_up)
    payroll.live_until("02-01")
    assert (await payroll.in_range("backfill", "01-25", include_skipped=True))["runs"] == []
    assert payroll.payments == [("01-25", "01-23")]


async def test_a_missed_payday_in_the_backup_may_have_been_backfilled():
    payroll = await Payroll.declared(PREVIOUS)
    payroll.jump_to("01-23 12:00")
    backup = payroll.back_up()
    await payroll.in_range("backfill", "01-25", include_skipped=True)
    payroll.restore_at(backup, "01-23 13:00")
    assert (await payroll.in_range("backfill", "01-25", include_skipped=True))["runs"] == []


@pytest.mark.parametrize(("shift", "now", "day"), [(NEXT, "01-25 12:00", "01-26"), (PREVIOUS, "01-22", "01-23")])
async def test_a_rewind_brings_back_the_paydays_that_the_wrong_clock_missed(shift, now, day):
    payroll = await Payroll.declared(shift, PAYSLIPS)
    payroll.live_until(now)
    payroll.jump_to("06-10")
    await payroll.edit(command={"argv": ["fixed"]})
    payroll.rewind_to(now)
    payroll.live_until("03-01")
    assert payroll.paid["tick"] == payroll.paid["payslips"] == [("01-25", day), ("02-25", "02-25")]
    assert payroll.outstanding() == payroll.outstanding("payslips") == {}


@pytest.mark.parametrize("is_pruned", [False, True])
async def test_a_rewind_neither_repeats_an_early_payment_nor_blames_it_on_the_clock(is_pruned):
    payroll = await Payroll.declared(PREVIOUS, PAYSLIPS, catch_up={"window_s": 86_400})
    payroll.live_until("01-23 12:00")
    payroll.jump_to("06-10")
    if is_pruned:
        payroll.prune_history()
        assert payroll.record("01-25") is None
    payroll.rewind_to("01-23 12:00")
    payroll.live_until("03-01")
    await payroll.in_range("backfill", "01-25", include_skipped=True)
    assert payroll.paid["tick"] == payroll.paid["payslips"] == [("01-25", "01-23"), ("02-25", "02-25")]


@pytest.mark.parametrize(("shift", "now", "wrong"), [(NEXT, "01-25 12:00", "01-26"), (PREVIOUS, "01-22", "01-23")])
async def test_a_payment_under_the_wrong_clock_is_not_repeated(shift, now, wrong):
    payroll = await Payroll.declared(shift)
    payroll.live_until(now)
    payroll.jump_to(wrong)
    payroll.rewind_to(now)
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([("01-25", wrong), ("02-25", "02-25")], {})


async def test_a_rewind_leaves_a_pending_run_that_is_rightly_early():
    payroll = await Payroll.declared(PREVIOUS)
    payroll.live_until("01-23 09:50", work=False)
    await payroll.edit(keep=100)
    payroll.rewind_to("01-23 09:10")
    payroll.live_until("01-23 09:11")
    assert payroll.payments == [("01-25", "01-23 09:10")]


async def test_a_rewind_keeps_the_period_of_a_lost_early_payment_held():
    settings = {"cron": "0 9 1 * *", "once": {"id": "salary", "per": "month"}, "since": "01-02"}
    payroll = await Payroll.declared(PREVIOUS, **settings)
    payroll.restore_at(payroll.back_up(), "01-30 12:00")
    payroll.live_until("01-31")
    payroll.jump_to("02-10")
    await payroll.edit(keep=100)
    payroll.rewind_to("01-31")
    payroll.live_until("02-02")
    assert payroll.db.execute("SELECT role FROM period_records WHERE last_day LIKE '2026-02%'").fetchall() == [
        ("possible",)
    ]


async def test_a_success_that_a_worker_reports_after_a_restore_stops_a_forced_backfill():
    payroll = await Payroll.declared(PREVIOUS)
    backup = payroll.back_up()
    payroll.live_until("01-23", work=False)
    run_id, n = payroll.start()
    payroll.restore_at(backup, "01-23 09:20")
    payroll.live_until("01-23 09:30")
    report = Finish(run_id=run_id, attempt=n, incarnation="a", ledger="l", ended_ms=ms("01-23 09:25"), succeeded=True)
    payroll.live.commit(ReportOp("w1", report))
    assert (await payroll.in_range("backfill", "01-25", force=True))["runs"] == []


async def test_a_webhook_that_a_restore_lost_is_sent_again_under_a_new_attempt_number():
    payroll = await Payroll.declared_webhook(PREVIOUS)
    payroll.restore_at(payroll.back_up(), "01-24 12:00")
    payroll.live_until("01-24 12:01", work=False)
    run = payroll.record("01-25")
    proposed = payroll.db.execute(f"SELECT {NEXT_ATTEMPT} FROM runs").fetchone()[0]
    assert proposed == next_attempt_number(queries.head(payroll.db), run, ()) == PER_GENERATION + 1


WEEKDAYS_LATER = {"shift": {"to": "next", "days": 5}, "cron": "0 9 * * 1-5", "since": "02-02 00:00"}
"""Monday 2 February and each later weekday is paid a week after its date."""


@pytest.mark.parametrize("wrong", ["02-11 12:00", "02-11", "02-09"])
async def test_a_rewind_brings_back_paydays_whose_dates_all_precede_the_corrected_time(wrong):
    payroll = await Payroll.declared(**WEEKDAYS_LATER)
    payroll.live_until("02-07")
    payroll.jump_to(wrong)
    early = dict(payroll.payments)
    payroll.rewind_to("02-07")
    payroll.live_until("02-17")
    expected = {f"02-{day:02}": f"02-{day + 7:02}" for day in (2, 3, 4, 5, 6, 9, 10)}
    assert (sorted(payroll.payments), payroll.outstanding()) == (sorted((expected | early).items()), {})


@pytest.mark.parametrize("is_paused", [False, True])
async def test_a_dependant_follows_the_paydays_that_a_rewind_brings_back(is_paused):
    payroll = await Payroll.declared(WEEKDAYS_LATER["shift"], PAYSLIPS, cron="0 9 * * 1-5", since="02-02 00:00")
    payroll.live_until("02-07")
    payroll.jump_to("02-11")
    for path in ("disable", "enable") if is_paused else ():
        await payroll.change(path, name="payslips")
    payroll.rewind_to("02-07")
    payroll.live_until("02-17")
    assert len(payroll.payments) == 7
    assert (payroll.paid["payslips"], payroll.outstanding("payslips")) == (payroll.payments, {})


async def test_a_rewind_does_not_repeat_a_waiting_payday_whose_early_run_is_pruned():
    payroll = await Payroll.declared(**WEEKDAYS_LATER, keep=1)
    payroll.live_until("02-07")
    payroll.jump_to("02-11")
    payroll.live_until("02-12 12:00")
    payroll.prune_history()
    assert payroll.record("02-04") is None
    payroll.rewind_to("02-07")
    payroll.live_until("02-13 12:00")
    assert [nominal for nominal, _ in payroll.payments] == ["02-04", "02-05", "02-02", "02-06"]
    assert payroll.outstanding()["02-03"] == "missed_window"


async def _missed_after_a_restore():
    """Restore on Sunday while its payday waits, and let Monday pass without a payment."""
    payroll = await Payroll.declared(NEXT, PAYSLIPS)
    payroll.restore_at(payroll.back_up(), "01-25 12:00")
    payroll.jump_to("01-26 15:00")
    return payroll


async def test_a_payday_that_is_missed_after_a_restore_needs_no_force():
    payroll = await _missed_after_a_restore()
    await payroll.edit(command={"argv": ["fixed"]})
    await payroll.in_range("backfill", "01-25", include_skipped=True)
    assert payroll.paid["tick"] == payroll.paid["payslips"] == [("01-25", "01-26 15:00")]


@pytest.mark.parametrize("doubt", ["second restore", "lost definition"])
async def test_a_payday_that_is_missed_after_a_restore_can_come_into_doubt(doubt):
    payroll = await _missed_after_a_restore()
    if doubt == "second restore":
        payroll.restore_at(payroll.back_up(), "01-26 16:00")
    else:
        await payroll.edit(exclude=None)
    reply = await payroll.in_range("backfill", "01-25", include_skipped=True)
    assert ([each["why"] for each in reply["left"]], payroll.payments) == (["restored"], [])


@pytest.mark.parametrize(("edit", "payments"), [({"keep": 100}, [("01-25", "01-26 15:00")]), ({"exclude": None}, [])])
async def test_an_edit_in_a_freeze_after_a_restore_decides_whether_its_skip_needs_force(monkeypatch, edit, payments):
    payroll = await Payroll.declared(NEXT)
    payroll.restore_at(payroll.back_up(), "01-25 12:00")
    assert "status" not in await payroll.post("freeze", {})
    payroll.clock.now_ms = ms("01-26 15:00")
    commit = payroll.live.commit

    def plan_and_commit(op):
        """As the owner does, replan an edit first, and then commit it after the plan of what is due."""
        for plan in plan_before_edit(payroll.row(), queries.head(payroll.db), payroll.clock.now_ms)[0]:
            assert commit(plan).kind == "done"
        return commit(op)

    with monkeypatch.context() as patch:
        patch.setattr(payroll.live, "commit", plan_and_commit)
        await payroll.edit(**edit)
    assert payroll.record("01-25").reason == "frozen"
    assert "status" not in await payroll.post("unfreeze", {})
    await payroll.in_range("backfill", "01-25", include_skipped=True)
    assert payroll.payments == payments


async def test_a_payday_that_a_restored_pause_does_not_excuse_may_have_been_paid():
    payroll = await Payroll.declared(PREVIOUS)
    await payroll.change("disable")
    payroll.restore_at(payroll.back_up(), "01-24")
    await payroll.change("enable")
    assert (payroll.payments, payroll.outstanding()) == ([], {"01-25": "restored"})


async def test_a_restored_pause_does_not_excuse_a_payday_that_an_apply_moves_to_before_it():
    payroll = await Payroll.declared(NEXT)
    payroll.live_until("01-25 12:00")
    await payroll.change("disable")
    payroll.restore_at(payroll.back_up(), "01-27")
    await payroll.edit(exclude=None)
    await payroll.change("enable")
    payroll.live_until("02-01")
    assert (payroll.payments, payroll.outstanding()) == ([], {"01-25": "restored"})


async def test_a_new_shift_does_not_promise_a_payday_that_it_places_in_lost_history():
    payroll = await Payroll.declared(None, since="02-01")
    payroll.restore_at(payroll.back_up(), "02-24 09:20")
    warnings = (await payroll.edit(shift={"to": "previous", "days": 1}))["warnings"]
    (warning,) = (each for each in warnings if "the occurrence of 2026-02-25" in each)
    assert "2026-02-25T09:00:00Z may have run before the cluster was restored" in warning


async def test_a_rename_after_a_restore_warns_of_the_waiting_paydays_that_it_skips():
    payroll = await Payroll.declared(None, since="01-19 00:00", cron="0 9 * * mon-fri")
    payroll.live_until("01-22 00:00")
    await payroll.edit(shift={"to": "previous", "days": 3})  # later paydays wait for the 26th, which does not move
    payroll.live_until("01-22 12:00")
    payroll.restore_at(payroll.back_up(), "01-23 06:00")
    payroll.live_until("01-23 12:00")
    warnings = "\n".join((await payroll.edit(name="wages", renamed_from="tick"))["warnings"])
    payroll.live_until("01-27")
    assert payroll.outstanding("wages") == {"01-26": "restored", "01-27": "restored", "01-28": "missed_window"}
    for day in ("01-26", "01-27", "01-28"):
        assert f"the occurrence of 2026-{day}T09:00:00Z" in warnings


async def test_a_payday_that_a_new_shift_places_in_lost_history_is_outstanding_after_a_pause():
    payroll = await Payroll.declared(None, since="02-01")
    payroll.restore_at(payroll.back_up(), "02-24 09:20")
    await payroll.change("disable")
    await payroll.edit(shift={"to": "previous", "days": 1})
    await payroll.change("enable")
    payroll.live_until("03-01")
    assert (payroll.payments, payroll.outstanding()) == ([], {"02-25": "restored"})


async def test_the_retention_of_a_dependant_does_not_pass_a_waiting_payday():
    payslips = PAYSLIPS | {"retention_s": 3_600, "catch_up": {"window_s": 600}}
    payroll = await Payroll.declared(NEXT, payslips)
    payroll.live_until("01-26 08:00")
    payroll.prune_history()
    payroll.live_until("01-27")
    assert payroll.paid.get("payslips") == [("01-25", "01-26")]


async def test_a_refused_backfill_does_not_shift_a_payday_behind_one_that_has_been_paid():
    payroll = await Payroll.declared(NEXT, since="01-24", cron="0 13 * * *")
    payroll.live_until("01-26 14:00")
    await payroll.edit(**closed("01-26"), cron="0 5 * * *")
    refusal = await payroll.in_range("backfill", "01-26 00:00", "01-27 06:00")
    assert "2026-01-27T05:00:00Z" in refusal["detail"]
    assert "2026-01-27T13:00:00Z" not in refusal["detail"]
