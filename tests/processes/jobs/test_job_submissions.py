"""5,000 submissions through the public client, while owners are killed and replies are dropped."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack, closing, suppress
from datetime import timedelta
from functools import partial
from random import Random

import pytest

import fencepost
from fencepost.config.layout import MANAGEMENT_OFFSET
from tests.support.processes import Cluster, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.exhaustive]

JOBS, CLIENTS = 5_000, 64
KILL_AT = (1_000, 2_500, 4_000)
TASKS = """
from fencepost import Run, task


@task("charge")
async def charge(run: Run, order: int) -> None:
    with open("charged", "a") as file:
        print(order, file=file)
"""


class LossyProxy:
    """Forwards connections to voters, and closes them instead of delivering 5% of the successful replies."""

    def __init__(self):
        self.dropped, self.connections, self._random = 0, [], Random(0)

    async def serve(self, port, reader, writer):
        """Connect a client to a voter's port until either side closes."""
        self.connections.append(asyncio.current_task())
        with closing(writer), suppress(OSError):
            replies, requests = await asyncio.open_connection("127.0.0.1", port)
            await asyncio.gather(self._copy(reader, requests), self._copy(replies, writer))

    async def _copy(self, reader, writer):
        """Copy bytes until the stream ends or a reply is dropped, then close the destination."""
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                if data.startswith(b"HTTP/1.1 200") and self._random.random() < 0.05:
                    self.dropped += 1
                    return
                writer.write(data)


def restart_owner(cluster):
    """Kill the owner with SIGKILL and start it again."""
    owner = cluster.wait_for_owner()
    cluster.kill(owner)
    cluster.start(owner)


async def submit_orders(cluster, orders, restarting):
    """Submit orders from a shared iterator, every tenth twice, and restart the owner at those in `KILL_AT`."""
    async with fencepost.AsyncClient.from_config(cluster.dir / "app.toml", timeout=120) as client:
        for order in orders:
            if order in KILL_AT:
                async with restarting:
                    await asyncio.to_thread(restart_owner, cluster)
            for repeat in range(1 if order % 10 else 2):
                delay = timedelta(seconds=(order + repeat) % 3)
                await client.submit("charge", namespace="shop", id=f"Order-{order}", args={"order": order}, delay=delay)


async def submit_all(cluster):
    """Write a configuration that points at lossy proxies, submit every job, and return the replies dropped."""
    proxy, config = LossyProxy(), (cluster.dir / "operator.toml").read_text()
    async with AsyncExitStack() as servers:
        for n in (1, 2, 3):
            port = cluster.base + MANAGEMENT_OFFSET + n
            server = await asyncio.start_server(partial(proxy.serve, port), "127.0.0.1", 0)
            await servers.enter_async_context(server)
            config = config.replace(f":{port}", f":{server.sockets[0].getsockname()[1]}")
        (cluster.dir / "app.toml").write_text(config)
        orders, restarting = iter(range(JOBS)), asyncio.Lock()
        await asyncio.gather(*(submit_orders(cluster, orders, restarting) for _ in range(CLIENTS)))
        await asyncio.gather(*proxy.connections)
    return proxy.dropped


@pytest.mark.timeout(600)
def test_every_acknowledged_job_runs_once(tmp_path):
    cluster = Cluster(tmp_path)
    for path in cluster.dir.glob("node*.toml"):
        path.write_text(path.read_text().replace('role = "operator"', 'role = "operator"\nrate_limit = 100000'))
    worker = cluster.dir / "worker.toml"
    worker.write_text(worker.read_text().replace("slots = 8", "slots = 64"))
    (tmp_path / "shop_tasks.py").write_text(TASKS)
    with running_cluster(tmp_path, workers=0, made=cluster):
        cluster.start("worker", options=("--tasks", "shop_tasks"))
        assert asyncio.run(submit_all(cluster)) > 100
        wait_for("all jobs", lambda: (status := cluster.json("status")) and status["runs"]["Succeeded"] >= JOBS, 300)
        assert cluster.json("status")["epoch"] > len(KILL_AT)
        states = [(job["id"], job["state"]) for job in wait_for("the job list", lambda: cluster.json("jobs"))]
        assert states == sorted((f"Order-{order}", "Succeeded") for order in range(JOBS))
    assert Counter(map(int, (tmp_path / "charged").read_text().split())) == Counter(range(JOBS))
