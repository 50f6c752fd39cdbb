"""A dependant is neither paid twice nor lost across an adoption of `once`, a restore or retention."""

from msgspec import UNSET

from fencepost.runner.checkpoint.ops.schedule_ops import Prune
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After, CatchUp, Cron
from tests.support.checkpoint import spec
from tests.support.once import DAILY, MONTHLY, Payout, at

MONTH_END = Cron("0 6 28 * *")


def payment(**settings):
    return spec("payment", trigger=After("tick"), overlap="queue_all", **settings)


def loads_before(dependant):
    """Return the driver of a daily load. Its `paid` has only the launches of the dependant."""
    load = Payout.declared(once=UNSET, overlap="allow", catch_up=CatchUp(window_s=7 * 86_400))
    load.edit(dependant)
    return load


def finish_chain(load, run_id):
    """Let a load succeed, and then its payment if that may launch. Return the ID of the payment's run, if it has one."""
    load.pay(run_id)
    load.paid.pop()
    payment_id = getattr(load.record_at(load.run(run_id).scheduled_for_ms, "payment"), "run_id", None)
    return payment_id and load.pay(payment_id)


def prune_payment(load):
    schedule_id = queries.schedule_named(load.db, "demo", "payment").schedule_id
    return load.do(Prune(schedule_id, load.now_ms, 1_000)).detail["runs"]


def test_days_that_waited_for_their_upstream_do_not_settle_each_other_or_their_new_month():
    load = loads_before(payment())
    waiting = [load.due(1), load.due(2)]
    load.edit(payment(once=MONTHLY), trigger=MONTH_END)
    _, second_day = (finish_chain(load, each) for each in waiting)
    month = finish_chain(load, load.due(28))
    assert (load.paid, load.verdict(second_day), load.verdict(month)) == ([1], "outstanding", "outstanding")


def test_the_backfill_of_a_day_does_not_settle_its_new_month():
    payout = Payout.declared(required=True)
    payout.miss(1)
    payout.edit(once=MONTHLY, trigger=MONTH_END)
    (backfilled,) = payout.backfill(at(1, 6), include_skipped=True)
    payout.pay(backfilled)
    assert (payout.paid, payout.verdict(payout.due(28))) == ([1], "outstanding")


def test_a_dependant_that_gains_once_does_not_pay_a_month_that_a_restore_lost():
    load = loads_before(payment())
    load.now_ms = at(2, 7)
    load.restore()
    load.miss(1, 2, reason="restored")
    load.edit(payment(once=MONTHLY), trigger=MONTH_END)
    january = finish_chain(load, load.due(28))
    finish_chain(load, load.due(31 + 28))
    assert (load.paid, load.verdict(january)) == ([28], "outstanding")


def test_a_dependant_does_not_pay_a_day_whose_upstream_was_unfinished_in_the_backup():
    load = loads_before(payment(once=DAILY))
    load.due(1)
    load.now_ms = at(1, 7)
    load.restore()
    load.name = "payment"
    load.pay(load.trigger(1, 8))
    assert load.paid == []


def test_history_that_expires_while_the_upstream_runs_does_not_skip_the_dependant():
    load = loads_before(payment(retention_s=3_600))
    slow = load.due(1)
    finish_chain(load, load.due(2))
    load.now_ms = at(3)
    assert prune_payment(load) == 0
    finish_chain(load, slow)
    load.now_ms = at(4)
    assert (load.paid, prune_payment(load)) == ([2, 1], 2)


def test_history_that_expires_before_the_upstream_catches_up_does_not_skip_the_dependant():
    load = loads_before(payment(retention_s=3_600))
    finish_chain(load, load.due(1))
    load.now_ms = at(2, 9)
    assert prune_payment(load) == 1
    load.materialise(at(2, 6))
    finish_chain(load, load.record_at(at(2, 6)).run_id)
    assert load.paid == [1, 2]
