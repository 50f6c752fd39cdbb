"""The test client records the pages of a rule with `on = ["condition"]`."""

import json
from datetime import UTC, datetime, timedelta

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


def test_a_failed_payment_pages_within_minutes_and_daily_until_it_is_resolved(client):
    register_payment(fails=True)
    client.put_schedule("hr/pay", task="pay", cron="0 9 5 * *")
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


@pytest.mark.parametrize("first_error", [fencepost.RetryLater(1), OSError()], ids=["RetryLater", "OSError"])
def test_a_page_suggests_effects_only_if_an_attempt_did_more_than_postpone_itself(client, first_error):
    @fencepost.task("mail", idempotent=True, retry={"attempts": 2})
    def mail(run: fencepost.Run):
        raise first_error if run.attempt == 1 else fencepost.RetryLater(1)

    client.submit_many({str(n): fencepost.call(mail) for n in range(10)}, namespace="hr", required=False)
    client.advance("20m")
    (page,) = pages(client)
    assert ("had effects" in page) is isinstance(first_error, OSError)
