"""A worker is killed after the owner has granted a permit, and before the worker has consumed it."""

import asyncio

import pytest
from msgspec import UNSET

from fencepost.runner.schedule_spec import Retry
from fencepost.worker.protocol import Permits
from tests.support.clock import simulate
from tests.support.offers import open_site, until


@pytest.mark.parametrize(
    ("idempotent", "on_unknown", "state", "launched"),
    [
        (True, "prove", "Succeeded", [2]),
        (True, "hold", "Unknown", []),
        (UNSET, "prove", "Unknown", []),
        (False, "prove", "Unknown", []),
    ],
)
def test_only_idempotent_work_continues_without_a_person(tmp_path, idempotent, on_unknown, state, launched):
    async def lose_the_permit(message, deliver):
        reply = await deliver(message)
        if isinstance(message, Permits) and message.items[0].binding.attempt == 1:
            await asyncio.Event().wait()
        return reply

    async def scenario():
        async with open_site(tmp_path) as site:
            await site.queue(1, idempotent=idempotent, on_unknown=on_unknown, retry=Retry(attempts=3))
            host = site.add_worker()
            host.intercept = lose_the_permit
            await until(lambda: site.most_permits)
            await host.kill()
            host.start()
            await asyncio.sleep(60)  # virtual time
            assert site.owner.states() == [state]
            assert [attempt for _, attempt in host.submitted] == launched

    simulate(scenario)
