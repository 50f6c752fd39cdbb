"""A program that uses the Python client sees a payment that has no run, and can make it."""

from datetime import UTC, datetime

import pytest

import fencepost
from fencepost.client.application.operations import base

MISSED = datetime(2027, 1, 6, 9, tzinfo=UTC)


@pytest.fixture
def paid():
    paid = []

    @fencepost.task("pay")
    def pay(run: fencepost.Run, fails: bool = False):
        if fails:
            raise ConnectionError("the bank is down")
        paid.append(run.instant)

    return paid


@pytest.fixture
def client(paid, monkeypatch):
    """At noon, tomorrow's payment was shifted to this morning. Later, a job failed. Each is on a page of its own."""
    monkeypatch.setattr(base, "PAGE_ROWS", 1)
    client = fencepost.testing.Client(now=datetime(2027, 1, 5, 8, tzinfo=UTC))
    once = {"id": "wages", "per": "day"}
    client.put_schedule("hr/wages", task="pay", cron="0 9 6 * *", once=once)
    client.advance("4h")
    client.put_schedule(
        "hr/wages", task="pay", cron="0 9 6 * *", once=once, exclude=["2027-01-06"], shift={"to": "previous"}
    )
    client.advance("3h")
    client.submit("pay", args={"fails": True}, namespace="hr", id="bonus")
    client.advance("1h")
    assert paid == []
    return client


def test_outstanding_runs_end_with_the_skipped_occurrences(client):
    failed, missed = client.runs(outstanding=True)
    assert (failed.state, missed.state) == ("Failed", "Skipped")
    assert (missed.schedule, missed.run_id, missed.outstanding.count) == ("wages", "", 1)
    with pytest.raises(ValueError, match="use backfill or resolve_range"):
        client.rerun(missed.run_id)
    assert [each.state for each in client.runs()] == ["Failed"]


def test_a_backfill_of_a_pending_decision_pays_once(client, paid):
    failed, missed = client.decisions()
    assert failed.errors == ("ConnectionError: the bank is down",)
    assert [each.key for each in client.decisions("hr/wages")] == [missed.key]
    assert list(client.decisions(namespace="shop")) == []

    times = {"since": datetime.fromisoformat(missed.at), "until": datetime.fromisoformat(missed.until)}
    for _ in range(2):
        client.backfill(missed.name, **times, include_skipped=True)
        client.advance("1m")
    assert [each.date() for each in paid] == [MISSED.date()]
    assert [each.key for each in client.decisions()] == [failed.key]


def test_a_backfill_logs_what_it_left_out(client, paid, caplog):
    (missed,) = client.decisions("hr/wages")
    at = datetime.fromisoformat(missed.at)
    client.resolve_range("hr/wages", "done", since=at, until=at, because="paid by hand")
    result = client.backfill("hr/wages", since=at, until=at)
    client.advance("1m")
    assert (len(result.left), paid) == (1, [])
    assert "the backfill left out 1 occurrence" in caplog.text


@pytest.mark.parametrize("action", ["rerun", "resolve"])
@pytest.mark.parametrize(
    ("filters", "is_reported"),
    [
        ({"namespace": "hr"}, True),
        ({"outstanding": True}, True),
        ({"schedule": "hr/wages"}, True),
        ({"task": "pay"}, True),
        ({"namespace": "hr", "state": "Failed"}, False),
        ({"namespace": "hr", "one_off": True}, False),
        ({"prefix": "bo"}, False),
        ({"namespace": "shop"}, False),
        ({"task": "mail"}, False),
    ],
)
def test_a_bulk_action_reports_the_skipped_occurrences_that_it_leaves(client, caplog, action, filters, is_reported):
    if action == "rerun":
        result = client.rerun_many(**filters)
    else:
        result = client.resolve_many("done", because="paid by hand", **filters)
    messages = [each.refusal.message for each in result.left if each.refusal.code == "no_run"]
    assert ["hr/wages" in each for each in messages] == [True] * is_reported
    assert ("left out 1 range of skips" in caplog.text) == is_reported
    assert result.matched == len(result.changed) + len(result.left)
