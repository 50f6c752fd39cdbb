"""A new owner expires the claims that an outage has made too late, before it plans the catch-up."""

import asyncio

import pytest

from tests.support.clock import simulate
from tests.support.runner import FakeWorker, running, tick, voter

DAY_S = 86_400


@pytest.mark.parametrize(("outage_s", "states"), [(DAY_S + 600, ["Skipped", "Active"]), (600, ["Active"])])
def test_the_latest_occurrence_within_its_window_runs_after_an_outage(outage_s, states):
    async def scenario():
        first = voter(pulse_s=DAY_S, stalled_s=DAY_S)
        async with running(first):
            await first.apply(tick(every_s=DAY_S, overlap="skip"))
            worker = FakeWorker(first)
            await asyncio.sleep(DAY_S)
            await worker.claim()
        second = voter(first.log, name="node2")
        second.clock.step_ms = first.clock.step_ms + outage_s * 1_000
        async with running(second):
            worker.voter = second
            await worker.poll(1)
            await worker.poll(1)
            assert second.states() == states

    simulate(scenario)
