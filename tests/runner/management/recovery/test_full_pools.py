"""A pool that Unknown jobs fill, on the real state machine."""

import msgspec
import pytest

from fencepost.conditions import find_conditions
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from tests.support.live_management import change, claim_and_admit, live_cluster
from tests.support.management import TENANT, decoded

JOB = {"namespace": "shop", "call": {"task": "charge"}}


async def launch_jobs(lost, running=0, **fields):
    """Return the owner of a cluster whose default pool has two slots."""
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"pools": [{"name": "default", "limit": 2}]}, 100)
    for n in range(lost + running):
        run_id = decoded(await change(owner, "/v1/jobs", JOB | {"id": str(n)} | fields, n))["run_id"]
        claim_and_admit(owner, live, run_id)
        if n < lost:
            live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
    return owner


async def pool_problems(owner, **more):
    status = msgspec.json.decode((await owner.ask("GET", "/v1/status", **more)).body, type=StatusForm)
    return [each.cause.partition(" This blocks ")[2] for each in find_conditions(status) if "ool default" in each.cause]


@pytest.mark.parametrize(
    ("lost", "running", "blocked"),
    [(2, 0, ["pool default."]), (1, 1, ["1 of 2 slots of pool default."]), (1, 0, []), (0, 2, [])],
)
async def test_status_names_a_full_pool_with_unknown_runs(lost, running, blocked):
    assert set(await pool_problems(await launch_jobs(lost, running))) == set(blocked)


async def test_a_notification_does_not_wait_for_a_full_pool():
    owner = await launch_jobs(2)
    rule = {"namespace": "shop", "name": "on-call", "on": ["unknown"], "command": {"argv": ["page"]}}
    await change(owner, "/v1/apply", {"notify": [rule]}, 50)
    notification = await change(owner, "/v1/trigger", {"namespace": "shop", "name": "on-call"}, 51)
    job = await change(owner, "/v1/jobs", JOB | {"id": "waits"}, 52)
    shown = [decoded(await owner.ask("GET", f"/v1/runs/{decoded(each)['run_id']}")) for each in (notification, job)]
    assert [each["waiting"]["code"] for each in shown] == ["no_worker", "pool_full"]


async def test_a_tenant_sees_only_a_full_pool_that_its_runs_wait_for():
    owner = await launch_jobs(2)
    assert await pool_problems(owner, principal=TENANT) == []
    await change(owner, "/v1/jobs", JOB | {"namespace": "demo", "id": "mine"}, 50)
    assert len(await pool_problems(owner, principal=TENANT)) == 1


@pytest.mark.parametrize(
    ("given", "shown", "held"), [(None, "hold", 2), ("prove", "prove", 2), ("release", "release", 0)]
)
async def test_on_unknown_decides_whether_a_lost_job_holds_its_slot(given, shown, held):
    owner = await launch_jobs(2, on_unknown=given)
    job = decoded(await owner.ask("GET", "/v1/job", namespace="shop", id="0"))
    assert (job["state"], job["on_unknown"]) == ("Unknown", shown)
    assert decoded(await owner.ask("GET", "/v1/status"))["unresolved"] == held
    assert bool(await pool_problems(owner)) == bool(held)


@pytest.mark.parametrize("on_unknown", ["hold", "release"])
async def test_unknown_runs_that_fill_their_group_await_attestation_even_if_they_are_released(on_unknown):
    owner = await launch_jobs(2, on_unknown=on_unknown, group="org 7")
    for limit, blocked in ((3, set()), (2, {"1 group."})):
        await change(owner, "/v1/apply", {"pools": [{"name": "default", "per_group": {"limit": limit}}]}, 50 + limit)
        status = msgspec.json.decode((await owner.ask("GET", "/v1/status")).body, type=StatusForm)
        assert status.unresolved == 2
        assert {each.cause.partition(" This blocks ")[2] for each in find_conditions(status)} - {""} == blocked
    listed = decoded(await owner.ask("GET", "/v1/unknown"))
    assert [each["released"] for each in listed] == [False, False]
    shown = decoded(await owner.ask("GET", f"/v1/runs/{listed[0]['run_id']}"))
    assert "keeps a slot of group 'org 7' in pool default" in shown["unknown_because"]
