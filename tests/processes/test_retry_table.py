"""Every fault against every interface, on three voters. Whoever follows an interface's advice runs the job once.

All interfaces meet a fault at the same time, each with a schedule of its own.
"""

import asyncio
import json
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, contextmanager

import aiohttp
import pytest
from aiohttp import test_utils, web

from fencepost.config.client_file import load_client
from tests.support.interfaces import INTERFACES, Access
from tests.support.processes import HANG_S, running_cluster, wait_for

pytestmark = pytest.mark.processes

SCHEDULE = """
[[schedule]]
namespace = "{fault}"
name = "{interface}"
manual = true
overlap = "allow"
command.argv = ["sh", "-c", "echo {interface} >> {effects}"]
"""
ALL_DONE = dict.fromkeys(INTERFACES, "done")
ALL_UNKNOWN = dict.fromkeys(INTERFACES, "unknown")


class Gateway:
    """The network before one voter. Its rules get the number of times that a change's key has arrived."""

    def __init__(self, url):
        self.url = url
        self.keys = []
        self.deliveries = []
        self.loses_request = self.loses_response = lambda _: False
        self.before_change = lambda: None

    async def handle(self, request):
        body = await request.read()
        if request.method == "GET":
            return await self._deliver(request, body)
        self.keys.append(request.headers["Idempotency-Key"])
        times = self.keys.count(self.keys[-1])
        self.before_change()
        if not self.loses_request(times):
            self.deliveries.append(asyncio.ensure_future(self._deliver(request, body)))
            response = await asyncio.shield(self.deliveries[-1])  # it arrives even if its sender has given up
            if not self.loses_response(times):
                return response
        request.transport.abort()
        return web.Response()

    async def _deliver(self, request, body):
        url = self.url + request.raw_path
        async with aiohttp.request(request.method, url, data=body or None, headers=request.headers) as response:
            return web.Response(status=response.status, body=await response.read(), headers=response.headers)


class Trial:
    """One fault's schedules and users."""

    def __init__(self, cluster, name):
        self.cluster, self.name = cluster, name
        self.effects = cluster.folder / f"{name}.txt"
        self.urls = dict(zip(cluster.voters, load_client(cluster.dir / "operator.toml").management_urls, strict=True))
        self.owner = cluster.wait_for_owner()
        self.followers = [each for each in cluster.voters if each != self.owner]
        self.users = {}

    def create_schedules(self):
        texts = (SCHEDULE.format(fault=self.name, interface=each, effects=self.effects) for each in INTERFACES)
        self.cluster.apply("".join(texts))

    @asynccontextmanager
    async def users_of(self, first, *others, timeout_s=HANG_S):
        """Give every user the addresses of these voters, and yield the gateway before the first."""
        gateway = Gateway(self.urls[first])
        async with test_utils.RawTestServer(gateway.handle) as server, AsyncExitStack() as stack:
            urls = json.dumps([f"http://127.0.0.1:{server.port}", *map(self.urls.get, others)])
            config = (self.cluster.dir / "operator.toml").read_text()
            (self.cluster.dir / "user.toml").write_text(re.sub(r"(?s)(?<=management_urls = )\[.*?\]", urls, config))
            access = Access(self.cluster, "user.toml", timeout_s)
            for name, interface in INTERFACES.items():
                self.users[name] = await stack.enter_async_context(aclosing(interface(access, f"{self.name}/{name}")))
            yield gateway
            await asyncio.gather(*gateway.deliveries)

    async def try_once(self, names=INTERFACES):
        return dict(zip(names, await asyncio.gather(*(anext(self.users[name]) for name in names)), strict=True))

    async def follow_advice(self, outcomes, until="done"):
        async with asyncio.timeout(HANG_S):
            while unfinished := [name for name, outcome in outcomes.items() if outcome != until]:
                outcomes = await self.try_once(unfinished)

    def has_no_owner(self):
        return self.cluster.json("status", config="user.toml")["owner"] is None

    def signal(self, number, *voters):
        for name in voters:
            self.cluster.processes[name].send_signal(number)

    @contextmanager
    def suspending(self, *voters):
        self.signal(signal.SIGSTOP, *voters)
        try:
            yield
        finally:
            self.signal(signal.SIGCONT, *voters)


async def lost_request(trial):
    trial.create_schedules()
    async with trial.users_of(trial.owner) as gateway:
        gateway.loses_request = lambda times: times == 1
        assert await trial.try_once() == ALL_DONE
        assert len(set(gateway.keys)) == len(INTERFACES)


async def lost_response(trial):
    trial.create_schedules()
    async with trial.users_of(trial.owner, *trial.followers) as gateway:
        gateway.loses_response = lambda times: times == 1
        assert await trial.try_once() == ALL_DONE


async def lost_quorum_and_retry(trial):
    trial.create_schedules()
    async with trial.users_of(trial.owner, timeout_s=1) as gateway:
        gateway.loses_response = lambda _: True
        await trial.follow_advice(await trial.try_once(), until="unknown")
        gateway.loses_response = lambda _: False
        with trial.suspending(*trial.followers):
            # From then on, the voter answers every try with `not_done`.
            await asyncio.to_thread(wait_for, "the owner to step down", trial.has_no_owner)
            assert await trial.try_once() == ALL_UNKNOWN
        await trial.follow_advice(ALL_UNKNOWN)


async def deposed_owner(trial):
    """The owner freezes as the changes arrive, and reads them after its successor has answered their repeats."""
    trial.create_schedules()
    async with trial.users_of(trial.owner, *trial.followers) as gateway:
        with trial.suspending(trial.owner):
            frozen_input = asyncio.ensure_future(trial.try_once(["stdin"]))
            outcomes = await trial.try_once([name for name in INTERFACES if name != "stdin"])
            assert set(outcomes.values()) == {"done"}, outcomes
            assert gateway.deliveries
        await trial.follow_advice(await frozen_input)


async def lagging_follower(trial):
    """The only reachable voter has not seen the schedules yet."""
    follower = trial.followers[-1]
    with trial.suspending(follower):
        trial.create_schedules()
        async with trial.users_of(follower) as gateway:
            gateway.before_change = lambda: trial.signal(signal.SIGCONT, follower)
            await trial.follow_advice(await trial.try_once())


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("retries")) as running:
        yield running


@pytest.mark.parametrize("fault", [lost_request, lost_response, lost_quorum_and_retry, deposed_owner, lagging_follower])
async def test_every_interface_runs_the_job_once(cluster, fault):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(2 * len(INTERFACES)))
    trial = Trial(cluster, fault.__name__)
    await fault(trial)
    wait_for("the runs to succeed", lambda: {run["state"] for run in cluster.runs()} == {"Succeeded"})
    assert sorted(trial.effects.read_text().split()) == sorted(INTERFACES)
