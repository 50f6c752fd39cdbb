"""`retry`, `retry_on` and `timeout` on a task, `RetryLater`, and retry jitter."""

import asyncio
import json
import logging
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

import fencepost
from fencepost import RetryLater
from fencepost.runner.checkpoint.states import postponements
from fencepost.worker import task_policy

JOB = {"namespace": "shop", "id": "a"}


@pytest.fixture
def client():
    return fencepost.testing.Client(now=datetime(2026, 1, 1, tzinfo=UTC))


def failing(client, error, **policy):
    """Register a task that always raises, and return the list of the times of its calls."""
    calls = []

    @fencepost.task("work", **policy)
    def work():
        calls.append(client.now)
        raise error

    return calls


def gaps_s(times):
    return [(later - earlier).total_seconds() for earlier, later in pairwise(times)]


@pytest.mark.parametrize(
    ("override", "gaps"), [(None, [10, 20]), ({"attempts": 2}, [10]), ({"backoff_ms": 1000}, [1, 2])]
)
def test_a_submission_overrides_the_retry_of_its_task_key_by_key(client, override, gaps):
    calls = failing(client, OSError(), retry={"attempts": 3, "backoff": 10})
    job = client.submit("work", retry=override, **JOB)
    assert (job.wait().state, gaps_s(calls), job.warnings) == ("Failed", gaps, ())


@pytest.mark.parametrize(("override", "expected_s"), [(None, 600), (5, 5)])
def test_jobs_and_schedules_get_the_timeout_of_their_task(client, override, expected_s):
    limits = []
    fencepost.task("work", timeout="10m")(lambda run: limits.append(run.deadline - client.now))
    client.submit("work", run_timeout=override, **JOB)
    client.put_schedule("shop/work", task="work", run_timeout=override, cron="30 0 * * *")
    client.advance(3600)
    assert limits == [timedelta(seconds=expected_s)] * 2


@pytest.mark.parametrize(("before", "after"), [(60, 90), (None, 60), (60, None)])
def test_a_changed_default_timeout_does_not_make_a_repeated_submission_conflict(client, before, after):
    failing(client, OSError(), timeout=before)
    client.submit("work", **JOB)
    failing(client, OSError(), timeout=after)
    assert not client.submit("work", **JOB).created
    assert not client.submit_many({"a": fencepost.NewJob("work")}, namespace="shop")["a"].created
    with pytest.raises(fencepost.Conflict):
        client.submit("work", run_timeout=90, **JOB)


def test_a_caller_that_has_not_imported_the_task_is_warned(client, monkeypatch):
    failing(client, OSError(), retry={"attempts": 3}, timeout=60)
    client.advance()  # the worker advertises the task
    monkeypatch.setattr(task_policy, "_policies", {})
    (warning,) = client.submit("work", **JOB).warnings
    assert "ignored: retry, timeout;" in warning
    (warning,) = client.put_schedule("shop/work", task="work", every=60, retry={"attempts": 1}).warnings
    assert (warning.startswith("shop/work: "), "ignored: timeout;" in warning) == (True, True)


def test_a_schedule_that_lacks_the_idempotent_false_of_its_task_is_protected(client, monkeypatch):
    payments = failing(client, OSError("reply lost"), idempotent=False)
    client.advance()  # the worker advertises the task
    monkeypatch.setattr(task_policy, "_policies", {})
    assert not client.put_schedule("shop/work", task="work", cron="0 6 * * *").warnings
    client.advance(6.5 * 3600)
    client.put_schedule("shop/work", task="work", cron="0 7 * * *")
    client.advance(3600)
    assert len(payments) == 1
    assert not client.submit("work", **JOB).warnings


@pytest.mark.parametrize(
    ("error", "count"),
    [
        (ConnectionResetError(), 3),
        (RetryLater(0), 3),
        (ExceptionGroup("", [ConnectionError(), ExceptionGroup("", [RetryLater(1)])]), 3),
        (ValueError(), 1),
        (asyncio.CancelledError(), 1),
        (ExceptionGroup("", [ConnectionError(), ValueError()]), 1),
        (ExceptionGroup("", [RetryLater(1), fencepost.PermanentError()]), 1),
    ],
)
def test_only_listed_exceptions_are_retried(client, error, count):
    calls = failing(client, error, retry={"attempts": 3}, retry_on=(ConnectionError,))
    job = client.submit("work", **JOB).wait()
    assert (len(calls), job.state, job.reason) == (count, "Failed", "permanent" if count == 1 else "raised")


@pytest.mark.parametrize(("error", "count"), [(KeyError("bug"), 2), (fencepost.PermanentError("closed"), 1)])
def test_a_bulk_rerun_includes_an_unlisted_exception_but_no_permanent_error(client, error, count):
    calls = failing(client, error, retry={"attempts": 3}, retry_on=(ConnectionError,))
    job = client.submit("work", **JOB)
    job.wait()
    result = client.rerun_many(namespace="shop", may_have_run=True)
    assert (job.wait().reason, len(calls), len(result.changed), result.matched) == ("permanent", count, count - 1, 1)


def test_an_idempotent_task_that_gives_up_at_a_stop_request_is_retried_although_unlisted(client):
    calls = []

    @fencepost.task("work", retry={"attempts": 3}, retry_on=(ConnectionError,), idempotent=True)
    def work(run):
        calls.append(run.attempt)
        run.cancel()
        run.raise_if_cancelled()

    assert (client.submit("work", **JOB).wait().state, calls) == ("Failed", [1, 2, 3])


@pytest.mark.parametrize("after_s", [0, 5, 7200])
def test_retry_later_replaces_the_backoff_and_uses_an_attempt(client, after_s):
    calls = failing(client, RetryLater(after=after_s), retry={"attempts": 3, "backoff": 60})
    assert (client.submit("work", **JOB).wait().state, gaps_s(calls)) == ("Failed", [after_s] * 2)


@pytest.mark.parametrize(
    ("after", "policy", "launches"),
    [
        ("6h", {}, 5),
        ("7h", {"idempotent": False}, 4),
        ("25h", {}, 1),
        ("12h", {"idempotent": True}, 5),
        (1, {"retry": {"jitter": 1}}, 7),
    ],
)
def test_without_attempts_retry_later_is_honoured_for_a_day_and_a_bounded_number_of_times(
    client, after, policy, launches, caplog, monkeypatch
):
    monkeypatch.setattr(postponements, "MAX_EXCUSED", 6)
    caplog.set_level(logging.INFO, "fencepost.tasks")
    calls = failing(client, RetryLater(after), **policy)
    job = client.submit("work", **JOB)
    client.rerun(job.wait().run_id)
    assert (job.wait().state, len(calls)) == ("Failed", 2 * launches)
    levels = [each.levelname for each in caplog.records if each.name == "fencepost.tasks"]
    assert levels == (["INFO"] * (launches - 1) + ["ERROR"]) * 2
    assert not job.status().outstanding.action.caution
    assert ("24 hours" in job.status().error) is ("attempts" not in policy.get("retry", {}))


@pytest.mark.parametrize(
    ("error", "policy", "launches"),
    [
        (OSError(), {}, 3),
        (OSError(), {"retry_on": OSError, "idempotent": False}, 3),
        (ExceptionGroup("", [RetryLater(1), OSError()]), {}, 3),
        (OSError(), {"idempotent": True}, 5),
    ],
)
def test_other_failures_have_their_usual_attempts_after_retry_later(client, error, policy, launches):
    @fencepost.task("work", **policy)
    def work(run):
        raise RetryLater(1) if run.attempt <= 2 else error

    run = client.get_run(client.submit("work", **JOB).wait().run_id)
    assert (run.state, len(run.attempts)) == ("Failed", launches)


def test_retry_later_uses_the_only_attempt_of_a_schedule_and_of_a_job_from_before_the_upgrade(client):
    calls = failing(client, RetryLater(1))
    node = client._worker.voter._node
    node.cluster_version = 12
    job = client.submit("work", delay=60, **JOB)
    del node.cluster_version
    client.put_schedule("shop/sync", task="work", manual=True)
    assert (job.wait().state, client.wait(client.trigger("shop/sync").run_id).state) == ("Failed", "Failed")
    assert len(calls) == 2


@pytest.mark.parametrize("attempts", [1, 3])
def test_retry_later_is_an_error_only_on_the_last_attempt_also_of_a_rerun(client, attempts, caplog):
    caplog.set_level(logging.INFO, "fencepost.tasks")
    failing(client, RetryLater(5), retry={"attempts": attempts})
    job = client.submit("work", **JOB)
    client.rerun(job.wait().run_id)
    assert job.wait().state == "Failed"
    levels = [each.levelname for each in caplog.records if each.name == "fencepost.tasks"]
    assert levels == (["INFO"] * (attempts - 1) + ["ERROR"]) * 2


@pytest.mark.parametrize("error", [OSError(), RetryLater(10)])
def test_jitter_spreads_the_retries_of_jobs_that_fail_together(client, error):
    calls = failing(client, error, retry={"attempts": 2, "backoff": 10, "jitter": "30s"})
    for n in range(8):
        client.submit("work", namespace="shop", id=str(n))
    client.advance(40)
    delays_s = [(each - calls[0]).total_seconds() for each in calls[8:]]
    assert len(delays_s) == 8
    assert 10 <= min(delays_s) < max(delays_s) <= 40


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (lambda: fencepost.task("a", retry=5), "must be a dictionary"),
        (lambda: fencepost.task("a", retry={"max_retries": 5}), "unknown key 'max_retries'; use attempts"),
        (lambda: fencepost.task("a", retry={"attempts": 0}), "at least 1"),
        (lambda: fencepost.task("a", retry={"jitter": True}), "jitter must be a timedelta"),
        (lambda: fencepost.task("a", retry_on=[OSError()]), "must list exception classes"),
        (lambda: fencepost.task("a", timeout=-1), "must not be negative"),
        (lambda: RetryLater(timedelta(days=8)), "the maximum is 7 days"),
        (lambda: RetryLater(float("nan")), "must be a timedelta"),
    ],
)
def test_an_invalid_policy_is_refused_where_it_is_written(mistake, message):
    with pytest.raises((TypeError, ValueError), match=message):
        mistake()


@pytest.mark.parametrize(
    ("override", "count"),
    [(ValueError, 3), (["json.JSONDecodeError"], 3), (json.JSONDecodeError, 3), (OSError, 1), ((), 1)],
)
@pytest.mark.parametrize("declared", [None, KeyError])
def test_a_job_or_schedule_replaces_the_retry_on_of_its_task(client, declared, override, count):
    calls = failing(client, json.JSONDecodeError("", "", 0), retry={"attempts": 3}, retry_on=declared)
    client.submit("work", retry_on=override, **JOB)
    client.put_schedule("shop/work", task="work", retry_on=override, cron="30 0 * * *")
    client.advance(3600)
    assert len(calls) == 2 * count


@pytest.mark.parametrize("in_bulk", [False, True])
def test_a_rerun_replaces_the_timeout_of_its_task(client, in_bulk):
    allowed = []

    @fencepost.task("work", timeout=1)
    def work(run):
        allowed.append((run.deadline - run.instant).total_seconds())
        raise TimeoutError

    job = client.submit("work", **JOB)
    run_id = job.wait().run_id
    if in_bulk:
        client.rerun_many(namespace="shop", run_timeout=60, may_have_run=True)
    else:
        client.rerun(run_id, run_timeout=60)
    job.wait()
    assert allowed == [1, 60]
