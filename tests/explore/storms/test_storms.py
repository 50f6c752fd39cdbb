"""Short storms over real processes; `make storm` runs long ones. The seed is printed, and taken from STORM_SEED."""

import os
import secrets

import pytest

from tests.explore.storms.network import Unavailable
from tests.explore.storms.storm import storm

pytestmark = [pytest.mark.random, pytest.mark.processes, pytest.mark.timeout(150)]
SECONDS = 3.5


async def survived(network: str) -> None:
    seed = int(os.environ.get("STORM_SEED") or secrets.randbelow(1 << 32))
    print(f"STORM_SEED={seed}")
    report = await storm(network, seed, SECONDS)
    print(report)
    assert not report.violations, "\n".join(report.violations)


async def test_kills_and_stops_lose_and_duplicate_nothing() -> None:
    await survived("loopback")


async def test_proxy_partitions_lose_and_duplicate_nothing() -> None:
    await survived("proxy")


@pytest.mark.host
async def test_real_network_partitions_lose_and_duplicate_nothing() -> None:
    try:
        await survived("namespaces")
    except Unavailable as missing:
        if os.environ.get("CI") == "true":
            pytest.fail(f"CI must be able to do this: {missing}")
        pytest.skip(str(missing))
