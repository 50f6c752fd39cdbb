"""The documented number of instances can share a worker credential."""

import asyncio
from collections import Counter

import aiohttp
import msgspec
import pytest

from fencepost.config.files import load_worker
from fencepost.worker.protocol import COPY_HEADER
from tests.support.processes import STABLE_OWNER, Cluster
from tests.support.runner import FakeWorker

pytestmark = pytest.mark.processes

DOCUMENTED_INSTANCES = 300


async def poll_twice(http, config, number):
    """Return the status of a first poll, which is answered at once, and of one that the owner holds."""
    worker = FakeWorker(None, incarnation=f"i{number}", ledger=f"l{number}")
    headers = {"Authorization": f"Bearer {config.credential.read_text().split()[0]}", COPY_HEADER: f"{number:08x}"}
    statuses = []
    for wait_s in (0, 3):
        body = msgspec.to_builtins(worker.message(wait_s))
        async with http.post(f"{config.admission_urls[0]}/v1/poll", json=body, headers=headers) as response:
            statuses.append(response.status)
            worker.epoch = (await response.json(content_type=None)).get("epoch", 0)
    return statuses


async def test_every_instance_can_hold_a_poll(tmp_path):
    cluster = Cluster(tmp_path, voters=1).set_timing(**STABLE_OWNER)
    try:
        cluster.start_voters()
        cluster.wait_for_owner()
        config = load_worker(cluster.dir / "worker.toml")
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as http:
            polls = await asyncio.gather(*(poll_twice(http, config, n) for n in range(DOCUMENTED_INSTANCES)))
    finally:
        cluster.stop()
    assert Counter(status for each in polls for status in each) == {200: 2 * DOCUMENTED_INSTANCES}
