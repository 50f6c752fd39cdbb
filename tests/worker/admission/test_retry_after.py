"""A worker honours `Retry-After` for every kind of request."""

from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from fencepost.worker.admission.client import Rejected
from tests.support.clock import VirtualLoop
from tests.support.worker import World

PAUSE_S = 7.0


@pytest.mark.parametrize("kind", ["poll", "permits", "reports"])
def test_retry_after_is_honored_for_every_message(kind: str, loop: VirtualLoop, world: World) -> None:
    times: list[float] = []
    real: Callable[[Any], Awaitable[Any]] = getattr(world, kind)

    async def busy_once(message: Any) -> Any:
        times.append(loop.time())
        if len(times) == 1:
            loop.call_later(1.0, lambda: world.owner.ready.append(("r2", 1)))  # there is more to say meanwhile
            raise Rejected("too many", retry_after_s=PAUSE_S)
        return await real(message)

    setattr(world, kind, busy_once)
    world.owner.ready = [("r1", 1)]
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts["r1", 1].state == "Succeeded"
    assert round(times[1] - times[0], 6) >= PAUSE_S
