"""Concurrent submitters share a commit, and nobody else waits longer for it. All times are virtual."""

import asyncio

import pytest

from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.owner.commit_delay import FULL_GROUP, MAX_DELAY_S, MIN_SUBMITTERS
from fencepost.runner.schedule_spec import At, Every
from fencepost.worker.protocol import TaskTarget
from tests.support import fake_node
from tests.support.clock import simulate
from tests.support.fake_node import ROUND_S
from tests.support.rows import spec
from tests.support.runner import FakeWorker, operation, running, voter


async def submit(one, name, after_s=0.0):
    """Submit a job, and return how long its result took."""
    await asyncio.sleep(after_s)
    job = spec(f"job:{name}", At((0,)), schedule_id=name, target=TaskTarget("charge", {}))
    sent_s = one.clock.mono_s()
    result = await one.runner.submit(SubmitJob(operation(name), job, 3_600_000, bounded=False))
    assert result.kind == "done"
    return one.clock.mono_s() - sent_s


def burst(one, prefix, count, after_s=0.0):
    return asyncio.gather(*(submit(one, f"{prefix}{n}", after_s) for n in range(count)))


def test_clients_that_take_turns_come_to_share_every_commit():
    async def client(one, number):
        for n in range(4):
            await submit(one, f"c{number}-{n}", after_s=ROUND_S * (number + 1) / 10)

    async def scenario():
        one = voter()
        async with running(one):
            await asyncio.gather(*(client(one, number) for number in range(8)))
        jobs = [sum(type(op) is SubmitJob for op in command.ops) for command in one.log.commands]
        assert [count for count in jobs if count] == [1, 8, 8, 8, 7]

    simulate(scenario)


@pytest.mark.parametrize("clients", [1, MIN_SUBMITTERS - 1])
def test_a_few_clients_never_wait(clients):
    async def scenario():
        one = voter()
        async with running(one):
            await burst(one, "a", clients)
            assert await submit(one, "next", after_s=ROUND_S / 4) == pytest.approx(ROUND_S)

    simulate(scenario)


@pytest.mark.parametrize(("commit_s", "delay_s"), [(ROUND_S, ROUND_S), (0.2, MAX_DELAY_S)])
def test_clients_that_do_not_return_cause_one_bounded_delay(monkeypatch, commit_s, delay_s):
    monkeypatch.setattr(fake_node, "ROUND_S", commit_s)

    async def scenario():
        one = voter()
        async with running(one):
            await burst(one, "a", MIN_SUBMITTERS)
            assert await submit(one, "next") == pytest.approx(delay_s + commit_s)
            assert await submit(one, "last") == pytest.approx(commit_s)

    simulate(scenario)


def test_a_full_group_does_not_wait():
    async def scenario():
        one = voter()
        async with running(one):
            _, took_s = await asyncio.gather(burst(one, "a", MIN_SUBMITTERS), burst(one, "b", FULL_GROUP, ROUND_S / 2))
            assert max(took_s) == pytest.approx(1.5 * ROUND_S)

    simulate(scenario)


def test_a_queued_permit_request_does_not_wait():
    async def scenario():
        one = voter()
        async with running(one):
            worker = FakeWorker(one)
            await one.apply(spec("tick", Every(2)))
            claim = await worker.claim()
            began_s = one.clock.mono_s()
            submitted = burst(one, "a", MIN_SUBMITTERS)
            await asyncio.sleep(ROUND_S / 2)
            assert (await worker.permit(claim)).kind == "granted"
            assert one.clock.mono_s() - began_s == pytest.approx(2 * ROUND_S)
            await submitted

    simulate(scenario)
