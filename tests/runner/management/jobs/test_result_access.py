"""Who can read a job's stored result, over HTTP, in the console and through MCP."""

import pytest

from fencepost.client.application.errors import ResultUnavailable
from fencepost.client.application.job_result import value_of
from fencepost.client.results import Result
from fencepost.models.jobs import JobForm
from fencepost.worker.protocol.returned import Returned
from tests.fencepost.mcp.test_server import agent, call_tool
from tests.support import incident
from tests.support.console import console
from tests.support.jobs import succeed_with
from tests.support.live_management import NAME, change, live_cluster
from tests.support.management import INSPECTOR, OPERATOR, RECOVERY, VIEWER, decoded, write_configurations

JOB = {"namespace": "ops", "id": "cart"}


@pytest.fixture
def voters():
    driver = incident.build_incident()
    succeed_with(driver, Returned('{"note":"<b>s3cret"}', "Cart"), "cart", namespace="ops")
    succeed_with(driver, Returned(problem="too_large"), "export", namespace="ops")
    return incident.voters(driver.db)


async def test_only_those_who_read_the_arguments_read_the_result(voters):
    for principal in (OPERATOR, RECOVERY, INSPECTOR, VIEWER):
        job = decoded(await voters[0].ask("GET", "/v1/job", **JOB, principal=principal))
        if principal in {OPERATOR, RECOVERY}:
            assert job["result"] == {"value": {"note": "<b>s3cret"}, "type": "Cart", "problem": None, "detail": None}
            continue
        assert "s3cret" not in str(job)
        with pytest.raises(ResultUnavailable) as raised:
            value_of(Result(job, JobForm).value)
        assert raised.value.code == "not_permitted"
    for path in ("/v1/jobs", "/v1/runs", f"/v1/runs/{job['run_id']}", "/v1/events", "/v1/tasks"):
        reply = await voters[0].ask("GET", path)
        assert (reply.status, b"s3cret" in reply.body) == (200, False)


async def test_the_console_shows_the_result_or_its_problem(voters):
    async with console(voters) as site:
        await site.sign_in()
        assert "&lt;b&gt;s3cret" in await site.get("jobs/show?namespace=ops&id=cart")
        assert "64 KiB" in await site.get("jobs/show?namespace=ops&id=export")


async def test_an_agent_reads_neither_arguments_nor_result(voters, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_configurations(tmp_path)
    async with agent(voters[0]) as client:
        job = (await call_tool(client, "why", schedule="ops/cart"))["answer"]
        run = await call_tool(client, "show", run=job["run_id"])
    assert job["state"] == "Succeeded"
    assert not {"call", "result"} & job.keys()
    assert "s3cret" not in str(run)


async def test_the_flag_is_for_jobs_and_is_not_shown_to_older_clients():
    owner, _, live = live_cluster()
    call = {"task": "add", "store_result": True}
    schedule = NAME | {"every_s": 60, "call": call}
    assert (await change(owner, "/v1/apply", {"schedules": [schedule]}, 1)).status == 422
    assert decoded(await change(owner, "/v1/jobs", JOB | {"call": call}, 2))["created"]
    assert "store_result" not in decoded(await owner.ask("GET", "/v1/job", **JOB))["call"]
    live.version = 12
    other = JOB | {"id": "other"}
    assert decoded(await change(owner, "/v1/jobs", other | {"call": call}, 3))["code"] == "upgrade_pending"
    assert decoded(await change(owner, "/v1/jobs", other | {"call": call | {"store_result": False}}, 4))["created"]
