import asyncio

from fencepost.runner.owner.ticker import Ticker
from tests.support.clock import VirtualClock, simulate


def test_the_ticker_fires_every_pulse_and_at_requested_times() -> None:
    async def scenario() -> None:
        clock = VirtualClock(0)
        ticker = Ticker(pulse_s=1.0)
        beats: list[float] = []

        def look() -> None:
            beats.append(round(clock.mono_s(), 3))
            if len(beats) == 1:
                ticker.wake_in(0.25)

        async with asyncio.TaskGroup() as group:
            beating = group.create_task(ticker.run(look))
            await asyncio.sleep(2.5)
            ticker.wake_in(0.1)
            await asyncio.sleep(1.2)
            ticker.wake_in(40.0)
            await asyncio.sleep(1.2)
            beating.cancel()
        ticker.wake_in(0.1)
        await asyncio.sleep(2.0)
        assert beats == [1.0, 1.251, 2.251, 2.601, 3.601, 4.7]

    simulate(scenario)
