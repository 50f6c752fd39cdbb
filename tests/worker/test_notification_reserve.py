"""A worker runs a bounded number of notifications beyond its slots, and nothing else."""

import asyncio

from msgspec.structs import replace

from fencepost.worker.protocol import Poll
from tests.support.fake_owner import Attempt, claim


def test_the_reserve_takes_only_notifications_and_is_offered_again_at_once(loop, world):
    world.owner.ready, world.work_s, world.lasts_s = [("busy", 1)], 100.0, {"n0": 7.0}

    def last_poll():
        return [message for message in world.sent if isinstance(message, Poll)][-1]

    def assign(run_id, occurrence):
        """Claim a run whether or not the worker has a slot for it."""
        made = claim((run_id, 1), incarnation=last_poll().incarnation, ledger=last_poll().ledger)
        made = replace(made, binding=replace(made.binding, occurrence=occurrence))
        world.owner.attempts[run_id, 1] = Attempt(made)

    async def scenario():
        with world.worker(slots=1) as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: world.alive)
                assert (last_poll().slots, last_poll().reserve) == (0, 4)
                assign("extra", "manual/1")
                for n in range(4):
                    assign(f"n{n}", f"notice/{n}")
                await world.wait_until(lambda: len(world.alive) >= 5)
                assert {run_id for run_id, _ in world.alive} == {"busy", "n0", "n1", "n2", "n3"}
                assert (last_poll().slots, last_poll().reserve, [each.count for each in last_poll().taken]) == (
                    0,
                    0,
                    [1],
                )
                await world.wait_until(lambda: len(world.alive) == 4)
                await world.wait_until(lambda: last_poll().reserve == 1, within_s=0.2)
                assign("n4", "notice/4")
                assign("n5", "notice/5")
                await asyncio.sleep(20)
                assert {run_id for run_id, _ in world.alive} == {"busy", "n1", "n2", "n3", "n4"}
                worker.drain()
                await world.wait_until(lambda: last_poll().leaves)
                assert last_poll().reserve == 0

    loop.run_until_complete(scenario())
