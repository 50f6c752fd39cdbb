"""Warnings about a task call that no connected worker accepts, at `apply` and afterwards."""

from threading import Event
from typing import Any

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.engine.python_tasks.signature import BadArguments, signatures
from fencepost.worker.protocol import Accept, CommandTarget, TaskTarget
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.support.live_management import LiveOwner, change, live_cluster, trigger_and_admit
from tests.support.management import TENANT, decoded
from tests.support.rows import contact

CLOSE = TaskForm("close", (Parameter("month", ("string",)),))
CALL: dict[str, Any] = {
    "namespace": "demo",
    "name": "close",
    "every_s": 60,
    "call": {"task": "close", "args": {"month": "last"}},
}


def programs(live: LiveOwner, *contacts: Contact) -> None:
    live.contacts = contacts


async def test_apply_rejects_arguments_no_worker_accepts_and_warns_without_workers() -> None:
    owner, follower, live = live_cluster()
    programs(live, contact("w1", tasks={"close": CLOSE}))
    wrong = CALL | {"call": {"task": "close", "args": {"mnth": "last"}}}
    for voter in (owner, follower):
        reply = await change(voter, "/v1/apply", {"schedules": [wrong]}, 1)
        assert reply.status == 422
        assert "schedule demo/close: call: task close: it has no parameter 'mnth'" in decoded(reply)["detail"]
    assert "warnings" not in decoded(await change(owner, "/v1/apply", {"schedules": [CALL]}, 2))
    programs(live)
    preview = decoded(await owner.ask("POST", "/v1/apply", {"schedules": [CALL]}, dry_run="true", key=None))
    (warning,) = preview["warnings"]
    assert warning.startswith("demo/close: no connected worker has the task close")
    assert decoded(await change(owner, "/v1/apply", {"schedules": [CALL]}, 3))["warnings"] == [warning]


async def test_a_value_for_a_parameter_of_an_unsupported_type_names_that_cause() -> None:
    def close(month: str, done: Event | None = None) -> None: ...

    task = signatures({"close": close})["close"]
    owner, _, live = live_cluster()
    programs(live, contact("w1", tasks={"close": task.form}))

    async def apply(key, **args):
        call = {"task": "close", "args": {"month": "last", **args}}
        return await change(owner, "/v1/apply", {"schedules": [CALL | {"call": call}]}, key)

    assert "args.done: the parameter's type cannot be read from JSON" in decoded(await apply(1, done=1))["detail"]
    assert "no parameter 'dne'; it takes month, according" in decoded(await apply(2, dne=1))["detail"]
    assert (await apply(3)).status == 200
    with pytest.raises(BadArguments, match="argument `done`: the parameter's type cannot be read from JSON"):
        task.convert_arguments({"month": "last", "done": 1})


async def test_apply_accepts_an_unchanged_schedule_whose_arguments_no_longer_fit() -> None:
    owner, follower, live = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [CALL]}, 1)
    programs(live, contact("w1", tasks={"close": TaskForm("close", (Parameter("quarter"),))}))
    other = {"namespace": "demo", "name": "other", "every_s": 60, "command": {"argv": ["true"]}}
    both = {"schedules": [CALL, other]}
    preview = decoded(await follower.ask("POST", "/v1/apply", both, dry_run="true", key=None))
    assert (preview["unchanged"], preview["creates"]) == (["demo/close"], ["demo/other"])
    done = decoded(await change(follower, "/v1/apply", both, 2))
    assert [each["outcome"] for each in done["schedules"]] == ["unchanged", "created"]
    (warning,) = done["warnings"]
    assert warning.startswith("demo/close: task close: it has no parameter 'month'")
    assert preview["warnings"] == [warning]
    assert (await change(owner, "/v1/apply", {"schedules": [CALL | {"every_s": 30}]}, 3)).status == 422
    await change(owner, "/v1/delete", {"namespace": "demo", "name": "close"}, 4)
    assert (await change(owner, "/v1/apply", both, 5)).status == 422, "it would come back"


async def test_schedules_next_and_why_report_an_incompatible_task() -> None:
    owner, follower, live = live_cluster()
    programs(live, contact("w1", tasks={"close": CLOSE}))
    await change(owner, "/v1/apply", {"schedules": [CALL]}, 1)
    assert decoded(await owner.ask("GET", "/v1/schedules"))[0]["blocked"] is None
    programs(live, contact("w1", tasks={"close": TaskForm("close", (Parameter("quarter"),))}))
    for voter in (owner, follower):
        (row,) = decoded(await voter.ask("GET", "/v1/schedules"))
        assert row["blocked"]["why"] == "no_task"
        assert "it has no parameter 'month'; it takes quarter, according to worker w1" in row["blocked"]["says"]
        assert row["task"] == "close"


async def test_why_reports_that_a_due_run_waits_for_a_worker_with_the_task() -> None:
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [CALL]}, 1)
    row = queries.schedule_named(owner.db, "demo", "close")
    assert row is not None
    due_ms = owner.clock.now_ms = row.watermark_ms + 60_000
    of = (row.schedule_id, row.definition_revision, row.watermark_ms, due_ms)
    assert live.commit(Materialise(*of, (), (due_ms,))).detail["runs"]
    programs(live)
    span = {"from": format_timestamp(due_ms), "to": format_timestamp(due_ms)}
    (explanation,) = decoded(await owner.ask("GET", "/v1/why", namespace="demo", name="close", **span))
    assert explanation["what"] == "Pending"
    assert explanation["says"].startswith("no connected worker has the task close; its runs wait")


async def test_a_run_whose_task_no_worker_can_call_says_so() -> None:
    """The schedule has changed since, and the program with it: what the run asks for is what it froze."""
    owner, follower, live = live_cluster()
    programs(live, contact("w1", tasks={"close": CLOSE}))
    await change(owner, "/v1/apply", {"schedules": [CALL]}, 1)
    run_id = decoded(await change(owner, "/v1/trigger", {"namespace": "demo", "name": "close"}, 2))["run_id"]
    waits = decoded(await owner.ask("GET", f"/v1/runs/{run_id}"))["waits_for"]
    assert waits.startswith("a worker of pool default that has the task close, and has a free slot")
    programs(live, contact("w1", tasks={"close": TaskForm("close", (Parameter("quarter"),))}))
    quarterly = CALL | {"call": {"task": "close", "args": {"quarter": 1}}}
    assert "warnings" not in decoded(await change(owner, "/v1/apply", {"schedules": [quarterly]}, 3))
    for voter in (owner, follower):
        waits = decoded(await voter.ask("GET", f"/v1/runs/{run_id}"))["waits_for"]
        assert waits.startswith("a worker that can take it: task close: it has no parameter 'month'")


async def test_status_lists_schedules_whose_task_no_worker_can_call() -> None:
    owner, follower, live = live_cluster()
    shadow, off = CALL | {"name": "shadow", "shadow": True}, CALL | {"name": "off"}
    others = CALL | {"namespace": "acme"}
    command = {"namespace": "demo", "name": "command", "every_s": 60, "command": {"argv": ["true"]}}
    await change(owner, "/v1/apply", {"schedules": [CALL, shadow, off, command, others]}, 1)
    await change(owner, "/v1/disable", {"namespace": "demo", "name": "off"}, 2)
    programs(live, contact("w1", tasks={"other": TaskForm("other")}))
    says = "no connected worker has the task close; its runs wait for a compatible worker"
    expected = [{"name": name, "says": says} for name in ("acme/close", "demo/close")]
    assert decoded(await owner.ask("GET", "/v1/status"))["uncalled"] == expected
    assert decoded(await follower.ask("GET", "/v1/status"))["uncalled"] is None
    assert decoded(await follower.ask("GET", "/v1/workers"))["uncalled"] == expected
    assert decoded(await owner.ask("GET", "/v1/status", principal=TENANT))["uncalled"] == expected[1:]
    programs(live, contact("w1", tasks={"close": CLOSE}))
    assert decoded(await owner.ask("GET", "/v1/status"))["uncalled"] == []


async def test_a_stored_call_is_shown_as_it_is_written() -> None:
    owner, _, _ = live_cluster()
    nested = {"call": {"task": "close", "args": {"a": [1, True, {"b": 1.5}], "c": {"d": "e"}}, "timeout_ms": 60_000}}
    await change(owner, "/v1/apply", {"schedules": [CALL | nested]}, 1)
    (stored,) = decoded(await owner.ask("GET", "/v1/schedules/demo/close"))["schedules"]
    assert stored["call"] == nested["call"] | {"kind": "task"}


async def test_task_output_requests_point_to_the_application_log() -> None:
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [CALL]}, 1)
    run_id = await trigger_and_admit(owner, live, "close", 2)
    accept = Accept(run_id=run_id, attempt=1, incarnation="a4", ledger="l1", execution_id="process 7", started_ms=1)
    live.commit(ReportOp("w1", accept))
    reply = await owner.ask("GET", f"/v1/runs/{run_id}/output")
    assert reply.status == 409
    assert "is in that worker's log" in decoded(reply)["detail"]


async def test_status_reports_one_pending_job_per_missing_task() -> None:
    owner, _, live = live_cluster()
    programs(live, contact("w1", tasks={"close": TaskForm("close")}))
    for n, (task, delay_ms) in enumerate([("close", 0), ("clsoe", 0), ("clsoe", 0), ("not_yet_deployed", 3_600_000)]):
        await change(
            owner, "/v1/jobs", {"namespace": "acme", "id": str(n), "call": {"task": task}, "delay_ms": delay_ms}, n
        )
    (problem,) = decoded(await owner.ask("GET", "/v1/status"))["uncalled"]
    assert problem["name"] in {"acme/job:1", "acme/job:2"}
    assert "clsoe" in problem["says"]
    assert decoded(await owner.ask("GET", "/v1/status", principal=TENANT))["uncalled"] == []
    for n in (1, 2):
        await change(owner, "/v1/jobs/cancel", {"namespace": "acme", "id": str(n)}, 10 + n)
    assert decoded(await owner.ask("GET", "/v1/status"))["uncalled"] == []


async def test_a_submission_warns_if_no_worker_could_start_the_new_job():
    owner, follower, live = live_cluster()
    programs(live, contact("w1", tasks={"close": CLOSE}))

    async def warnings(n, job_id, args):
        job = {"namespace": "demo", "id": job_id, "call": {"task": "close", "args": args}, "delay_ms": 60_000}
        return decoded(await change(follower, "/v1/jobs", job, n)).get("warnings")

    assert await warnings(1, "a", {"month": "May"}) is None
    mismatch = "task close: args.month: expected string, got integer, according to worker w1"
    assert await warnings(2, "b", {"month": 5}) == [f"{mismatch}; the job waits for a compatible worker"]
    assert await warnings(3, "b", {"month": 5}) is None, "the job exists, and may have finished"
    metrics = (await owner.ask("GET", "/metrics")).body.decode()
    assert 'fencepost_stranded_work{cause="arguments",namespace="demo",subject="close"} 1.0' in metrics
    await change(owner, "/v1/jobs", {"namespace": "acme", "id": "c", "call": {"task": "private"}}, 4)
    assert "private" not in str(decoded(await owner.ask("GET", "/v1/status", principal=TENANT)))


async def test_a_job_reports_why_it_cannot_start_until_a_worker_accepts_it():
    owner, _, live = live_cluster()
    programs(live, contact("w1", tasks={}))
    job = {"namespace": "demo", "id": "a", "call": {"task": "close", "args": {"month": "May"}}, "delay_ms": 60_000}
    await change(owner, "/v1/jobs", job, 1)

    async def cannot_start():
        return decoded(await owner.ask("GET", "/v1/job", namespace="demo", id="a"))["cannot_start"]

    assert await cannot_start() == "no connected worker has the task close"
    programs(live, contact("w1", tasks={"close": CLOSE}))
    assert await cannot_start() is None
    programs(live, contact("w1", tasks={}))
    await change(owner, "/v1/jobs/cancel", {"namespace": "demo", "id": "a"}, 2)
    assert await cannot_start() is None


async def test_apply_warns_about_a_user_and_once_about_a_pool_without_workers():
    owner, _, live = live_cluster()
    programs(live, contact("w1", users=frozenset(), pools=frozenset({"default"})))
    command = {"namespace": "demo", "every_s": 60, "command": {"argv": ["true"]}}
    schedules = [command | {"name": f"train{n}", "pool": "gpu"} for n in range(8)]
    schedules.append(command | {"name": "dump", "command": {"argv": ["true"], "user": "<@all>\n"}})
    done = await change(owner, "/v1/apply", {"pools": [{"name": "gpu", "limit": 1}], "schedules": schedules}, 1)
    pool, user = decoded(done)["warnings"]
    assert pool.startswith("demo/train0 and 7 more: no connected worker serves pool gpu for namespace demo")
    assert user.startswith("demo/dump: no connected worker allows the user ??all??: run `fencepost worker allow-users")


def test_a_worker_that_has_the_task_but_accepts_no_work_is_named():
    fleet = Fleet([contact("w1", tasks={"close": CLOSE}, slots=0)])
    problem = fleet.diagnose(TaskTarget("close", {"month": "last"}), "default", "demo")
    assert problem.message == "the workers that have the task close accept no work: w1"


def test_the_unprivileged_user_is_named_as_it_is_written():
    fleet = Fleet([contact("w1", users=frozenset())])
    problem = fleet.diagnose(CommandTarget(argv=("true",), user="@unprivileged"), "default", "demo")
    assert (problem.cause, problem.subject) == ("user", "@unprivileged")
