"""The test client records the pages of a rule with `on = ["condition"]`."""

import json
import re
from datetime import UTC, datetime, timedelta
from itertools import count, pairwise

import pytest

import fencepost
from tests.support.processes import ROOT


@pytest.fixture
def client():
    client = fencepost.testing.Client(now=datetime(2027, 1, 5, 8, tzinfo=UTC))
    endpoint = {"namespace": "ops", "name": "chat", "url": "https://chat.example.com/hook", "sign_with": []}
    rule = {"namespace": "*", "name": "on-call", "on": ["condition"], "endpoint": "ops/chat"}
    client.apply({"endpoints": [endpoint], "notify": [rule]})
    return client


def pages(client):
    return [json.loads(each.body)["text"] for each in client.webhooks]


def register_payment(*, fails):
    @fencepost.task("pay")
    def pay():
        if fails:
            raise ConnectionError("account 4711 is closed")


def test_work_that_succeeds_pages_nobody(client):
    register_payment(fails=False)
    client.put_schedule("hr/pay", task="pay", cron="0 9 * * *")
    client.submit("pay", namespace="hr", id="bonus")
    client.advance("3d")
    assert pages(client) == []


@pytest.mark.parametrize("settings", [{"required": True}, {"once": {"id": "pay", "per": "month"}}], ids=str)
def test_a_failed_payment_pages_within_minutes_and_daily_until_it_is_resolved(client, settings):
    register_payment(fails=True)
    client.put_schedule("hr/pay", task="pay", cron="0 9 5 * *", **settings)
    client.advance("65m")
    (page,) = pages(client)
    assert "Required work is outstanding: hr/pay" in page
    assert "4711" not in page

    client.advance("26h")
    assert ["Still open" in each for each in pages(client)] == [False, True]

    (run,) = client.runs("hr/pay")
    client.resolve(run.run_id, "done", because="paid by hand")
    client.advance("3d")
    assert len(pages(client)) == 3
    assert "resolved" in pages(client)[-1].lower()


def test_a_payment_that_an_edit_left_out_pages(client):
    register_payment(fails=False)
    client.put_schedule("hr/pay", task="pay", cron="0 14 * * *", once={"id": "pay", "per": "day"})
    client.advance("4h")
    tomorrow = client.now + timedelta(days=1)
    client.put_schedule("hr/pay", task="pay", cron="0 14 * * *", start=tomorrow, once={"id": "pay", "per": "day"})
    client.advance("11h")
    (page,) = pages(client)
    assert "outstanding" in page


def test_a_postponed_payment_pages_when_it_is_late(client):
    @fencepost.task("pay", retry={"attempts": 2})
    def pay():
        raise fencepost.RetryLater(6 * 3600)

    client.put_schedule("hr/pay", task="pay", cron="0 9 5 * *", required_within="2h")
    client.advance("170m")
    assert not any("Required work is late" in each for each in pages(client))
    client.advance("15m")
    assert any("Required work is late" in each for each in pages(client))


def test_the_example_in_the_manual_passes():
    @fencepost.task("billing.charge")
    def charge(order: int):
        raise ValueError(order)

    section = (ROOT / "docs/jobs/test-an-application.md").read_text().partition("## Test that a failure pages")[2]
    example = section.partition("```python")[2].partition("```")[0]
    client = fencepost.testing.Client()
    exec(example, {"client": client})
    assert len(client.webhooks) == 1


def times_of(texts):
    return [datetime.fromisoformat(re.search(r"As of (\S+Z)", each)[1]) for each in texts]


def test_a_month_of_an_ignored_mail_queue_pages_only_for_new_failures(client):
    """A mail bounces every 16 hours for ten days, and once more later. A daily cleanup fails once."""
    start, bounces = client.now, []

    @fencepost.task("mail")
    def mail():
        bounces.append(client.now)
        raise fencepost.PermanentError("bounced")

    @fencepost.task("cleanup")
    def cleanup():
        assert client.now > start + timedelta(days=1)

    client.put_schedule("shop/cleanup", task="cleanup", cron="0 3 * * *")
    for hour in (*range(1, 240, 16), 600):
        client.submit("mail", namespace="shop", id=f"m{hour}", at=start + timedelta(hours=hour))
    client.advance("30d")

    sent = [line for each in pages(client) for line in each.splitlines() if line.startswith("Critical")]
    assert not [each for each in sent if "Still open" in each]
    assert len([each for each in sent if "shop/cleanup" in each]) == 1
    paged = times_of(each for each in sent if "shop/mail" in each)
    assert (len(bounces), len(paged)) == (16, 12)
    for earlier, later in pairwise(paged):
        assert later - earlier >= timedelta(hours=24)
        assert any(earlier < each <= later for each in bounces)
    assert all(any(timedelta() <= at - each <= timedelta(hours=24) for at in paged) for each in bounces)


def test_a_slow_rerun_of_work_that_is_required_by_default_brings_no_reminder(client):
    @fencepost.task("pay", retry={"attempts": 2})
    def pay(run: fencepost.Run):
        raise fencepost.RetryLater(3_600) if run.attempt == 2 else fencepost.PermanentError("declined")

    client.put_schedule("hr/pay", task="pay", cron="0 9 5 * *")
    client.advance("2d")
    (run,) = client.runs("hr/pay")
    client.rerun(run.run_id)
    client.advance("30m")
    assert (client.get_run(run.run_id).state, len(pages(client))) == ("Pending", 1)


@pytest.mark.parametrize(
    ("cron", "settings", "failures", "expected"),
    [
        ("0 * * * *", {}, 1, 0),
        ("0 * * * *", {}, 2, 1),
        ("0 * * * *", {"expect": "1d"}, 2, 1),
        ("0 * * * *", {"required": True}, 1, 1),
        ("0 1-23/2 * * *", {}, 1, 1),
    ],
    ids=str,
)
def test_a_schedule_that_runs_again_within_an_hour_gets_a_second_chance(client, cron, settings, failures, expected):
    runs = count(1)

    @fencepost.task("sync")
    def sync():
        assert next(runs) > failures

    client.put_schedule("shop/sync", task="sync", cron=cron, **settings)
    client.advance("150m")
    assert len([each for each in pages(client) if each.startswith(("Warning", "Critical"))]) == expected
