"""The local time that a task receives from the real scheduler, through DST changes, edits, reruns and backfills."""

import re
from datetime import UTC, date, datetime, timedelta

import pytest

import fencepost
from fencepost import testing
from fencepost.models.schedules import BACKFILL_SCHEDULE, BackfillBody
from fencepost.runner.calendar import zones
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.states.zone_history import MAX_FORMER_ZONES
from tests.support.processes import ROOT

LONDON = {"cron": "30 0 * * *", "timezone": "Europe/London"}
TOKYO = {"cron": "30 0 * * *", "timezone": "Asia/Tokyo"}
DAY = timedelta(days=1)


class Billing:
    """A cluster whose tasks record their local times, by schedule."""

    def __init__(self, now="2026-07-01T12:00Z"):
        self.client = testing.Client(now=datetime.fromisoformat(now))
        self.seen = {}
        self.run_ids = []
        self.is_failing = False

        @fencepost.task("bill")
        def bill(run: fencepost.Run, name: str):
            self.run_ids.append(run.id)
            self.seen.setdefault(name, []).append(run.local_time.isoformat(timespec="minutes"))
            assert (run.instant.tzinfo, run.instant) == (UTC, run.local_time)
            if self.is_failing:
                raise ConnectionError

    def put(self, name="bill", **options):
        self.client.put_schedule(f"shop/{name}", task="bill", args={"name": name}, **options)

    def backfill(self, first, last, name="bill", **options):
        body = BackfillBody(namespace="shop", name=name, first=f"{first}:00Z", last=f"{last}:00Z", **options)
        self.client._run(self.client._operations.retrier.change(BACKFILL_SCHEDULE.call(body), None))
        self.client.advance()

    def rerun(self, run_id, **options):
        self.client.rerun(run_id, succeeded=True, **options)
        self.client.advance()


@pytest.mark.parametrize("is_backfill", [False, True])
@pytest.mark.parametrize(
    ("cron", "per", "days"),
    [("30 23 * * *", None, range(25, 30)), ("0 0 * * *", "day", range(26, 31)), ("30 23 * * sat", "week", [27])],
    ids=["in the gap", "at its end", "in the gap, with once"],
)
def test_each_day_around_a_gap_that_ends_at_midnight_is_billed_once(cron, per, days, is_backfill):
    start, end = "2027-03-25T12:00", "2027-03-30T12:00"
    billing = Billing(f"{end if is_backfill else start}Z")
    for name, trigger in (("bill", {"cron": cron, "timezone": "America/Nuuk"}), ("mail", {"after": "bill"})):
        billing.put(name, **trigger, **({"once": {"id": name, "per": per}} if per else {}))
    if is_backfill:
        billing.backfill(start, end)
    else:
        billing.client.advance(5 * DAY)
    for name in ("bill", "mail"):
        assert [each[:10] for each in billing.seen[name]] == [f"2027-03-{day}" for day in days]
    assert list(billing.client.runs(outstanding=True)) == []


@pytest.mark.parametrize("first", [date(2026, 3, 27), date(2026, 10, 23)])
@pytest.mark.parametrize("is_backfill", [False, True])
def test_each_day_around_a_dst_change_is_billed_once(first, is_backfill):
    days = [first + n * DAY for n in range(5)]
    start, end = f"{first - DAY}T12:00", f"{days[-1]}T12:00"
    billing = Billing(f"{end if is_backfill else start}Z")
    billing.put(**LONDON)
    if is_backfill:
        billing.backfill(start, end)
    else:
        billing.client.advance(5 * DAY)
    assert [each[:16] for each in billing.seen["bill"]] == [f"{day}T00:30" for day in days]


def test_the_two_passes_of_a_repeated_hour_differ_in_their_offsets():
    billing = Billing("2026-10-24T12:00Z")
    billing.put(cron="30 2 * * *", timezone="Europe/Berlin", dst_fold="both")
    billing.client.advance(DAY)
    assert billing.seen["bill"] == ["2026-10-25T02:30+02:00", "2026-10-25T02:30+01:00"]


def test_a_retry_and_a_rerun_keep_the_time_after_an_edit_of_the_zone():
    billing = Billing("2026-07-01T23:00Z")
    billing.put(**LONDON, retry={"attempts": 2, "backoff": 60})
    billing.is_failing = True
    billing.client.advance(timedelta(minutes=30))
    billing.put(cron="30 23 * * *", force=True)
    billing.is_failing = False
    billing.client.advance(120)
    billing.rerun(billing.run_ids[0], current=True)
    assert billing.seen["bill"] == ["2026-07-02T00:30+01:00"] * 3


def test_a_rerun_keeps_the_time_under_other_tzdata(monkeypatch):
    billing = Billing()
    billing.put(every=DAY, timezone="Europe/London")
    billing.client.advance(DAY)
    other_rules = zones.zone("Asia/Tokyo")
    monkeypatch.setattr(zones, "zone", lambda _: other_rules)
    billing.rerun(billing.run_ids[0])
    billing.client.advance(DAY)
    assert billing.seen["bill"] == ["2026-07-02T13:00+01:00"] * 2 + ["2026-07-03T21:00+09:00"]


def test_a_skipped_occurrence_is_backfilled_in_the_zone_that_it_had():
    billing = Billing()
    billing.put(**LONDON, catch_up={"policy": "none"})
    billing.client.pause("shop/bill")
    billing.client.advance(DAY)
    billing.client.resume("shop/bill", catch_up=True)
    billing.client.advance(60)
    for hour in range(2 * MAX_FORMER_ZONES):
        billing.put(cron=f"0 {hour} * * *", timezone="America/New_York")
    billing.backfill("2026-07-01T23:30", "2026-07-01T23:30", include_skipped=True)
    assert billing.seen["bill"] == ["2026-07-02T00:30+01:00"]


@pytest.mark.parametrize("earlier_edits", [0, 2 * MAX_FORMER_ZONES])
def test_a_skipped_occurrence_keeps_its_zone_when_a_second_edit_returns_to_its_instant(earlier_edits):
    billing = Billing()
    for minute in range(earlier_edits):
        billing.put(cron=f"{minute} 0 * * *", timezone="Europe/London")
    billing.put(**LONDON, catch_up={"policy": "none"})
    billing.client.pause("shop/bill")
    billing.client.advance(DAY)
    billing.client.resume("shop/bill", catch_up=True)
    billing.client.advance(60)
    billing.put(cron="30 1 * * *", timezone="Europe/London")
    billing.put(cron="30 19 * * *", timezone="America/New_York")  # 00:30 in London
    billing.backfill("2026-07-01T23:30", "2026-07-01T23:30", include_skipped=True)
    assert billing.seen["bill"] == ["2026-07-02T00:30+01:00"]


@pytest.mark.parametrize("trigger", [{"cron": "0 * * * *"}, {"every": 3600}])
def test_a_time_of_both_definitions_is_backfilled_in_the_earlier_zone(trigger):
    billing = Billing()
    billing.put(**trigger, timezone="Europe/London")
    billing.client.pause("shop/bill")
    billing.client.advance(DAY)
    billing.put(**trigger, timezone="America/New_York")
    billing.client.resume("shop/bill")
    billing.backfill("2026-07-01T23:00", "2026-07-01T23:00")
    assert billing.seen["bill"] == ["2026-07-02T00:00+01:00"]


def test_a_time_that_only_the_new_definition_has_is_backfilled_in_its_zone():
    billing = Billing("2026-07-01T18:00Z")
    billing.put(**LONDON)
    billing.client.advance(60)
    billing.put(**TOKYO, immediately=True)
    billing.backfill("2026-07-01T00:00", "2026-07-01T18:00", force=True)
    assert billing.seen["bill"] == ["2026-07-02T00:30+09:00"]


def test_dependants_have_their_upstreams_time():
    billing = Billing()
    billing.put(**LONDON)
    billing.put("report", after="bill")
    billing.put("mail", after="report")
    billing.is_failing = True
    billing.client.advance(DAY)
    billing.is_failing = False
    billing.put(**TOKYO)
    billing.rerun(billing.run_ids[0])
    assert billing.seen["report"] == billing.seen["mail"] == ["2026-07-02T00:30+01:00"]


def test_a_former_dependant_is_backfilled_with_its_former_upstreams_time():
    billing = Billing()
    billing.put(**LONDON)
    billing.put("report", after="bill")
    billing.client.pause("shop/report")
    billing.client.advance(DAY)
    billing.put("report", **TOKYO)
    billing.put(after="report")
    billing.client.resume("shop/report")
    billing.backfill("2026-07-01T23:30", "2026-07-01T23:30", "report")
    assert billing.seen["report"] == ["2026-07-02T00:30+01:00"]


@pytest.mark.parametrize("name", ["bill", "report"])
def test_a_manual_run_has_its_schedules_zone(name):
    billing = Billing()
    billing.put(**LONDON)
    billing.put("report", after="bill")
    billing.client.advance(60)
    billing.put(**TOKYO)
    billing.client.trigger(f"shop/{name}")
    billing.client.advance()
    assert billing.seen == {name: ["2026-07-01T21:01+09:00"]}


def test_a_one_off_job_is_in_utc():
    billing = Billing()
    status = billing.client.submit("bill", id="one", namespace="shop", args={"name": "job"}).wait()
    assert (status.state, billing.seen) == ("Succeeded", {"job": ["2026-07-01T12:00+00:00"]})


@pytest.mark.parametrize("cause", ["older cluster version", "too many zones"])
def test_reading_the_time_raises_if_its_zone_was_not_kept(cause, monkeypatch, caplog):
    billing = Billing()
    billing.put(every=DAY, timezone="Europe/London")
    billing.client.pause("shop/bill")
    billing.client.advance(1.5 * DAY)
    if cause == "older cluster version":
        with monkeypatch.context() as patch:
            for feature in (Feature.LOCAL_TIMES, Feature.CUTOVERS):
                patch.setattr(feature, "since", 1_000)
            billing.put(every=DAY)
    else:
        for hours in range(MAX_FORMER_ZONES + 1):
            billing.put(every=DAY, timezone=f"Etc/GMT+{hours}")
    billing.client.resume("shop/bill")
    billing.backfill("2026-07-02T12:00", "2026-07-02T12:00")
    assert billing.seen == {"bill": []}
    assert "has no local time" in caplog.text


def test_a_run_that_a_test_builds_is_in_utc_unless_it_has_an_offset():
    fields = {
        "id": "r1",
        "instant": datetime(2026, 7, 1, 23, 30, tzinfo=UTC),
        "idempotency_key": "k",
        "fencing_token": 1,
    }
    assert fencepost.Run(**fields).local_time.date() == date(2026, 7, 1)
    assert fencepost.Run(**fields, utc_offset=timedelta(hours=1)).local_time.date() == date(2026, 7, 2)


def test_the_documented_switch_from_the_utc_date_bills_each_day_once():
    page = (ROOT / "CHANGELOG.md").read_text()
    recipe = {}
    exec(re.search(r"### Switch an application.*?```python\n(.*?)```", page, re.DOTALL)[1], recipe)
    days = []

    @fencepost.task("bill")
    def bill(run: fencepost.Run):
        days.append(recipe["billing_day"](run))

    client = testing.Client(now=recipe["SWITCH"] - 2 * DAY)
    client.put_schedule("shop/bill", task="bill", **LONDON)
    client.advance(130 * DAY)  # into winter time
    assert days == [date(2027, 6, 29) + n * DAY for n in range(130)]
