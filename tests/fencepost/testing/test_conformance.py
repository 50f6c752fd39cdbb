"""The same scenarios against both test clients and a real voter with a real worker."""

import asyncio
import inspect
import runpy
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from functools import partial
from uuid import uuid4

import pytest

import fencepost
from fencepost.client import bulk
from fencepost.client.application.operations import base
from tests.support.processes import HANG_S, Cluster, wait_for


class Awaiting:
    """Gives an asyncio client or job the blocking API."""

    def __init__(self, target):
        self._target = target

    def __getattr__(self, name):
        value = getattr(self._target, name)
        return (lambda *args, **kwargs: asyncio.run(self._finish(value(*args, **kwargs)))) if callable(value) else value

    async def _finish(self, result):
        if inspect.isasyncgen(result):
            return [each async for each in result]
        result = await result if inspect.isawaitable(result) else result
        return Awaiting(result) if isinstance(result, fencepost.AsyncJob) else result


@pytest.fixture(scope="module")
def real_client(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("conformance"), voters=1)
    try:
        cluster.start_voters()
        cluster.start(
            "worker", options=["--tasks", "tests.support.shop_tasks", "--tasks", "tests.support.payment_tasks"]
        )
        wait_for("the worker", lambda: cluster.json("status")["workers"])
        with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
            yield client
    finally:
        cluster.stop()


@pytest.fixture(params=["blocking", "asyncio", pytest.param("real", marks=pytest.mark.processes)])
def client(request):
    if request.param == "real":
        return request.getfixturevalue("real_client")
    return fencepost.testing.Client() if request.param == "blocking" else Awaiting(fencepost.testing.AsyncClient())


@pytest.fixture
def space():
    return f"shop-{uuid4().hex[:8]}"


def attempts(client, job):
    return client.get_run(job.wait(HANG_S).run_id).attempts


def test_arguments_arrive_with_their_declared_types(client, shop, space):
    call = fencepost.call(shop.charge, 42, Decimal("10.25"), day=date(2026, 2, 3))
    job = client.submit(call, namespace=space, id="Order-42", delay=0.1)
    (attempt,) = attempts(client, job)
    assert attempt.state == job.status().state == "Succeeded"
    assert attempt.evidence.endswith("returned ('Order-42', 42, Decimal('10.25'), datetime.date(2026, 2, 3))")


def test_an_id_is_deduplicated_whether_the_task_is_a_call_or_a_name(client, shop, space):
    first = client.submit(fencepost.call(shop.charge, 42), namespace=space, id="a", delay=3600)
    again = client.submit("shop.charge", args={"order": 42}, namespace=space, id="a")
    assert (first.created, again.created, again.status().state) == (True, False, "Scheduled")
    with pytest.raises(fencepost.Conflict) as raised:
        client.submit(fencepost.call(shop.charge, 43), namespace=space, id="a")
    assert raised.value.code == "job_conflict"


def test_each_job_of_a_batch_has_its_own_result(client, shop, space):
    client.submit(fencepost.call(shop.charge, 1), namespace=space, id="same", delay=3600)
    client.submit(fencepost.call(shop.charge, 1), namespace=space, id="other", delay=3600)
    jobs = {
        "same": fencepost.call(shop.charge, 1),
        "other": fencepost.call(shop.charge, 2),
        "bad\nid": fencepost.call(shop.charge, 3),
        "later": fencepost.NewJob("shop.charge", {"order": 4}, delay=3600),
        "now": fencepost.call(shop.charge, 5),
    }
    with pytest.raises(fencepost.BatchError, match="2 of 5 jobs") as raised:
        client.submit_many(jobs, namespace=space)
    assert {name: job.created for name, job in raised.value.jobs.items()} == {"same": False, "later": True, "now": True}
    assert [type(each) for each in raised.value.errors.values()] == [fencepost.Conflict, fencepost.Refused]
    (attempt,) = attempts(client, client.job("now", namespace=space))
    assert "returned ('now', 5," in attempt.evidence
    assert client.job("later", namespace=space).status().state == "Scheduled"


def test_a_repeated_submission_shows_the_existing_state_and_due_time(client, shop, space):
    call, at = fencepost.call(shop.charge, 42), datetime.now(UTC).replace(microsecond=0) + timedelta(hours=1)
    job = client.submit(call, namespace=space, id="a", at=at)
    again = client.submit(call, namespace=space, id="a", delay=86_400)
    assert (again.state, datetime.fromisoformat(again.at)) == ("Scheduled", at)
    job.cancel()
    with pytest.raises(fencepost.Conflict):
        client.submit(call, namespace=space, id="a")
    assert client.job("a", namespace=space).state is None


def test_a_job_is_postponed_until_it_is_due_or_cancelled(client, shop, space):
    call, at = fencepost.call(shop.charge, 42), datetime.now(UTC).replace(microsecond=0) + timedelta(hours=2)
    job, key = client.submit(call, namespace=space, id="a", delay=3600), fencepost.new_key()
    assert datetime.fromisoformat(job.reschedule(at=at).at) == datetime.fromisoformat(job.status().at) == at
    first, again = (job.reschedule(delay=timedelta(days=1), key=key) for _ in range(2))
    assert (again.at, again.again, job.status().at) == (first.at, True, first.at)
    done = client.submit(call, namespace=space, id="done")
    cancelled = client.submit(call, namespace=space, id="cancelled", delay=60)
    cancelled.cancel()
    for each, code in ((job, "job_due_later"), (done, "job_already_due"), (cancelled, "job_cancelled")):
        with pytest.raises(fencepost.Conflict) as raised:
            each.reschedule(at=at)
        assert raised.value.code == code
    with pytest.raises(fencepost.NotFound):
        client.job("absent", namespace=space).reschedule(at=at)
    for times in ({}, {"at": at, "delay": 1}):
        with pytest.raises(TypeError, match="exactly one of at and delay"):
            job.reschedule(**times)


def test_a_postponed_job_runs_at_its_new_time_and_is_not_late(shop):
    client = fencepost.testing.Client()
    job = client.submit(fencepost.call(shop.charge, 42), namespace="shop", id="a", delay=60, deadline=5)
    job.reschedule(delay=3600)
    client.advance(3599)
    assert job.status().state == "Scheduled"
    client.advance(1)
    run = client.get_run(job.status().run_id)
    assert (run.state, run.late_s, len(run.attempts)) == ("Succeeded", 0, 1)


def test_jobs_are_listed_across_pages(client, shop, space, monkeypatch):
    monkeypatch.setattr(base, "PAGE_ROWS", 2)
    ids = ["Order 1", "Order 2/ä", "Order 3", "Refund"]
    jobs = [client.submit(fencepost.call(shop.charge, 1), namespace=space, id=each, delay=3600) for each in ids]
    jobs[2].cancel()
    assert [each.id for each in client.jobs(namespace=space)] == ids
    assert [each.id for each in client.jobs(namespace=space, prefix="Order ", state="Scheduled")] == ids[:2]
    assert list(client.jobs(namespace=f"{space}-other")) == []
    for hours, each in enumerate(["b", "c", "a"], 2):
        client.submit(fencepost.call(shop.charge, 1), namespace=space, id=each, delay=3600 * hours)
    assert [each.id for each in client.jobs(namespace=space, order="newest")][:3] == ["a", "c", "b"]


def test_a_failed_job_is_rerun_and_a_successful_one_only_on_request(client, shop, space):
    job = client.submit(fencepost.call(shop.flaky, 1), namespace=space, id="a")
    failed = job.wait(HANG_S)
    assert (failed.state, client.rerun(failed.run_id).state) == ("Failed", "Pending")
    assert job.wait(HANG_S).state == "Succeeded"
    with pytest.raises(fencepost.Conflict) as raised:
        client.rerun(failed.run_id)
    assert raised.value.code == "has_succeeded"
    client.rerun(failed.run_id, succeeded=True)
    assert [each.state for each in attempts(client, job)] == ["Failed", "Succeeded", "Succeeded"]


def test_resolved_jobs_stay_failed_and_are_rerun_only_by_id(client, shop, space):
    jobs = [client.submit(fencepost.call(shop.flaky, 1), namespace=space, id=each) for each in "ab"]
    done, dropped = (job.wait(HANG_S).run_id for job in jobs)
    with pytest.raises(ValueError, match="use 'done', 'not_needed' or 'undo'"):
        client.resolve(done, "finished", because="by hand")
    assert client.resolve(done, "done", because="by hand").state == "Failed"
    assert [each.run_id for each in client.resolve_many("not_needed", because="stale", namespace=space).changed] == [
        dropped
    ]
    found = [(each.state, each.resolution.outcome, each.resolution.because) for each in (job.status() for job in jobs)]
    assert found == [("Failed", "done", "by hand"), ("Failed", "not_needed", "stale")]
    assert [each.refusal.code for each in client.rerun_many(namespace=space, succeeded=True).left] == ["resolved"] * 2
    with pytest.raises(fencepost.Conflict, match="--succeeded"):
        client.rerun(done)
    client.rerun(dropped)
    assert (jobs[1].wait(HANG_S).state, bool(jobs[1].status().resolution)) == ("Succeeded", False)


def test_occurrences_without_a_run_are_resolved_by_their_time(client, shop, space):
    client.put_schedule(f"{space}/daily", task=fencepost.call(shop.charge, 1), cron="0 3 1 1 *")
    span = {"since": datetime(2020, 6, 1, tzinfo=UTC), "until": datetime(2021, 6, 1, tzinfo=UTC)}
    (changed,) = client.resolve_range(f"{space}/daily", "done", because="cron ran it", **span).changed
    assert (changed.first, changed.count) == ("2021-01-01T03:00:00Z", 1)


def test_failed_jobs_are_rerun_and_scheduled_ones_cancelled_in_bulk(client, shop, space, monkeypatch):
    monkeypatch.setattr(bulk, "MAX_BATCH", 2)
    jobs = [client.submit(fencepost.call(shop.flaky, 2), namespace=space, id=f"now-{n}") for n in range(3)]
    client.submit(fencepost.call(shop.flaky, 2), namespace=space, id="later", delay=3600)
    (task,) = {job.wait(HANG_S).task for job in jobs}
    assert len(list(client.jobs(namespace=space, task=task, state="Failed"))) == 3
    assert len(client.rerun_many(namespace=space, dry_run=True).changed) == 0
    rerun_many = partial(client.rerun_many, namespace=space, may_have_run=True)
    assert len(rerun_many(dry_run=True).changed) == 3
    seen = []
    result = rerun_many(task=task, progress=lambda so_far: seen.append(len(so_far.changed)))
    assert (result.matched, seen, [job.wait(HANG_S).state for job in jobs]) == (3, [2, 3], ["Failed"] * 3)
    assert [each.again for each in rerun_many(key=result.key).changed] == [True] * 3
    assert [len(attempts(client, job)) for job in jobs] == [2] * 3
    assert [(each.job, each.state) for each in client.cancel_many(namespace=space).changed] == [
        (f"{space}/later", "Cancelled")
    ]
    for arguments in ({}, {"namespace": None}, {"namespace": space, "tsak": task}):
        with pytest.raises(TypeError):
            client.cancel_many(**arguments)


def test_a_key_replays_its_result(client, shop, space):
    key, call = fencepost.new_key(), fencepost.call(shop.charge, 42)
    assert [client.submit(call, namespace=space, id="a", key=key).created for _ in range(2)] == [True, True]


def test_only_an_unfinished_job_can_be_cancelled(client, shop, space):
    call = fencepost.call(shop.charge, 42)
    later = client.submit(call, namespace=space, id="later", at=datetime.now(UTC) + timedelta(hours=1))
    assert (later.cancel().state, later.wait(HANG_S).run_id) == ("Cancelled", None)
    done = client.submit(call, namespace=space, id="done")
    done.wait(HANG_S)
    with pytest.raises(fencepost.Conflict):
        done.cancel()
    with pytest.raises(fencepost.NotFound):
        client.job("absent", namespace=space).status()


@pytest.mark.parametrize(("failures", "last"), [(1, "Succeeded"), (2, "Failed")])
def test_a_failure_is_retried_as_often_as_allowed(client, shop, space, failures, last):
    retry = {"attempts": 2, "backoff": "100ms"}
    job = client.submit(fencepost.call(shop.flaky, failures), namespace=space, id="a", retry=retry)
    first, second = attempts(client, job)
    assert (first.state, first.reason, second.state, job.status().state) == ("Failed", "raised", last, last)
    assert first.evidence.endswith("raised ConnectionError: the gateway is down")
    assert first.permit < second.permit


def test_a_permanent_error_is_not_retried(client, shop, space):
    job = client.submit(fencepost.call(shop.decline), namespace=space, id="a", retry={"attempts": 3})
    (attempt,) = attempts(client, job)
    assert (job.status().state, attempt.reason) == ("Failed", "permanent")


def test_a_value_that_cannot_be_converted_is_refused(client, space):
    job = client.submit("shop.charge", args={"order": 1, "amount": "ten"}, namespace=space, id="a")
    assert [(each.state, each.reason) for each in attempts(client, job)] == [("Failed", "refused")]


def test_a_job_that_no_worker_can_run_waits_until_its_deadline(client, space):
    job = client.submit("shop.chrage", namespace=space, id="a", deadline=1)
    with pytest.raises(fencepost.WaitTimeout):
        client.submit("shop.charge", args={"oder": 1}, namespace=space, id="b").wait(0.2)
    assert job.wait(HANG_S).state == "Skipped"


@pytest.mark.parametrize(
    "settings", [{"cron": "61 * * * *"}, {"every": 60, "args": {"oder": 1}}, {"every": 60, "overlap": "never"}]
)
def test_an_invalid_schedule_is_refused(client, space, settings):
    with pytest.raises(fencepost.Refused):
        client.put_schedule(f"{space}/fee", task="shop.charge", **{"args": {"order": 1}} | settings)


def test_a_schedule_is_triggered_paused_and_deleted(client, shop, space):
    name = f"{space}/fee"
    applied = client.put_schedule(name, task=fencepost.call(shop.charge, 7), cron="0 0 29 2 *")
    assert applied.schedules[0].outcome == "created"
    run = client.wait(client.trigger(name).run_id, HANG_S)
    assert run.attempts[0].evidence.endswith("returned (None, 7, Decimal('1'), None)")
    assert [each.run_id for each in client.runs(name, state="Succeeded")] == [run.run_id]
    assert (client.pause(name).enabled, client.resume(name).enabled) == (False, True)
    client.delete(name)
    with pytest.raises(fencepost.Refused):
        client.trigger(name)


RETRIED = ["Failed", "Succeeded"]


@pytest.mark.parametrize(
    ("how", "under_false", "not_set", "under_true"),
    [
        ("later", RETRIED, RETRIED, RETRIED),
        ("listed", RETRIED, RETRIED, RETRIED),
        ("stopped, gives up", ["Quiesced"], ["Quiesced"], RETRIED),
        ("unlisted", ["Failed"], ["Failed"], ["Failed"]),
        ("stopped, permanent", ["Failed"], ["Failed"], ["Failed"]),
        ("stopped, cancelled", ["Quiesced"], ["Quiesced"], RETRIED),
        ("stopped, listed", ["Quiesced"], ["Quiesced"], RETRIED),
        ("stopped, unlisted", ["Quiesced"], ["Quiesced"], RETRIED),
    ],
)
def test_idempotent_decides_which_failures_are_retried(client, space, how, under_false, not_set, under_true):
    runpy.run_module("tests.support.payment_tasks")

    def submit(job_id, task, **settings):
        return client.submit(task, args={"how": how}, namespace=space, id=job_id, **settings)

    jobs = [
        (submit("a", "pay.false"), under_false),
        (submit("b", "pay.unset", idempotent=False), under_false),
        (submit("c", "pay.unset"), not_set),
        (submit("d", "pay.true"), under_true),
    ]
    assert [[each.state for each in attempts(client, job)] for job, _ in jobs] == [states for _, states in jobs]


def test_without_retry_on_no_exception_asks_for_a_retry(client, space):
    runpy.run_module("tests.support.payment_tasks")
    job = client.submit("pay.false-without-list", args={"how": "listed"}, namespace=space, id="a")
    assert [each.state for each in attempts(client, job)] == ["Failed"]


def test_a_rerun_of_pending_runs_ends_their_backoff(client, shop, space):
    job = client.submit(fencepost.call(shop.flaky, 1), namespace=space, id="a", retry={"attempts": 2, "backoff": "5m"})
    if hasattr(client, "advance"):
        client.advance()
    with pytest.raises(TypeError, match="takes no option of a rerun"):
        client.rerun_many(namespace=space, state="Pending", force=True)
    wait_for("the backoff", lambda: client.rerun_many(namespace=space, state=["Pending"]).changed)
    assert [each.state for each in attempts(client, job)] == ["Failed", "Succeeded"]
