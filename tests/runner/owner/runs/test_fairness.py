"""No namespace waits for another's backlog, and a pool without workers delays no other pool."""

import asyncio

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.tables.runs.claimable import ScanCursor
from tests.support.checkpoint import owned_checkpoint
from tests.support.clock import simulate
from tests.support.rows import spec
from tests.support.runner import FakeWorker, Voter, elapsed_s, operation, running, voter
from tests.support.scans import ready_runs


async def backlog(one: Voter, namespace: str, count: int, pool: str = "default") -> None:
    every = schedule_spec.Every(3_600)
    names = [f"{namespace}{n:03}" for n in range(count)]
    specs = [spec(name, every, namespace=namespace, pool=pool, schedule_id=f"id-{pool}-{name}") for name in names]
    await one.apply(*specs, key=f"apply-{namespace}-{pool}", pools=(schedule_spec.PoolSpec(pool, 64),))
    await one.runner.submit_all([Trigger(operation(f"{pool}-{name}"), namespace, name) for name in names])


async def claimed(worker: FakeWorker, count: int) -> list[str]:
    """Work off so many claims one at a time and return whose they were."""
    found = []
    for _ in range(count):
        claim = await worker.claim()
        worker.hold(claim)
        await worker.permit(claim)
        await worker.report(worker.finish(claim))
        worker.drop(claim)
        found.append(claim.binding.namespace)
    return found


async def stays_idle(worker: FakeWorker) -> None:
    """Let a minute pass, in which the worker polls and is given nothing beside what it holds."""
    since_s = elapsed_s()
    while elapsed_s() - since_s < 60:
        reply = await worker.poll(5.0)
        assert all((each.binding.run_id, each.binding.attempt) in worker.held for each in reply.claims)


def test_one_slot_rotates_among_namespaces_regardless_of_backlog() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await backlog(one, "a", 60)
            await backlog(one, "b", 3)
            await backlog(one, "c", 1)
            order = await claimed(FakeWorker(one, slots=1), 8)
            assert order == ["a", "b", "c", "a", "b", "a", "b", "a"]

    simulate(scenario)


def test_hung_work_of_one_namespace_does_not_block_another() -> None:
    """Across a takeover too: the next owner knows from the checkpoint whose work is open."""

    async def scenario() -> None:
        one = voter()
        async with running(one):
            await backlog(one, "a", 20)
            await one.apply(spec("b", schedule_spec.Every(3_600), namespace="b", schedule_id="id-b"), key="b")
            worker = FakeWorker(one, slots=4)
            for _ in range(3):
                await worker.launched()
            await stays_idle(worker)
            one.node.depose()
            await asyncio.sleep(1)
            one.node.elect()
            await one.wait_until_owner()
            await stays_idle(worker)
            since_s = elapsed_s()
            await one.runner.submit(Trigger(operation("due"), "b", "b"))
            assert (await worker.claim()).binding.namespace == "b"
            assert elapsed_s() - since_s < 1

    simulate(scenario)


def test_unserved_pools_do_not_block_others() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await backlog(one, "a", 60, pool="gpu")
            await backlog(one, "a2", 2)
            assert await claimed(FakeWorker(one, slots=1, pools=frozenset({"default"})), 2) == ["a2", "a2"]

    simulate(scenario)


def test_frequent_schedules_take_turns_for_a_scarce_slot():
    async def scenario():
        one = voter()
        async with running(one):
            specs = [spec(f"s{n}", schedule_spec.Every(1), schedule_id=f"id-{n}") for n in range(6)]
            await one.apply(*specs, pools=(schedule_spec.PoolSpec("default", 64),))
            worker, started = FakeWorker(one, slots=1), set()
            for _ in range(12):
                claim = await worker.launched()
                started.add(claim.schedule)
                await asyncio.sleep(1.5)
                await worker.report(worker.finish(claim))
                worker.drop(claim)
            assert len(started) == 6

    simulate(scenario)


def test_a_full_pool_keeps_its_scan_position_and_an_emptied_one_drops_it():
    driver, cursor = owned_checkpoint(), ScanCursor(within={("full", "a"): "id-3", ("empty", "a"): "id-5"})
    _, after = ready_runs(driver.db, {"empty": None}, driver.now_ms, cursor)
    assert after.within == {("full", "a"): "id-3"}
