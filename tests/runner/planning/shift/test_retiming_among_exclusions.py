"""A retiming while paydays are excluded holds back only a real repeat, also once those days are paid after all.

Every date that these tests pay is a weekday in 2026.
"""

import pytest

from tests.support.payroll import NEXT, Payroll, closed

REOPENINGS = pytest.mark.parametrize("reopening", [closed(), {"shift": NEXT}], ids=["withdrawn", "shifted"])


async def paid_dates(old, new, holidays, day, reopening):
    """Retime a payroll among holidays, and return the nominal dates that it pays in the first quarter."""
    payroll = await Payroll.declared(None, cron=f"0 9 {old} * *", **closed(*holidays))
    payroll.live_until(f"{day} 12:00")
    await payroll.edit(cron=f"0 9 {new} * *")
    await payroll.edit(**reopening)
    payroll.live_until("04-02")
    return [nominal for nominal, _ in payroll.payments]


@REOPENINGS
async def test_unpaid_months_are_not_held_back(reopening):
    paid = await paid_dates("23", "26", ["02-23", "02-26", "03-26"], "02-10", reopening)
    assert paid == ["01-23", "02-26", "03-26"]


@REOPENINGS
async def test_only_the_paid_month_is_held_back(reopening):
    assert await paid_dates("23", "26", ["02-26", "03-26"], "02-24", reopening) == ["01-23", "02-23", "03-26"]


@REOPENINGS
async def test_the_second_payday_of_a_month_is_not_held_back(reopening):
    paid = await paid_dates("2,23", "3,26", ["02-26"], "02-10", reopening)
    assert paid == ["01-02", "01-23", "02-02", "02-26", "03-03", "03-26"]


async def test_excluded_dates_do_not_make_the_next_month_a_repeat():
    payroll = await Payroll.declared(None, cron="0 9 23 * *", **closed("01-26", "02-23", "03-23"))
    payroll.live_until("02-10")
    payroll.live.contacts = None  # so that nothing warns of a missing worker
    assert not (await payroll.edit(cron="0 9 26 * *")).get("warnings")
    payroll.live_until("04-02")
    assert [nominal for nominal, _ in payroll.payments] == ["01-23", "02-26", "03-26"]
