"""The figures of one-off jobs by task, in the API and the CLI."""

import asyncio
import json

import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables.jobs import task_counts
from fencepost.runner.management.api.access.permissions import visible_error, visible_run
from fencepost.worker.protocol import Acceptance
from tests.support.management import INSPECTOR, TENANT, VIEWER, decoded
from tests.support.shop import Shop

HOUR_MS = 3_600_000
ERROR = "ValueError: <b>declined</b>"
TRACEBACK = f'Traceback (most recent call last):\n  File "shop.py", line 1\n{ERROR}\n'


def ask(shop, path="/v1/tasks", **query):
    return asyncio.run(shop.owner.ask("GET", path, **query))


def succeed(shop, run_id, took_ms=1):
    shop.run(run_id, succeeded=True, accepted=Acceptance("e1", shop.owner.clock.now_ms + 1 - took_ms))


@pytest.fixture
def shop():
    made = Shop()
    made.run(made.submit("demo/old", "retired"))
    made.run(made.submit("demo/yesterday", "refund"))
    overnight = made.submit("demo/overnight", "refund")
    made.owner.clock.now_ms += 22 * HOUR_MS + HOUR_MS // 2
    made.run(overnight)
    made.owner.clock.now_ms += 2 * HOUR_MS + HOUR_MS // 2
    for took_ms in (100, 300, 9_000):
        succeed(made, made.submit(f"demo/ok-{took_ms}", "refund"), took_ms)
    made.failed = made.run(made.submit("demo/bad", "refund"), reason="raised", tail=TRACEBACK)
    made.submit("demo/waits", "refund")
    made.submit("demo/later", "refund", HOUR_MS)
    made.start(made.submit("demo-eu/runs"))
    return made


def test_jobs_count_by_when_they_finished_and_by_their_current_state(shop):
    assert [line.split() for line in shop.cli("tasks").splitlines()[1:]] == [
        ["demo/refund", "3", "2", "0", "0", "0", "1", "0", "300", "ms", *ERROR.split(), "0"],
        ["demo-eu/charge", "0", "0", "0", "0", "0", "0", "1", "-", "-", "0"],
    ]
    (refund,) = json.loads(shop.cli("tasks --namespace demo --json"))
    assert refund["failed"] == {"count": 2, "is_capped": False, "hourly": [*[0] * 21, 1, 0, 1]}
    shop.post("/v1/rerun", {"run_id": shop.failed})
    succeed(shop, shop.failed)
    (refund,) = decoded(ask(shop, namespace="demo"))
    assert (refund["succeeded"]["count"], refund["failed"]["count"]) == (4, 1)


def await_retry(shop, task):
    """Fail the first attempt of a job that has another, and return its run's ID."""
    body = {"namespace": "demo", "id": "retried", "call": {"task": task}, "retry": {"attempts": 2}}
    run_id = decoded(shop.post("/v1/jobs", body))["run_id"]
    return shop.run(run_id, reason="raised", tail="Traceback (most recent call last):\nOSError: busy\n")


def test_a_job_that_is_being_retried_does_not_hide_the_one_that_failed(shop):
    assert decoded(ask(shop, namespace="demo"))[0]["last_retried_error"] is None
    retried = await_retry(shop, "refund")
    (refund,) = json.loads(shop.cli("tasks --namespace demo --json"))
    assert (refund["last_failure"]["run_id"], refund["last_failure"]["error"]) == (shop.failed, ERROR)
    assert (refund["last_retried_error"]["run_id"], refund["last_retried_error"]["error"]) == (retried, "OSError: busy")
    assert "busy" not in ask(shop, principal=VIEWER).body.decode()
    shop.cli(f"rerun {refund['last_failure']['run_id']}")
    assert "bad" in shop.ids("Pending")


def test_without_a_failed_job_the_last_failure_is_the_retried_error():
    shop = Shop()
    retried = await_retry(shop, "sync")
    (sync,) = decoded(ask(shop))
    assert (sync["last_failure"]["run_id"], sync["last_failure"]["state"]) == (retried, "Pending")
    assert sync["last_retried_error"] == sync["last_failure"]


def test_the_table_shows_the_later_of_the_two_errors(shop):
    await_retry(shop, "refund")
    assert "OSError: busy" in shop.cli("tasks")
    shop.run(shop.submit("demo/worse", "refund"), reason="raised", tail=TRACEBACK)
    assert ERROR in shop.cli("tasks")


def test_readers_see_only_their_namespaces_and_the_errors_that_they_may_read(shop):
    assert [each["task"] for each in decoded(ask(shop, principal=TENANT))] == ["refund"]
    assert decoded(ask(shop, principal=TENANT, namespace="demo-eu")) == []
    for path in ("/v1/tasks", "/v1/jobs", f"/v1/runs/{shop.failed}"):
        assert [ERROR in ask(shop, path, principal=each).body.decode() for each in (INSPECTOR, VIEWER)] == [True, False]
    assert decoded(ask(shop, "/v1/job", principal=INSPECTOR, namespace="demo", id="bad"))["call"] is None
    app = Principal("app", "operator", frozenset({"demo"}), targets=("task:charge",))
    assert visible_error(shop.owner.db, app, visible_run(shop.owner.db, app, shop.failed)) is None


def test_pages_cover_every_task_once(shop):
    first = ask(shop, limit="1")
    rest = ask(shop, after=first.headers["Fencepost-Next"])
    assert [[each["task"] for each in decoded(page)] for page in (first, rest)] == [["charge"], ["refund"]]
    assert "Fencepost-Next" not in rest.headers


def test_counts_read_only_the_index(shop):
    plan = shop.owner.db.execute(f"EXPLAIN QUERY PLAN {task_counts._COUNT_BETWEEN}", ("", "", 0, 0, 0)).fetchall()
    assert "COVERING INDEX job_runs_by_task" in str(plan)


def test_the_cost_does_not_grow_with_history_and_a_capped_count_is_marked(shop, monkeypatch):
    monkeypatch.setattr(task_counts, "MAX_COUNT", 2)
    monkeypatch.setattr(task_counts, "DURATION_SAMPLE", 2)

    def count_steps():
        steps = []
        shop.owner.db.set_progress_handler(lambda: steps.append(1), 1)
        assert str(task_counts.count_finished(shop.owner.db, "demo/refund", RunState.SUCCEEDED, 0)) == "2+"
        ask(shop)
        shop.owner.db.set_progress_handler(None, 1)
        return len(steps)

    count_steps()  # prepares the statements
    before = count_steps()
    for n in range(40):
        succeed(shop, shop.submit(f"demo/more-{n}", "refund"))
    assert count_steps() <= before + 20
