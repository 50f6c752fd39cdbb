"""A task's `pool` applies to all of its work that names none, however and whenever that was submitted."""

import pytest

import fencepost
from fencepost.runner.owner import run_router
from fencepost.runner.workers import reported_settings
from fencepost.worker import task, task_policy
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.rows import contact

JOB = {"namespace": "shop", "id": "a"}


@pytest.fixture
def client():
    with fencepost.testing.Client() as client:
        yield client


@pytest.fixture
def deploy(client):
    """Return a function that gives the worker a task, which no caller has imported, and returns its calls."""
    calls = []

    def deploy(**settings):
        task._tasks.pop("mail", None)
        fencepost.task("mail", **settings)(lambda: calls.append(1))
        client.advance()
        task_policy._policies.clear()
        return calls

    return deploy


def define(client, name="mail", limit=1):
    client.apply({"pools": [{"name": name, "limit": limit}]})


def pools_and_states(client):
    return sorted((run.pool, run.state) for run in client.runs())


def test_an_imported_task_gives_its_settings_to_jobs_and_schedules(client):
    define(client), define(client, "bulk")
    call = fencepost.call(fencepost.task("mail", pool="mail", on_unknown="release")(lambda: None))
    for job_id, options, expected in (
        ("a", {}, ("mail", "release")),
        ("b", {"pool": "default"}, ("mail", "release")),
        ("c", {"pool": "bulk", "on_unknown": "hold"}, ("bulk", "hold")),
    ):
        status = client.submit(call, namespace="shop", id=job_id, **options).wait()
        assert (status.pool, status.on_unknown) == expected
    client.put_schedule("shop/digest", task=call, every=60)
    assert [(each.pool, each.on_unknown) for each in client.schedules()] == [("mail", "release")]


@pytest.mark.parametrize("settings", [{"pool": "Mail"}, {"pool": ""}, {"pool": 1}, {"on_unknown": "retry"}])
def test_an_invalid_setting_is_refused_by_the_decorator(settings):
    with pytest.raises(ValueError, match=next(iter(settings))):
        fencepost.task("mail", **settings)


def test_all_work_that_calls_it_by_name_obeys_the_limit(client, deploy, monkeypatch):
    monkeypatch.setattr(run_router, "SLICE_RUNS", 2)
    define(client, limit=0)
    for n in range(5):
        client.submit("mail", namespace="shop", id=f"before-{n}", delay=30 * (n == 0))
    client.put_schedule("shop/digest", task="mail", every=60)
    calls = deploy(pool="mail")
    job = client.submit("mail", delay=10, **JOB)
    assert (job.warnings, job.status().pool) == ((), "mail")
    client.advance(61)
    assert (calls, pools_and_states(client)) == ([], [("mail", "Pending")] * 7)
    define(client)
    client.advance()
    assert (len(calls), {each.pool for each in client.jobs()}) == (7, {"mail"})


def test_grouped_jobs_that_moved_obey_the_rate_of_their_group(client, deploy):
    client.apply({"pools": [{"name": "mail", "limit": 9, "per_group": {"rate": "1/m"}}]})
    for n in range(4):
        client.submit("mail", namespace="shop", id=str(n), group=f"org-{n % 2}")
    calls = deploy(pool="mail")
    client.advance(30)
    assert len(calls) == 2
    client.advance(60)
    assert len(calls) == 4


def test_work_waits_for_a_pool_that_does_not_exist(client, deploy):
    job = client.submit("mail", **JOB)
    calls = deploy(pool="mail")
    with pytest.raises(fencepost.Refused) as refused:
        client.submit("mail", namespace="shop", id="b")
    client.advance(600)
    assert (refused.value.code, calls) == ("unknown_pool", [])
    assert "pool mail" in job.status().cannot_start
    digest = {"namespace": "shop", "name": "digest", "every": 3_600, "call": {"task": "mail"}}
    assert not client.apply({"pools": [{"name": "mail", "limit": 1}], "schedules": [digest]}).warnings
    assert (job.wait(1).state, job.status().pool) == ("Succeeded", "mail")


def test_a_worker_with_older_code_does_not_escape_the_limit(client, deploy):
    define(client, limit=0)
    client.put_schedule("shop/digest", task="mail", every=60)
    deploy(pool="mail")
    calls = deploy()
    client.advance(61)
    assert (calls, pools_and_states(client)) == ([], [("mail", "Pending")])


def test_on_unknown_is_not_taken_from_workers(client, deploy):
    deploy(on_unknown="release")
    job = client.submit("mail", **JOB)
    (warning,) = job.warnings
    assert (job.status().on_unknown, "on_unknown" in warning, "--tasks" in warning) == ("hold", True, False)
    job = client.submit("mail", namespace="shop", id="b", on_unknown="release")
    assert (job.status().on_unknown, job.warnings) == ("release", ())


def test_a_report_covers_only_work_that_its_worker_may_run():
    reports = reported_settings.ReportedSettings()
    reports.defined_pools = frozenset({"p"})
    tasks = {"mail": TaskForm("mail", pool="p"), "typo": TaskForm("typo", pool="q")}
    reports.record(contact("w1", tasks=tasks, pools=frozenset({"p"})), None)
    assert reports.pools_at(1)("mail", "default", "shop") is None
    reports.record(contact("w2", tasks=tasks, pools=None, namespaces=frozenset({"shop"})), None)
    soon, later, last = map(reports.pools_at, (100, 3_000, 4_000))
    assert (soon("typo", "default", "shop"), later("mail", "default", "shop")) == (("q", False), ("p", True))
    assert (soon("mail", "bulk", "shop"), soon("mail", "default", "other")) == (None, None)
    assert (later("typo", "default", "shop"), last("mail", "default", "shop")) == (None, None)
