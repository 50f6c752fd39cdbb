"""Users of each interface, who trigger a schedule and then do what the interface tells them to.

Each is an async generator of outcomes: `done`, `not_done` or `unknown`. Resuming it makes the next try: a new request
after `not_done`, and the advised repeat after `unknown`.
"""

import asyncio
import html
import json
import re
import time
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from itertools import count
from unittest.mock import patch

import aiohttp

import fencepost
from fencepost.client.aio import async_client
from fencepost.client.sync import RetryPolicy, http_client
from fencepost.cluster.http.listener import Reply
from fencepost.commands import parser
from fencepost.config.client_file import load_client
from fencepost.failover.selector import VoterSelector
from fencepost.mcp.dispatcher import Dispatcher
from fencepost.mcp.tools import available_tools
from fencepost.stdin.line_commands import LineCommands
from fencepost.stdin.line_splitter import Line
from fencepost.stdin.local_transport import LocalTransport
from tests.support.console import serve_console
from tests.support.processes import Cluster


@dataclass
class Access:
    """A client configuration in a cluster's directory, and how long each interface retries by itself."""

    cluster: Cluster
    file_name: str
    timeout_s: float

    def __post_init__(self):
        self.path = self.cluster.dir / self.file_name
        self.config = load_client(self.path)


def _now_ms():
    return time.time_ns() // 1_000_000


async def _follow_exceptions(trigger):
    key = None
    while True:
        try:
            await trigger(key)
        except fencepost.OutcomeUnknown as error:
            key = error.key
            yield "unknown"
        except fencepost.NotDone:
            key = None
            yield "not_done"
        else:
            yield "done"


async def python(access, schedule):
    with fencepost.Client.from_config(access.path, timeout=access.timeout_s) as client:
        async for outcome in _follow_exceptions(lambda key: asyncio.to_thread(client.trigger, schedule, key=key)):
            yield outcome


async def python_async(access, schedule):
    async with fencepost.AsyncClient.from_config(access.path, timeout=access.timeout_s) as client:
        async for outcome in _follow_exceptions(lambda key: client.trigger(schedule, key=key)):
            yield outcome


async def api_proxy(access, schedule):
    async with (
        _console(access) as site,
        fencepost.AsyncClient(site.url, access.config.token.decode(), timeout=access.timeout_s) as client,
    ):
        async for outcome in _follow_exceptions(lambda key: client.trigger(schedule, key=key)):
            yield outcome


async def cli(access, schedule):
    advice = []
    while True:
        options = {"config": access.file_name, "retry_for_s": access.timeout_s}
        done = await asyncio.to_thread(access.cluster.cli, "trigger", schedule, *advice, **options)
        advice = done.stderr.partition("outcome unknown; repeat with ")[2].partition("\n")[0].split()
        yield {0: "done", 1: "not_done", 3: "unknown"}[done.returncode]


async def mcp(access, schedule):
    retry, commands = RetryPolicy(time.monotonic, time.sleep, access.timeout_s), parser()
    lines = LineCommands(commands, lambda _: http_client(access.config, retry), _now_ms)
    tools = Dispatcher(lines, commands, available_tools(allow_changes=True, attests=False), None)
    result = {}
    while True:
        result = await asyncio.to_thread(tools.call, "trigger", {"schedule": schedule, **result.get("repeat", {})})
        yield result["certainty"]


@dataclass
class _RemoteHandler:
    """Takes the place of a voter's in-process handler, so that standard input meets the same faults as the others."""

    url: str

    async def answer(self, method, target, body, headers):
        headers = {**headers, "content-type": "application/json"}
        async with aiohttp.request(method, self.url + target, data=body, headers=headers) as response:
            return Reply(response.status, await response.read(), headers=dict(response.headers))


async def stdin(access, schedule):
    transport = LocalTransport("this voter", _RemoteHandler(access.config.management_urls[0]))
    lines, repeat = LineCommands(parser(), transport.client, _now_ms), {}
    for number in count(1):
        line = json.dumps({"command": "trigger", "schedule": schedule, "config": str(access.path), **repeat})
        with patch("fencepost.stdin.local_transport.SETTLE_S", access.timeout_s):
            response = await asyncio.to_thread(lines.execute, Line(number, line.encode()))
        repeat = response.repeat or {}
        yield response.certainty


@asynccontextmanager
async def _console(access):
    async with (
        async_client(VoterSelector(access.config.management_urls, time.monotonic)) as client,
        serve_console(replace(client, retry_s=access.timeout_s), _now_ms, api=True) as site,
    ):
        yield site


async def console(access, schedule):
    titles = {"Done.": "done", "Not done.": "not_done", "Outcome unknown.": "unknown"}
    async with _console(access) as site:
        await site.post("sign-in", token=access.config.token.decode())
        page = await site.get(f"act/trigger?schedule={schedule}")
        while True:
            form = {name: html.unescape(text) for name, text in re.findall(r'hidden" name="(\w+)" value="(.*?)"', page)}
            page = await (await site.post("act/trigger", **form)).text()
            yield titles[re.search(r"([^>]+)</h2>", page)[1]]


INTERFACES = {each.__name__: each for each in (python, python_async, api_proxy, cli, mcp, stdin, console)}
