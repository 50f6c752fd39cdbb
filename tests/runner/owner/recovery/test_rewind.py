"""`clock rewind` through the API. tests/explore/simulate/test_wrong_clock.py checks which work runs afterwards."""

import asyncio

import pytest

from tests.explore.simulate.operations.cluster import Cluster
from tests.explore.simulate.operations.timetable import seconds, timestamp
from tests.explore.simulate.plan import Plan
from tests.support.clock import simulate
from tests.support.runner import FakeWorker

DAY_S = 86_400
HOURLY = {"namespace": "demo", "name": "hourly", "cron": "0 * * * *", "command": {"argv": ["true"]}}


async def restart(cluster, moved_s):
    cluster.stop()
    cluster.clock.step_ms += moved_s * 1000
    await cluster.start()
    for _ in range(3):
        await asyncio.sleep(6)
        cluster.pulse_in(0)
    await asyncio.sleep(1)


async def run_next_occurrence(cluster, *, succeeded):
    await asyncio.sleep(3_601 - cluster.now_s() % 3_600)
    worker = FakeWorker(cluster)
    claim = await worker.launched()
    await worker.report(worker.finish(claim, succeeded=succeeded))
    return claim.binding.run_id


def in_cluster(scenario):
    async def run():
        async with asyncio.TaskGroup() as tasks:
            cluster = Cluster(Plan(0), tasks, trusts_any_outage=False)
            await cluster.start()
            await cluster.post("/v1/apply", {"schedules": [HOURLY]})
            await scenario(cluster)
            cluster.stop()

    simulate(run)


def test_a_rewind_is_refused_unless_the_clocks_agree_that_they_are_behind():
    async def scenario(cluster):
        refusals = [await cluster.post("/v1/clock/rewind", {})]
        cluster.clock.step_ms -= 600_000
        refusals.append(await cluster.post("/v1/clock/rewind", {}))  # not steady yet
        assert [(status, reply["reason"]) for status, reply in refusals] == [(409, "clock_not_behind")] * 2

    in_cluster(scenario)


def test_an_early_success_does_not_hide_a_later_failure():
    async def scenario(cluster):
        await restart(cluster, 3 * DAY_S)
        early = await run_next_occurrence(cluster, succeeded=True)
        await restart(cluster, -3 * DAY_S)
        _, rewound = await cluster.post("/v1/clock/rewind", {})
        assert 3 * DAY_S - 30 < seconds(rewound["before"]) - seconds(rewound["now"]) <= 3 * DAY_S
        await asyncio.sleep(1)
        failed = await run_next_occurrence(cluster, succeeded=False)

        assert (await cluster.get("/v1/runs", limit="1"))[1][0]["run_id"] == failed
        assert (await cluster.get("/v1/runs", limit="1", until=rewound["before"]))[1][0]["run_id"] == early
        _, (schedule,) = await cluster.get("/v1/schedules")
        assert schedule["last"]["run_id"] == failed
        _, upcoming = await cluster.get("/v1/next", namespace="demo", name="hourly", n="80")
        _, shown = await cluster.get(f"/v1/runs/{early}")
        times = [each["at"] for each in upcoming]
        assert shown["scheduled_for"] not in times
        assert timestamp(seconds(shown["scheduled_for"]) + 3_600) in times

    in_cluster(scenario)


@pytest.mark.parametrize(("settings", "problem"), [({}, "missed"), ({"expect_s": 40 * DAY_S}, "overdue")])
def test_a_rewind_clears_a_problem_that_only_the_wrong_time_caused(settings, problem):
    async def problem_now(cluster):
        for _ in range(3):
            cluster.pulse_in(0)
            await asyncio.sleep(2)
        _, schedules = await cluster.get("/v1/schedules")
        return next(each["troubled_by"] for each in schedules if each["name"] == "rare")

    async def scenario(cluster):
        trigger = {"cron": "0 0 29 2 *"} if settings else {"every_s": 30 * DAY_S}
        rare = {"namespace": "demo", "name": "rare", "command": {"argv": ["true"]}, **trigger, **settings}
        await cluster.post("/v1/apply", {"schedules": [rare]})
        await restart(cluster, 45 * DAY_S)
        await cluster.post("/v1/clock/accept", {})
        assert await problem_now(cluster) == problem
        await restart(cluster, -45 * DAY_S)
        while not (await cluster.post("/v1/clock/rewind", {}))[1]["finished"]:
            pass
        assert await problem_now(cluster) is None

        await restart(cluster, 45 * DAY_S)
        await cluster.post("/v1/clock/accept", {})
        assert await problem_now(cluster) == problem, "it is detected again when the time really comes"

    in_cluster(scenario)
