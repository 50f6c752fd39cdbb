"""The polls of every connected worker count when a rerun asks for its permit, and for a restored run."""

import asyncio
import re

import pytest

from fencepost.runner.settings import Timing
from fencepost.worker.protocol.frozen_target import target_digest
from fencepost.worker.protocol.task_form import TaskForm
from tests.explore.simulate.operations.cluster import Cluster
from tests.explore.simulate.plan import Plan
from tests.support.clock import simulate
from tests.support.item_commands import command_of
from tests.support.runner import FakeWorker

NAME = {"namespace": "demo", "name": "pay"}
STATEMENT = {"attester": "Rita", "statement": "it has stopped", "evidence": "OPS-7"}


def in_cluster(scenario):
    async def run():
        async with asyncio.TaskGroup() as tasks:
            cluster = Cluster(Plan(0), tasks, Timing())
            await cluster.start()
            definition = NAME | {"cron": "0 0 29 2 *", "command": {"argv": ["true"], "timeout_ms": 1_000}}
            await cluster.post("/v1/apply", {"schedules": [definition]})
            await scenario(cluster, (await cluster.post("/v1/trigger", NAME))[1]["run_id"])
            cluster.stop()

    simulate(run)


async def show(cluster, run_id):
    return (await cluster.get(f"/v1/runs/{run_id}"))[1]


async def attest(cluster, run_id, **more):
    row_revision = (await show(cluster, run_id))["attempts"][0]["row_revision"]
    body = {"run_id": run_id, "attempt": 1, "row_revision": row_revision, **STATEMENT, **more}
    return (await cluster.post("/v1/attest", body))[1]


async def rerun_while_cut_off(cluster, run_id, **overrides):
    """Return a worker that missed the attestation and rerun of its job, and that job's claim."""
    worker = FakeWorker(cluster)
    claim = await worker.launched()
    await worker.poll()
    await asyncio.sleep(65)
    await attest(cluster, run_id)
    assert (await cluster.post("/v1/rerun", {"run_id": run_id, **overrides}))[1]["state"] == "Pending"
    return worker, claim


@pytest.mark.parametrize(
    ("overrides", "answer", "state"), [({}, "denied", "Quiesced"), ({"despite_evidence": "ps"}, "granted", "Active")]
)
def test_a_rerun_gets_no_permit_beside_a_job_that_its_returning_worker_lists(overrides, answer, state):
    async def scenario(cluster, run_id):
        returning, _ = await rerun_while_cut_off(cluster, run_id, **overrides)
        other = FakeWorker(cluster, "w2", "i2", "l2")
        claim = await other.claim()
        await returning.poll()
        assert ((await other.permit(claim)).kind, (await show(cluster, run_id))["state"]) == (answer, state)

    in_cluster(scenario)


def test_no_view_offers_the_rerun_of_attested_work_while_its_worker_lists_it():
    async def advice(cluster, run_id):
        """Return the command and the note, which every view of the job must agree on."""
        status = (await cluster.get("/v1/status"))[1]
        views = [
            await show(cluster, run_id),
            *await cluster.list_runs(outstanding="true"),
            (await cluster.get("/v1/job", namespace="demo", id="j"))[1],
            *(await cluster.get("/v1/jobs"))[1],
        ]
        items = [*status["outstanding"], status["outstanding_groups"][0]["latest"]]
        items += [each["outstanding"] for each in views]
        assert len(items) == 6
        (agreed,) = {(command_of(each), each["note"]) for each in items}
        return agreed

    async def scenario(cluster, other_run_id):
        await cluster.post("/v1/cancel", {"run_id": other_run_id})
        job = {"namespace": "demo", "id": "j", "call": {"task": "pay"}, "required": True}
        assert (await cluster.post("/v1/jobs", job))[0] < 300
        worker = FakeWorker(cluster, tasks=[TaskForm("pay")])
        claim = await worker.launched()
        run_id = (await cluster.get("/v1/job", namespace="demo", id="j"))[1]["run_id"]
        await worker.poll()
        await asyncio.sleep(65)
        await attest(cluster, run_id)
        assert (await advice(cluster, run_id))[0].startswith(f"fencepost rerun {run_id} --as-of ")

        await worker.poll()
        command, note = await advice(cluster, run_id)
        assert (command, "last seen running" in note) == (None, True)
        assert (await cluster.post("/v1/rerun", {"run_id": run_id}))[1]["reason"] == "still_alive"

        await worker.report(worker.finish(claim, succeeded=False))
        worker.held.clear()
        await worker.poll()
        assert (await advice(cluster, run_id))[0].startswith(f"fencepost rerun {run_id} --as-of ")

    in_cluster(scenario)


def test_show_contradicts_an_attestation_while_the_worker_lists_the_job():
    async def explanation(cluster, run_id):
        details = await show(cluster, run_id)
        assert details["state"] == "Quiesced"
        assert details["unknown_because"] == " ".join(details["uncertainty"])
        return details.get("still_running", False), "has stopped" in details["unknown_because"]

    async def scenario(cluster, run_id):
        worker = FakeWorker(cluster)
        claim = await worker.launched()
        await worker.poll()
        await asyncio.sleep(65)
        await attest(cluster, run_id)
        assert await explanation(cluster, run_id) == (False, True)

        await worker.poll()
        assert await explanation(cluster, run_id) == (True, False)

        await worker.report(worker.finish(claim, succeeded=False))
        worker.held.clear()
        await worker.poll()
        assert await explanation(cluster, run_id) == (False, True)

    in_cluster(scenario)


@pytest.mark.parametrize("is_attested", [False, True])
def test_a_voter_that_gets_no_polls_offers_a_rerun_only_if_the_worker_confirmed_the_stop(is_attested):
    async def scenario(cluster, other_run_id):
        await cluster.post("/v1/cancel", {"run_id": other_run_id})
        await cluster.post("/v1/jobs", {"namespace": "demo", "id": "j", "call": {"task": "pay"}, "required": True})
        worker = FakeWorker(cluster, tasks=[TaskForm("pay")])
        claim = await worker.launched()
        run_id = (await cluster.get("/v1/job", namespace="demo", id="j"))[1]["run_id"]
        if is_attested:
            await worker.poll()
            await asyncio.sleep(65)
            await attest(cluster, run_id)
        else:
            await worker.report(worker.finish(claim, succeeded=False))

        cluster.management.node.depose()
        await asyncio.sleep(1)
        assert not cluster.management.owner.is_owner
        status = (await cluster.get("/v1/status"))[1]
        (item,) = status["outstanding"]
        assert (f"fencepost rerun {run_id}" in str(status)) is not is_attested
        assert (f"fencepost show {run_id}" in item["note"]) is is_attested
        assert item["may_have_run"] is is_attested

    in_cluster(scenario)


@pytest.mark.parametrize("listed_as", [{"phase": "ended"}, {"phase": "accepted", "observable": False}])
@pytest.mark.parametrize(("succeeded", "answer"), [(True, "denied"), (False, "granted")])
def test_a_rerun_waits_for_the_report_that_a_restarted_worker_owes(listed_as, succeeded, answer):
    async def scenario(cluster, run_id):
        worker, first = await rerun_while_cut_off(cluster, run_id)
        report = worker.finish(first, succeeded=succeeded)
        worker.incarnation, worker.life = "i2", 2
        worker.hold(first, **listed_as)
        second = await worker.claim()
        assert (await worker.permit(second)).reason == "awaits_report"
        await worker.report(report)
        assert (await worker.permit(second)).kind == answer

    in_cluster(scenario)


def test_any_worker_that_lists_a_restored_run_blocks_its_attestation_and_rerun():
    async def scenario(cluster, run_id):
        backup, worker = cluster.log.db.serialize(), FakeWorker(cluster)
        await worker.launched()
        cluster.restore(backup)
        await cluster.start()
        assert "may not have polled yet" in (await attest(cluster, run_id))["heard"]
        await asyncio.sleep(31)
        await worker.poll()
        assert re.match("worker w1 .* lists attempt 1", (await attest(cluster, run_id))["heard"])
        assert (await attest(cluster, run_id, despite_evidence="ps"))["run_state"] == "Quiesced"
        assert (await cluster.post("/v1/rerun", {"run_id": run_id}))[1]["reason"] == "still_alive"
        worker.held.clear()
        await worker.poll()
        assert (await cluster.post("/v1/rerun", {"run_id": run_id, "force": True}))[1]["state"] == "Pending"

    in_cluster(scenario)


@pytest.mark.parametrize("was_launched", [False, True])
def test_a_rerun_gives_its_attempts_another_timeout(was_launched):
    async def scenario(cluster, run_id):
        worker = FakeWorker(cluster)
        if was_launched:
            await worker.report(worker.finish(await worker.launched(), succeeded=False))
        else:
            await cluster.post("/v1/cancel", {"run_id": run_id})
        await cluster.post("/v1/rerun", {"run_id": run_id, "timeout_ms": 60_000})
        claim = await worker.launched()
        assert (claim.target.timeout_ms, claim.binding.digest) == (60_000, target_digest(claim.target))
        await worker.report(worker.finish(claim))
        await cluster.post("/v1/trigger", NAME)
        assert (await worker.launched()).target.timeout_ms == 1_000, "the schedule keeps its own"

    in_cluster(scenario)
