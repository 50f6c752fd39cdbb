"""A task that is called by name keeps `required=True` and `idempotent=False`, once a worker has reported them."""

import pytest

import fencepost
from fencepost.runner.workers import reported_settings
from fencepost.worker import task, task_policy
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.rows import contact

JOB = {"namespace": "shop", "id": "a"}
SYNC = {"task": "pay", "every": 600}


@pytest.fixture
def client():
    with fencepost.testing.Client() as client:
        yield client


@pytest.fixture
def deploy(client):
    """Return a function that gives the worker a failing task with some settings, which no caller has imported."""
    calls = []

    def deploy(**settings):
        task._tasks.pop("pay", None)

        @fencepost.task("pay", **settings)
        def pay():
            calls.append(1)
            raise OSError

        client.advance()
        task_policy._policies.clear()
        return calls

    return deploy


def is_required(client):
    (schedule,) = client.schedules()
    return schedule.required is True


@pytest.mark.parametrize("is_applied_first", [False, True])
def test_the_failure_of_a_frequent_schedule_is_outstanding(client, deploy, is_applied_first):
    if is_applied_first:
        client.put_schedule("shop/sync", **SYNC)
    deploy(required=True)
    applied = client.put_schedule("shop/sync", **SYNC)
    client.advance(600)
    assert [run.state for run in client.runs(outstanding=True)] == ["Failed"]
    assert (applied.schedules[0].outcome, applied.warnings or []) == (
        "unchanged" if is_applied_first else "created",
        [],
    )
    assert client.put_schedule("shop/sync", **SYNC).schedules[0].outcome == "unchanged"


def test_a_schedule_overrides_its_task(client, deploy):
    deploy(required=True)
    client.put_schedule("shop/sync", **SYNC)
    client.put_schedule("shop/sync", required=False, **SYNC)
    client.advance(600)
    assert not list(client.runs(outstanding=True))


def test_a_job_counts_as_declared_and_keeps_its_identity(client, deploy):
    client.submit("pay", delay=600, **JOB)
    deploy(required=True)
    again, new = client.submit("pay", **JOB), client.submit("pay", namespace="shop", id="b")
    assert (again.created, again.warnings, new.warnings) == (False, (), ())
    assert (new.status().required, bool(new.status().required_by_default)) == (True, False)


@pytest.mark.parametrize("older", [{}, {"idempotent": True}])
def test_a_worker_with_older_code_does_not_repeat_the_work(client, deploy, older):
    deploy(idempotent=False)
    calls = deploy(**older)
    assert client.submit("pay", retry={"attempts": 3}, **JOB).wait().state == "Failed"
    assert len(calls) == 1


def test_a_removed_setting_lapses(client, deploy, monkeypatch):
    deploy(required=True, idempotent=False)
    client.put_schedule("shop/sync", **SYNC)
    calls = deploy()
    client.put_schedule("shop/sync", jitter=1, **SYNC)
    client.advance(700)
    assert is_required(client)
    monkeypatch.setattr(reported_settings, "RETENTION_S", 0)
    client.advance(3_000)
    assert not is_required(client)
    calls.clear()
    client.submit("pay", retry={"attempts": 3}, **JOB).wait()
    assert len(calls) == 3


def test_a_report_covers_only_its_workers_pools_and_namespaces():
    reports = reported_settings.ReportedSettings()
    form = TaskForm("pay", defaults=("required", "idempotent"))
    reports.record(contact("w1", tasks={"pay": form}, pools=frozenset({"p"}), namespaces=frozenset({"shop"})), None)
    holds = reports.at(3_000)
    assert holds("required", "pay", "p", "shop")
    assert not holds("required", "pay", "p", "other")
    assert not holds("required", "pay", "default", "shop")
    assert not holds("idempotent", "pay", "p", "shop")
    assert not reports.at(4_000)("required", "pay", "p", "shop")
