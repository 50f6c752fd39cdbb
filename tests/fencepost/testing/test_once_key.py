"""The key `once` through the Python client, judged by the dates that the task pays."""

from datetime import UTC, datetime

import pytest

import fencepost

DAILY = {"id": "payout", "per": "day"}
HOUR = 3_600


@pytest.fixture
def client():
    return fencepost.testing.Client(now=datetime(2026, 1, 5, tzinfo=UTC))


@pytest.fixture
def paid():
    payments = []

    @fencepost.task("pay")
    def pay(*, dry_run: bool = False):
        payments.append("test" if dry_run else "payment")

    return payments


def put(client, cron, **options):
    params = {"dry_run": {"default": False}}
    client.put_schedule("shop/pay", task="pay", cron=cron, once=DAILY, params=params, **options)


def states(client):
    return sorted((run.state, run.reason) for run in client.runs())


def test_a_later_time_on_a_paid_day_begins_on_the_next_day(client, paid):
    put(client, "0 6 * * *", required=True)
    client.advance(7 * HOUR)
    put(client, "0 8 * * *", required=True)
    client.advance(2 * HOUR)
    assert states(client) == [("Succeeded", None)]
    assert list(client.runs(outstanding=True)) == []
    client.advance(24 * HOUR)
    assert paid == ["payment", "payment"]


def test_a_test_run_makes_the_occurrence_outstanding_although_it_is_not_required(client, paid):
    put(client, "0 6 * * *")
    client.trigger("shop/pay", params={"dry_run": True}, period=client.now.date().isoformat())
    client.advance(7 * HOUR)
    assert paid == ["test"]
    assert [run.reason for run in client.runs(outstanding=True)] == ["period_held"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"cron": "0 6 * * *", "once": "day"}, 'such as { id = "payout", per = "day" }'),
        ({"cron": "0 6 * * *", "once": {"per": "day"}}, "both keys"),
        ({"cron": "0 6 * * *", "once": {"id": "payout", "per": "hour"}}, '"quarter" or "year"'),
        ({"manual": True, "once": DAILY}, "manual schedule"),
    ],
)
@pytest.mark.usefixtures("paid")
def test_a_mistake_is_refused_with_its_fix(client, options, message):
    with pytest.raises(fencepost.Refused) as raised:
        client.put_schedule("shop/pay", task="pay", **options)
    assert message in str(raised.value)


def test_a_schedule_that_was_never_due_knows_its_local_date(client, paid):
    client.advance(20 * HOUR)  # 05:00 on the 6th in Tokyo
    put(client, "0 6 * * *", timezone="Asia/Tokyo", required=True)
    client.trigger("shop/pay")
    client.advance(2 * HOUR)
    assert (paid, list(client.runs(outstanding=True))) == (["payment"], [])
    assert states(client) == [("Skipped", "period_held"), ("Succeeded", None)]
