"""A delivery stops with its worker and a command does not, after a shutdown or a crash."""

import asyncio

from fencepost.worker.ledger.ledger import Key
from fencepost.worker.protocol import Accept, Finish, HandOver, Poll, Quiet
from tests.support.clock import VirtualLoop
from tests.support.worker import CrashInjector, World, check_invariants

COMMAND: Key = ("r1", 1)
DELIVERY: Key = ("r2", 1)


def report_types(world: World, key: Key) -> list[type]:
    return [type(report) for report in world.owner.attempts[key].reports]


def both_begun(world: World) -> bool:
    return {key for key, each in world.owner.attempts.items() if each.state == "Accepted"} == {COMMAND, DELIVERY}


def test_a_worker_that_hands_its_commands_over_waits_for_its_deliveries(loop: VirtualLoop, world: World) -> None:
    world.addressable, world.work_s, world.lasts_s = True, 5.0, {"r1": 1e6}
    world.owner.ready, world.owner.webhooks = [COMMAND, DELIVERY], frozenset({"r2"})

    assert loop.run_until_complete(world.run_incarnation(lambda: both_begun(world), hands_over=True))
    assert report_types(world, DELIVERY) == [Accept, Finish]
    assert report_types(world, COMMAND) == [Accept, HandOver]
    assert loop.time() < 10.0


def test_a_reload_waits_for_deliveries_without_a_deadline_and_accepts_no_more(loop, world):
    world.addressable, world.work_s, world.lasts_s = True, 500.0, {"r1": 1e6}
    world.owner.ready, world.owner.webhooks = [COMMAND, DELIVERY], frozenset({"r2"})

    async def scenario():
        with world.worker() as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: both_begun(world))
                group.create_task(worker.drain_when_idle())
                await asyncio.sleep(10)
                world.owner.ready = [("r3", 1)]

    loop.run_until_complete(scenario())
    assert {key: each.state for key, each in world.owner.attempts.items()} == {
        COMMAND: "Accepted",
        DELIVERY: "Succeeded",
    }
    assert COMMAND in world.alive


def test_a_delivery_interrupted_by_a_worker_exit_is_reported_and_not_reattached(
    loop: VirtualLoop, world: World
) -> None:
    world.addressable, world.work_s = True, 60.0
    world.owner.ready, world.owner.webhooks = [COMMAND, DELIVERY], frozenset({"r2"})

    def killed() -> bool:
        if both_begun(world):
            world.crashes.at = len(world.crashes.passed)
        return False

    assert not loop.run_until_complete(world.run_incarnation(killed)), "the worker must be killed before it finishes"
    world.crashes = CrashInjector()
    world.sent.clear()
    assert loop.run_until_complete(world.run_incarnation())
    first = next(message for message in world.sent if isinstance(message, Poll))
    assert {each.run_id: each.observable for each in first.held} == {"r1": True, "r2": False}
    assert world.reattached == {COMMAND: 1}
    assert report_types(world, COMMAND) == [Accept, Finish]
    assert report_types(world, DELIVERY) == [Accept, Quiet]
    (*_, report) = world.owner.attempts[DELIVERY].reports
    assert "whether the endpoint got it is not known" in report.evidence
    check_invariants(world)
