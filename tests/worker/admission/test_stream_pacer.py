"""A real worker and owner under random arrivals, compared with a worker whose owner never lets it pace."""

import asyncio
from itertools import count
from random import Random
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.schedule_spec import PoolSpec
from fencepost.worker.protocol import PollReply
from tests.support.clock import simulate
from tests.support.offers import open_site, until
from tests.support.runner import operation

_keys = count()


class Both(NamedTuple):
    paced: float
    unpaced: float


async def as_release_0_7(message, deliver):
    reply = await deliver(message)
    return replace(reply, allows_pacing=False) if isinstance(reply, PollReply) else reply


@pytest.fixture
def compare(tmp_path_factory):
    """Return a scenario's figure with and without pacing. Every run must launch once."""

    def run(scenario, slots=200, pools=()):
        figures = []

        async def main():
            async with open_site(tmp_path_factory.mktemp("site")) as site:
                await site.queue(0, pools=pools)
                host = site.add_worker(slots)
                if figures:
                    host.intercept = as_release_0_7
                await asyncio.sleep(0.1)
                figures.append(await scenario(site, host))
                await site.finish()
                assert len(host.submitted) == len(site.owner.runs())
                assert site.most_permits <= slots

        simulate(main)
        simulate(main)
        return Both(*figures)

    return run


async def trigger(site, runs=1):
    keys = [operation(f"stream{next(_keys)}") for _ in range(runs)]
    await site.owner.runner.submit_all([Trigger(key, "demo", "demo", concurrent=True) for key in keys])


async def stream(site, runs, per_s=200):
    random = Random(runs)
    async with asyncio.TaskGroup() as group:
        for _ in range(runs):
            await asyncio.sleep(random.expovariate(per_s))
            group.create_task(trigger(site))


async def time_until_recorded_s(site):
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    await until(lambda: not site.owner.log.db.execute("SELECT 1 FROM runs WHERE state != 'Succeeded'").fetchall())
    return loop.time() - began_s


def test_a_stream_takes_far_fewer_requests_and_its_last_result_is_not_held(compare):
    async def count_requests(site, host):
        await stream(site, 110)
        before = len(host.sent)
        await stream(site, 100)
        assert await time_until_recorded_s(site) < 0.25
        return len(host.sent) - before

    requests = compare(count_requests)
    assert requests.paced < requests.unpaced / 3


@pytest.mark.parametrize(("slots", "per_s"), [(32, 200), (200, 50)])
def test_few_slots_and_light_load_are_not_paced(compare, slots, per_s):
    async def count_requests(site, host):
        await stream(site, 130, per_s)
        return len(host.sent)

    requests = compare(count_requests, slots)
    assert requests.paced == requests.unpaced


@pytest.mark.parametrize(("load", "idle_s"), [(stream, 0.2), (trigger, 0)])
def test_a_job_after_a_stream_or_a_batch_is_not_delayed(compare, load, idle_s):
    async def time_one_job(site, _host):
        await load(site, 120)
        await time_until_recorded_s(site)
        await asyncio.sleep(idle_s)
        await trigger(site)
        return await time_until_recorded_s(site)

    elapsed_s = compare(time_one_job)
    assert elapsed_s.paced == pytest.approx(elapsed_s.unpaced, abs=0.001)


def test_a_backlog_in_a_small_pool_keeps_its_throughput(compare):
    async def time_backlog(site, _host):
        await trigger(site, 200)
        return await time_until_recorded_s(site)

    elapsed_s = compare(time_backlog, pools=(PoolSpec("default", 4),))
    assert elapsed_s.paced == pytest.approx(elapsed_s.unpaced)


def test_a_small_pool_keeps_up_with_a_stream(compare):
    async def longest_wait_ms(site, _host):
        await stream(site, 250)
        await time_until_recorded_s(site)
        query = "SELECT max(admitted_ms - triggered_ms) FROM attempts JOIN runs USING (run_id)"
        return site.owner.log.db.execute(query).fetchone()[0]

    waited_ms = compare(longest_wait_ms, pools=(PoolSpec("default", 8),))
    assert waited_ms.paced == waited_ms.unpaced


def test_the_owner_allows_no_pacing_for_a_run_that_has_waited(tmp_path):
    allowed = []

    async def record(message, deliver):
        reply = await deliver(message)
        if isinstance(reply, PollReply) and reply.claims:
            allowed.append(reply.allows_pacing)
        return reply

    async def main():
        async with open_site(tmp_path) as site:
            await site.queue(1)
            await asyncio.sleep(0.3)
            site.add_worker(200).intercept = record
            await site.finish()
            await trigger(site)
            await site.finish()

    simulate(main)
    assert allowed == [False, True]


def test_a_shutdown_during_a_stream_reports_every_result_and_returns_the_other_claims(tmp_path):
    async def main():
        async with open_site(tmp_path) as site:
            await site.queue(0)
            host = site.add_worker(200)
            await stream(site, 130)
            host.process.drain()
            await host.task
            states = {(each.run_id, each.n): each.state.value for each in site.owner.attempts()}
            assert {states.pop(key) for key in host.submitted} == {"Succeeded"}
            assert set(states.values()) == {"NotLaunched"}

    simulate(main)
