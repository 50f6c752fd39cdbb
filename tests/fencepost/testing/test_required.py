"""`required` on a task, job and schedule, through the Python client."""

from datetime import UTC, datetime

import pytest

import fencepost
from fencepost.worker import task_policy

JOB = {"namespace": "shop", "id": "a"}


@pytest.fixture
def client():
    return fencepost.testing.Client(now=datetime(2026, 1, 1, tzinfo=UTC))


def flaky_task(**policy):
    """Register a task that fails while the returned list is empty, and otherwise appends to it."""
    paid = []

    @fencepost.task("pay", **policy)
    def pay():
        paid.append(paid[-1])

    return paid


@pytest.mark.parametrize(
    ("of_task", "of_job", "ids"),
    [
        (None, None, ["a"]),
        (None, False, []),
        (True, None, ["a"]),
        (False, True, ["a"]),
        (True, False, []),
        (False, None, []),
    ],
)
def test_a_job_takes_the_setting_from_its_task_unless_it_has_its_own(client, of_task, of_job, ids):
    flaky_task(required=of_task)
    job = client.submit("pay", required=of_job, **JOB)
    assert (job.wait().state, job.warnings) == ("Failed", ())
    assert [each.id for each in client.jobs(outstanding=True)] == ids


def test_a_plain_job_that_failed_is_listed_with_its_arguments_a_month_later(client):
    @fencepost.task("pay")
    def pay(amount: int):
        raise ConnectionError(amount)

    client.submit("pay", args={"amount": 9}, **JOB)
    client.advance(31 * 86_400)
    assert [each.id for each in client.jobs(outstanding=True)] == ["a"]
    assert client.job(**JOB).status().call.args == {"amount": 9}


@pytest.mark.parametrize(
    ("cron", "of_task", "count"), [("0 6 * * *", None, 1), ("0 6 * * *", False, 0), ("0 6,7 * * *", None, 0)]
)
def test_the_next_success_hides_a_failure_only_of_a_frequent_schedule_or_after_an_opt_out(client, cron, of_task, count):
    paid = flaky_task(required=of_task)
    client.put_schedule("shop/pay", task="pay", cron=cron)
    client.advance(86_400)
    paid.append("ok")
    client.advance(86_400)
    assert len(paid) > 1
    assert len(list(client.runs(outstanding=True))) == count


def test_a_trigger_that_is_skipped_behind_one_with_other_parameters_is_outstanding(client):
    refunded = []

    @fencepost.task("refund")
    def refund(order: int):
        refunded.append(order)

    client.put_schedule("shop/refund", task="refund", manual=True, params={"order": {"type": "integer"}})
    for order in (6, 7):
        client.trigger("shop/refund", params={"order": order})
    client.advance()
    assert (refunded, [run.outstanding.params for run in client.runs(outstanding=True)]) == ([6], [{"order": 7}])
    client.rerun_many(outstanding=True)
    client.advance()
    assert (refunded, list(client.runs(outstanding=True))) == ([6, 7], [])


def test_the_failed_days_of_a_schedule_are_listed_oldest_first_and_rerun_together(client):
    paid = flaky_task(required=True)
    client.put_schedule("shop/pay", task="pay", cron="0 6 * * *")
    client.advance(2 * 86_400)
    paid.append("ok")
    client.advance(86_400)
    days = [run.outstanding.at for run in client.runs(outstanding=True)]
    assert days == ["2026-01-01T06:00:00Z", "2026-01-02T06:00:00Z"]
    client.rerun_many(outstanding=True, may_have_run=True)
    client.advance()
    assert (list(client.runs(outstanding=True)), len(paid)) == ([], 4)


@pytest.mark.parametrize("listing", ["jobs", "runs"])
def test_a_list_of_outstanding_work_logs_the_unfinished_runs_that_pass_its_filters(client, caplog, listing):
    flaky_task(required=True)
    client.submit("pay", **JOB)
    caplog.clear()
    assert list(getattr(client, listing)(outstanding=True, namespace="other")) == []
    list(getattr(client, listing)())
    assert caplog.messages == []
    assert list(getattr(client, listing)(outstanding=True)) == []
    assert caplog.messages == ["besides the outstanding work, 1 other required run is unfinished"]


def test_a_bulk_rerun_of_outstanding_work_includes_expired_jobs(client):
    flaky_task(required=True).append("ok")
    job = client.submit("pay", at=datetime(2025, 1, 1, tzinfo=UTC), deadline=60, **JOB)
    assert job.wait().state == "Skipped"
    client.rerun_many(outstanding=True)
    assert job.wait().state == "Succeeded"


def test_a_caller_that_has_not_imported_the_task_gets_the_safe_defaults(client, monkeypatch):
    flaky_task(required=False, idempotent=True)
    client.advance()
    monkeypatch.setattr(task_policy, "_policies", {})
    job = client.submit("pay", **JOB)
    (warning,) = job.warnings
    assert "ignored: required, idempotent;" in warning
    assert job.wait().outstanding
    assert job.status().idempotent is not True


def test_the_setting_of_a_task_must_be_a_boolean():
    with pytest.raises(TypeError, match="required must be True, False or None, not 'yes'"):
        fencepost.task("pay", required="yes")


@pytest.mark.parametrize(
    ("options", "expected_s"), [({}, 3_600), ({"required_within": 90}, 90), ({"required": False}, None)]
)
def test_work_takes_its_time_limit_from_its_task_unless_it_has_its_own(client, options, expected_s):
    flaky_task(required=True, required_within="1h")
    job = client.submit("pay", delay=60, **options, **JOB)
    client.put_schedule("shop/pay", task="pay", cron="0 6 * * *", **options)
    (schedule,) = client.schedules()
    assert [each.required_within_s or None for each in (job.status(), schedule)] == [expected_s] * 2


def test_a_task_that_is_not_required_has_no_time_limit():
    with pytest.raises(ValueError, match="remove it or required=False"):
        flaky_task(required=False, required_within="1h")


def test_a_time_limit_that_would_be_lost_is_warned_of(client, monkeypatch):
    flaky_task(required=True, required_within="1h")
    client.advance()
    monkeypatch.setattr(task_policy, "_policies", {})
    (warning,) = client.submit("pay", required=True, **JOB).warnings
    assert "ignored: required_within;" in warning
