"""The definitions that the key `shift` accepts and refuses."""

from datetime import UTC, datetime

import pytest

import fencepost

PREVIOUS = {"to": "previous"}
PAYDAY = {"cron": "0 9 25 * *", "exclude": ["sat,sun"], "shift": PREVIOUS}


@pytest.fixture
def client():
    fencepost.task("pay")(lambda: None)
    return fencepost.testing.Client(now=datetime(2027, 1, 4, tzinfo=UTC))


def put(client, **changes):
    options = {key: value for key, value in (PAYDAY | changes).items() if value is not None}
    return client.put_schedule("shop/pay", task="pay", **options)


@pytest.mark.parametrize(
    "changes",
    [
        {"cron": "0 9 15,L * *", "shift": {"to": "next", "days": 20}},
        {"cron": "0 9 * * *", "exclude": ["sat 00:00-24:00", "2027-12-24..2028-01-02"]},
        {"cron": None, "trigger": [{"cron": "0 9 30 * *"}, {"cron": "0 9 L 2 *"}]},
        {"cron": None, "every": "2w", "origin": "2027-01-08T09:00"},
        {"cron": None, "at": ["2027-01-30T09:00", "2027-07-30T09:00"], "timezone": "Europe/Berlin"},
    ],
)
def test_a_schedule_with_one_time_of_day_takes_shift(client, changes):
    put(client, **changes)
    expected = (PAYDAY | changes)["shift"]
    (stored,) = (each.shift for each in client.schedules())
    assert (stored.to, stored.days) == (expected["to"], expected.get("days", 0))


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"shift": "previous"}, 'such as { to = "previous" }'),
        ({"shift": {"days": 2}}, "a table with `to`"),
        ({"shift": {"to": "following"}}, 'expected "previous" or "next"'),
        ({"shift": {"to": "next", "days": -1}}, "use 0 to 20, and `to` for the direction"),
        ({"shift": {"to": "next", "days": 21}}, "use 0 to 20"),
        ({"cron": "0 9,17 25 * *"}, "allows several; write one hour and one minute"),
        ({"cron": "0,30 0 9 25 * *"}, "allows several"),
        ({"cron": None, "every": "36h"}, "not a whole number of days"),
        ({"cron": None, "trigger": [{"cron": "0 9 5 * *"}, {"cron": "0 8 6 * *"}]}, "at 08:00:00 and at 09:00:00"),
        ({"cron": None, "at": ["2027-01-30T09:00", "2027-01-30T10:00"]}, "at 09:00:00 and at 10:00:00 in UTC"),
        ({"cron": None, "trigger": [{"cron": "0 9 5 * *"}, {"at": "2027-06-04T09:00"}]}, "both would run; remove"),
        ({"cron": None, "trigger": [{"cron": "0 9 5 * *"}, {"every": "7d"}]}, "`every` beside another trigger"),
        ({"exclude": ["sat,sun", "fri 12:00-24:00"]}, "'fri 12:00-24:00' excludes part of a day"),
        ({"dst_fold": "both"}, 'use "first" or "last"'),
        ({"dst_gap": "skip"}, "would drop an occurrence"),
        ({"cron": None, "exclude": None, "manual": True}, "runs only manually"),
        ({"cron": None, "exclude": None, "after": "load"}, "runs after 'load'"),
    ],
)
def test_anything_else_is_refused_with_its_reason(client, changes, message):
    with pytest.raises(fencepost.Refused) as raised:
        put(client, **changes)
    assert message in str(raised.value)


@pytest.mark.parametrize(
    ("day", "exclude", "to", "expected"),
    [
        (14, "sat,sun", "next", "2027-03-15T02:30:00-04:00"),
        (14, "sat,sun", "previous", "2027-03-12T02:30:00-05:00"),
        (13, "sat", "next", "2027-03-14T03:00:00-04:00"),
    ],
)
def test_a_job_and_its_dependant_get_the_real_offset_when_either_time_is_in_a_dst_gap(day, exclude, to, expected):
    received = []

    def record(run: fencepost.Run, step: str) -> None:
        received.append((step, run.shifted_to.isoformat()))

    fencepost.task("record")(record)
    with fencepost.testing.Client(now=datetime(2027, 3, 1, tzinfo=UTC)) as client:
        times = {"cron": f"30 2 {day} * *", "timezone": "America/New_York", "exclude": [exclude], "shift": {"to": to}}
        client.put_schedule("shop/pay", task="record", args={"step": "pay"}, **times)
        client.put_schedule("shop/report", task="record", args={"step": "report"}, after="pay")
        client.advance("20d")
    assert received == [("pay", expected), ("report", expected)]
