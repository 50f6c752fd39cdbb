"""A forced backfill overrides a record that a restore lost, but not what workers have shown since."""

import asyncio
import sqlite3
from contextlib import closing

import pytest

from fencepost.runner.checkpoint.tables import schema_upgrade
from fencepost.runner.checkpoint.tables.recovery import lost_successes
from fencepost.runner.settings import Timing
from tests.explore.simulate.operations.cluster import Cluster
from tests.explore.simulate.operations.timetable import timestamp
from tests.explore.simulate.plan import Plan
from tests.support.clock import simulate
from tests.support.runner import FakeWorker

NAME = {"namespace": "demo", "name": "pay"}


def after_restore(scenario, wait_s=31):
    """Run a scenario in which a worker that has yet to poll is running an occurrence that the backup lacks."""

    async def run():
        async with asyncio.TaskGroup() as tasks:
            cluster = Cluster(Plan(0), tasks, Timing(claim_s=60))
            await cluster.start()
            definition = NAME | {"at": [timestamp(int(cluster.now_s()) + 3)], "command": {"argv": ["true"]}}
            status, reply = await cluster.post("/v1/apply", {"schedules": [definition]})
            assert status == 200, reply
            backup, worker = cluster.log.db.serialize(), FakeWorker(cluster)
            claim = await worker.launched()
            cluster.restore(backup)
            await cluster.start()
            await asyncio.sleep(wait_s)
            await scenario(cluster, worker, claim)
            cluster.stop()

    simulate(run)


async def backfill(cluster, claim, **options):
    span = {"from": claim.scheduled_for, "to": claim.scheduled_for}
    return (await cluster.post("/v1/backfill", NAME | span | options))[1]


async def omitted(cluster, claim, **options):
    preview, reply = [await backfill(cluster, claim, dry_run=each, **options) for each in (True, False)]
    assert preview["left"] == reply["left"]
    assert len(reply["runs"]) + len(reply["left"]) == 1
    return [each["why"] for each in reply["left"]]


async def finish(worker, claim, *, succeeded=True):
    await worker.report(worker.finish(claim, succeeded=succeeded))
    worker.held.clear()
    await worker.poll()


def test_it_is_refused_until_workers_have_had_time_to_poll():
    async def scenario(cluster, _, claim):
        for dry_run in (True, False):
            assert (await backfill(cluster, claim, force=True, dry_run=dry_run))["code"] == "awaits_workers"

    after_restore(scenario, wait_s=1)


def test_the_dry_run_the_command_and_its_retry_warn_of_an_unknown_outcome():
    async def scenario(cluster, _, claim):
        body, key = NAME | {"from": claim.scheduled_for, "to": claim.scheduled_for, "force": True}, cluster.new_key()
        for dry_run in (True, False, False):
            _, reply = await cluster.post("/v1/backfill", body | {"dry_run": dry_run}, key)
            warning, caution = reply["warnings"]
            assert "The cluster was restored" in caution
            assert warning.startswith("1 occurrence may already have run and succeeded")
            assert ("is unknown" in warning, reply["may_have_run"]) == (True, 1)
        assert "warnings" not in await backfill(cluster, claim, force=True), "it has a run now"

    after_restore(scenario)


@pytest.mark.parametrize("option", ["force", "succeeded"])
def test_running_work_is_omitted_until_it_fails(option):
    async def scenario(cluster, worker, claim):
        await worker.poll()
        assert await omitted(cluster, claim, **{option: True}) == ["still_alive"]
        await finish(worker, claim, succeeded=False)
        assert await omitted(cluster, claim, **{option: True}) == []
        await worker.launched()

    after_restore(scenario)


def test_a_reported_success_needs_its_own_override_under_any_owner():
    async def scenario(cluster, worker, claim):
        await finish(worker, claim)
        await cluster.start()
        await asyncio.sleep(31)
        assert await omitted(cluster, claim, force=True) == ["has_succeeded"]
        assert await omitted(cluster, claim, succeeded=True) == []
        await finish(worker, await worker.launched(), succeeded=False)
        assert (await cluster.post("/v1/rerun", {"run_id": claim.binding.run_id}))[1]["reason"] == "has_succeeded"

    after_restore(scenario)


@pytest.mark.parametrize(("option", "state"), [("force", "Skipped"), ("succeeded", "Pending")])
def test_a_late_success_withdraws_the_queued_run(option, state):
    async def scenario(cluster, worker, claim):
        (run_id,) = (await backfill(cluster, claim, **{option: True}))["runs"]
        await worker.report(worker.finish(claim))
        assert (await cluster.get(f"/v1/runs/{run_id}"))[1]["state"] == state
        assert (await backfill(cluster, claim, force=True))["runs"] == []

    after_restore(scenario)


def test_a_withdrawn_run_still_needs_force():
    async def scenario(cluster, worker, claim):
        (run_id,) = (await backfill(cluster, claim, force=True))["runs"]
        assert (await worker.permit(await worker.claim())).kind == "denied"
        await finish(worker, claim, succeeded=False)
        assert (await cluster.post("/v1/rerun", {"run_id": run_id}))[1]["reason"] == "may_have_run"
        assert await omitted(cluster, claim, force=True) == []
        await worker.launched()

    after_restore(scenario)


def test_only_the_latest_successes_are_kept(monkeypatch):
    monkeypatch.setattr(lost_successes, "MAX_ROWS", 2)
    with closing(sqlite3.connect(":memory:")) as db:
        schema_upgrade.complete(db)
        for run_id in "bdcda":
            lost_successes.record(db, run_id)
        assert [each for each in "abcd" if lost_successes.contains(db, each)] == ["c", "d"]


def test_the_last_poll_of_the_worker_that_requests_the_permit_counts_at_any_age():
    async def scenario(cluster, worker, claim):
        await backfill(cluster, claim, force=True)
        forced = await worker.claim()
        await asyncio.sleep(31)
        assert (await worker.permit(forced)).kind == "denied"
        assert (await cluster.get(f"/v1/runs/{forced.binding.run_id}"))[1]["reason"] == "withdrawn"

    after_restore(scenario)
