"""Edits times and zones, and counts the payments by the local dates that the jobs receive."""

import pytest

from tests.support.bank import Bank
from tests.support.deployments import hourly

BERLIN, NEW_YORK, TOKYO = "Europe/Berlin", "America/New_York", "Asia/Tokyo"


def payment(cron=None, zone="UTC", **settings):
    trigger = {} if cron is None else {"cron": cron}
    return hourly("tick", "pay", **{"timezone": zone, "idempotent": False, "required": True} | trigger | settings)


def daily_from(origin, **settings):
    return payment(every="24h", origin=f"2026-{origin}:00Z", **settings)


@pytest.fixture
def bank(tmp_path):
    return Bank(tmp_path)


def edit(bank, old, time, new):
    """Run `old` until a time, and return what the apply of `new` prints. `--strict` must refuse it."""
    bank.deploy(file=[old])
    bank.run_until(time)
    bank.refused(file=[new], options="--strict")
    return bank.deploy(file=[new])


def days(first, last):
    return [f"01-{day:02}" for day in range(first, last + 1)]


MOVES = {
    "to the 28th": (payment("0 9 1 * *"), "01-26T12:00", payment("0 9 28 * *"), "03-01T12:00", ["01-01", "02-28"]),
    "to the 1st": (
        payment("0 9 28 * *"),
        "02-24T12:00",
        payment("0 9 1 * *"),
        "03-01T12:00",
        ["01-28", "02-28", "03-01"],
    ),
    "two months in one week": (
        payment("0 9 28 * *"),
        "01-29T12:00",
        payment("0 9 1 * *"),
        "02-01T12:00",
        ["01-28", "02-01"],
    ),
    "an earlier date": (
        payment("0 2 * * *"),
        "01-03T12:00",
        payment("0 21 * * *", NEW_YORK),
        "01-06T03:00",
        days(1, 5),
    ),
    "a date that has passed": (
        payment("0 20 * * *"),
        "01-03T16:00",
        payment("0 9 * * *", TOKYO),
        "01-05T01:00",
        days(1, 5),
    ),
    "east": (
        payment("@monthly"),
        "02-15T12:00",
        payment("@monthly", BERLIN),
        "04-01T12:00",
        ["02-01", "03-01", "04-01"],
    ),
    "west": (payment("@monthly"), "02-15T12:00", payment("@monthly", NEW_YORK), "03-01T12:00", ["02-01", "03-01"]),
    "an earlier origin": (
        daily_from("01-01T17:00"),
        "01-03T12:00",
        daily_from("01-01T09:00"),
        "01-05T12:00",
        days(1, 5),
    ),
    "a later origin": (daily_from("01-01T09:00"), "01-03T12:00", daily_from("01-01T22:00"), "01-05T23:00", days(1, 5)),
    "a future origin": (daily_from("01-01T20:00"), "01-02T21:00", daily_from("01-04T05:00"), "01-05T12:00", days(1, 5)),
    "a longer interval": (payment(every="6h"), "01-01T11:30", payment(every="7h"), "01-01T23:00", ["01-01"] * 3),
    "to an interval": (payment("0 1 * * *"), "01-02T20:00", payment(every="24h"), "01-04T23:00", days(1, 4)),
}


@pytest.mark.parametrize("move", MOVES.values(), ids=MOVES)
def test_each_local_period_is_paid_once_without_a_warning(bank, move):
    old, time, new, until, dates = move
    bank.deploy(file=[old])
    bank.run_until(time)
    assert "warning" not in bank.deploy(file=[new], options="--strict")
    assert (bank.run_until(until), bank.outstanding()) == (dates, [])


def test_two_dates_on_one_instant_are_refused_even_by_force(bank):
    bank.deploy(file=[payment("0 23 * * *")])
    bank.run_until("01-03T12:00")
    assert "--immediately" in bank.refused(file=[payment("0 0 * * *", BERLIN)], options="--force")
    assert "2026-01-03 loses" in bank.deploy(file=[payment("0 0 * * *", BERLIN)], options="--immediately")


def test_a_date_that_is_lost_to_the_zone_of_a_new_upstream_is_refused(bank):
    load = hourly("load", cron="0 5 * * *", timezone=TOKYO, idempotent=True, required=False)
    bank.deploy(file=[load, payment("0 20 * * *")])
    bank.advance(20, 24 + 16, work=True)
    assert "--immediately" in bank.refused(file=[load, hourly("tick", "pay", after="load")], options="--force")


def test_a_change_of_zone_that_keeps_every_date_gets_no_warning(bank):
    bank.deploy(file=[payment("0 9 * * *")])
    bank.run_until("01-02T12:00")
    bank.deploy(file=[payment("0 9 * * *", BERLIN)], options="--strict")
    assert bank.run_until("01-04T12:00") == days(1, 4)


@pytest.mark.parametrize("cron", ["0 9 * * *", "0 10 * * *"])
@pytest.mark.parametrize("settings", [{}, {"required": False}, {"idempotent": True}])
def test_a_future_start_that_drops_days_is_a_warning(bank, cron, settings):
    delayed = payment(cron, start="2026-01-05T00:00:00Z", **settings)
    warning = edit(bank, payment("0 9 * * *", **settings), "01-02T12:00", delayed)
    assert "2026-01-03 to 2026-01-04" in warning
    bank.deploy(file=[delayed], options="--strict")  # only the apply that causes it warns
    assert bank.run_until("01-05T12:00") == ["01-01", "01-02", "01-05"]


def test_a_start_warns_of_a_payment_that_runs_after_the_schedule(bank):
    payout = hourly("payout", after="tick", idempotent=False)
    load = payment("0 9 * * *", idempotent=True, required=False)
    bank.deploy(file=[load, payout])
    delayed = load | {"start": "2026-01-05T00:00:00Z"}
    assert "`start` removes" in bank.refused(file=[delayed, payout], options="--strict")


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (None, payment("0 9 * * *", start="2026-01-09T00:00:00Z")),
        (payment("0 9 * * *"), payment("0 9 * * *", start="2026-01-03T00:00:00Z")),
        (payment("0 9 * * *"), payment("0 15 * * *", start="2026-01-03T00:00:00Z")),
        (payment("0 9 * * mon-fri"), payment("0 15 * * mon-fri", start="2026-01-05T00:00:00Z")),
        (payment("0 9 1 * *"), payment("0 9 * * *", start="2026-02-01T00:00:00Z")),
        (payment("0 9 * * *"), payment("0 9 * * *", start="2026-01-09T00:00:00Z", idempotent=True, required=False)),
    ],
    ids=["new", "tomorrow", "avoids a repeat", "weekend", "next month", "other work"],
)
def test_a_start_that_drops_no_payment_gets_no_warning(bank, old, new):
    if old is not None:
        bank.deploy(file=[old])
        bank.run_until("01-02T12:00")  # a Friday
    bank.deploy(file=[new], options="--strict")
