"""The owner holds the read of a job or run until the work finishes, on virtual time."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.http.routing import RouteTable
from fencepost.runner.management.api.routes import management_routes
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.monitored import OPERATOR, PRINCIPALS, monitored
from tests.support.runner import FakeWorker, elapsed_s, voter

JOB = {"namespace": "shop", "id": "a"}
WAIT_S = 5


async def ask(one, path, body=None, *, wait_s=0, principal=OPERATOR, **query):
    method = "GET" if body is None else "POST"
    table = RouteTable((each.method, each.path, each) for each in management_routes(one.management))
    route, params = table.find(method, path)
    assert route.may_wait or not wait_s
    headers, raw = {"idempotency-key": one.management.new_id()}, json.dumps(body).encode()
    request = Request(method, path, params, query, headers, raw, "application/json", principal, wait_s=wait_s)
    return json.loads((await route.handler(request)).body)


@asynccontextmanager
async def job_with_waiter(*, by_run_id=False, **settings):
    """Yield a voter, its worker, and the task of a held read that returns the state and the seconds it took."""
    one = voter()

    async def read():
        path, query = (f"/v1/runs/{job['run_id']}", {}) if by_run_id else ("/v1/job", JOB)
        began_s = elapsed_s()
        return (await ask(one, path, wait_s=WAIT_S, **query))["state"], round(elapsed_s() - began_s)

    async with monitored(one):
        job = await ask(one, "/v1/jobs", JOB | {"call": {"task": "pay"}} | settings)
        yield one, FakeWorker(one, serves=["task"], tasks=[TaskForm("pay")]), asyncio.create_task(read())


@pytest.mark.parametrize("by_run_id", [False, True])
@pytest.mark.parametrize(("report", "state"), [("finish", "Succeeded"), ("cannot_tell", "Unknown")])
def test_a_read_is_held_through_the_launch_and_returns_with_the_report(by_run_id, report, state):
    async def scenario():
        async with job_with_waiter(by_run_id=by_run_id) as (one, worker, waiter):
            claim = await worker.launched()
            await asyncio.sleep(2)
            await worker.report(getattr(worker, report)(claim))
            assert await waiter == (state, 2)
            async with asyncio.timeout(0.5):
                assert (await ask(one, "/v1/job", wait_s=WAIT_S, **JOB))["state"] == state
            assert not one.runner.owned.waiters._by_key

    simulate(scenario)


def test_a_scheduled_job_is_awaited_until_its_run_finishes():
    async def scenario():
        async with job_with_waiter(delay_ms=3_000) as (_, worker, waiter):
            await worker.report(worker.finish(await worker.launched()))
            assert await waiter == ("Succeeded", 3)

    simulate(scenario)


def test_cancelling_a_scheduled_job_ends_the_hold():
    async def scenario():
        async with job_with_waiter(delay_ms=60_000) as (one, _, waiter):
            await asyncio.sleep(1)
            await ask(one, "/v1/jobs/cancel", JOB)
            assert await waiter == ("Cancelled", 1)

    simulate(scenario)


def test_the_hold_ends_at_its_limit():
    async def scenario():
        async with job_with_waiter() as (one, _, waiter):
            assert await waiter == ("Pending", WAIT_S)
            assert not one.runner.owned.waiters._by_key

    simulate(scenario)


def test_the_hold_ends_with_the_ownership():
    async def scenario():
        async with job_with_waiter() as (one, _, waiter):
            await asyncio.sleep(1)
            one.node.depose("node2")
            assert await waiter == ("Pending", 1)

    simulate(scenario)


def test_a_hidden_job_is_not_found_at_once():
    async def scenario():
        async with job_with_waiter() as (one, _, waiter):
            run_id = (await ask(one, "/v1/job", **JOB))["run_id"]
            for path, query in (("/v1/job", JOB), (f"/v1/runs/{run_id}", {})):
                with pytest.raises(Problem) as raised:
                    await asyncio.wait_for(ask(one, path, wait_s=WAIT_S, principal=PRINCIPALS[2], **query), 0.5)
                assert raised.value.status == 404
            await waiter

    simulate(scenario)
