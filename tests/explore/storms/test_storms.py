"""Short storms over real processes; `make storm` runs long ones. The seed is printed, and taken from STORM_SEED."""

import os
import secrets
from pathlib import Path

import pytest

from tests.explore.storms.network import Unavailable
from tests.explore.storms.storm import storm
from tests.support.failures import watch_log

pytestmark = [pytest.mark.random, pytest.mark.processes, pytest.mark.timeout(150)]
SECONDS = 3.5


def watch_logs_in(folder: Path) -> None:
    for log in sorted(folder.iterdir()):
        watch_log(log)


async def survived(network: str, logs: Path) -> None:
    seed = int(os.environ.get("STORM_SEED") or secrets.randbelow(1 << 32))
    print(f"STORM_SEED={seed}")
    try:
        report = await storm(network, seed, SECONDS, logs=logs)
    finally:
        watch_logs_in(logs)
    print(report)
    assert not report.violations, "\n".join(report.violations)


async def test_kills_and_stops_lose_and_duplicate_nothing(tmp_path: Path) -> None:
    await survived("loopback", tmp_path)


async def test_proxy_partitions_lose_and_duplicate_nothing(tmp_path: Path) -> None:
    await survived("proxy", tmp_path)


@pytest.mark.host
async def test_real_network_partitions_lose_and_duplicate_nothing(tmp_path: Path) -> None:
    try:
        await survived("namespaces", tmp_path)
    except Unavailable as missing:
        if os.environ.get("CI") == "true":
            pytest.fail(f"CI must be able to do this: {missing}")
        pytest.skip(str(missing))
