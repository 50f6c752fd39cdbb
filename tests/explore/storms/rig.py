"""Starts, kills, suspends and queries three real voters."""

import asyncio
import json
import os
import signal
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from tests.explore.storms import plan
from tests.explore.storms.network import Network

ROOT = Path(__file__).parents[3]
HANG_S = 30.0
"""A step that takes this long is assumed to hang."""


class Unreachable(Exception):
    """No connection to a voter: nothing was sent."""


class Voter:
    """A handle on one voter, which the fork server restarts on request."""

    def __init__(self, name: str, request_start: Callable[[str], None]) -> None:
        self.name = name
        self.pid: int | None = None
        self.unexpected_exits: list[str] = []
        self._request_start = request_start
        self._changed = asyncio.Event()
        self._asked_for = self._to_be_killed = False

    def on_event(self, what: str, number: str) -> None:
        """Handle a start or exit event from the fork server, recording unexpected exits."""
        if what == "started":
            self.pid = int(number)
        else:
            self.pid, self._asked_for = None, False
            if not self._to_be_killed:
                self.unexpected_exits.append(f"{self.name} ended by itself with status {number}")
        self._changed.set()

    async def start(self) -> None:
        """Request a start unless the voter is running or starting, and wait for its PID."""
        if not self._asked_for:
            self._asked_for, self._to_be_killed = True, False
            self._request_start(self.name)
        await self._until(lambda: self.pid is not None)

    async def kill(self) -> None:
        """Send SIGKILL, if the voter is running, and wait for its exit."""
        if self.pid is not None:
            self._to_be_killed = True
            os.kill(self.pid, signal.SIGKILL)
            await self._until(lambda: self.pid is None)

    def stop(self) -> None:
        """Suspend the voter (SIGSTOP)."""
        if self.pid is not None:
            os.kill(self.pid, signal.SIGSTOP)

    def resume(self) -> None:
        """Resume the voter (SIGCONT)."""
        if self.pid is not None:
            os.kill(self.pid, signal.SIGCONT)

    async def _until(self, condition: Callable[[], bool]) -> None:
        """Wait for start or exit events until the condition holds, for at most `HANG_S`."""
        async with asyncio.timeout(HANG_S):
            while not condition():
                self._changed.clear()
                await self._changed.wait()


class StormCluster:
    """The cluster of one storm.

    Attributes:
        latest: which voter acknowledged something last; most likely it leads.
    """

    def __init__(self, folder: Path, network: Network, fault: str = "") -> None:
        self.network = network
        self.voters = {name: Voter(name, self._request_start) for name in plan.NAMES}
        self.latest = plan.NAMES[0]
        self._folder = folder
        self._plan = plan.create(
            folder,
            listen=network.listen,
            urls={name: network.urls(name) for name in plan.NAMES},
            spaces=network.spaces,
            fault=fault,
        )
        self._fork_server: asyncio.subprocess.Process | None = None

    async def start(self, group: asyncio.TaskGroup) -> None:
        with (self._folder / "nursery.log").open("ab") as log:
            self._fork_server = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "tests.explore.storms.voter", str(self._plan)),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=log,
                cwd=ROOT,
                start_new_session=True,
            )
        group.create_task(self._watch(self._fork_server))
        await asyncio.gather(*(voter.start() for voter in self.voters.values()))

    def _request_start(self, name: str) -> None:
        """Tell the fork server to start a voter, without waiting."""
        assert self._fork_server is not None
        assert self._fork_server.stdin is not None
        self._fork_server.stdin.write(f"{name}\n".encode())

    async def _watch(self, fork_server: asyncio.subprocess.Process) -> None:
        """Pass the fork server's start and exit events to the voter handles until EOF."""
        assert fork_server.stdout is not None
        while line := await fork_server.stdout.readline():
            name, what, number = line.decode().split()
            self.voters[name].on_event(what, number)

    async def end(self) -> None:
        """Kill all voters and wait for the fork server to exit."""
        if self._fork_server is not None:
            for voter in self.voters.values():
                await voter.kill()
            assert self._fork_server.stdin is not None
            self._fork_server.stdin.close()
            await self._fork_server.wait()

    def log(self, name: str) -> Path:
        return self._folder / f"{name}.log"

    def count_events(self, event: str) -> int:
        """Return how often the voters logged an event."""
        return sum(self.log(name).read_text(errors="replace").count(f'"event": "{event}"') for name in plan.NAMES)

    async def connect(self, name: str) -> Connection:
        """Connect to a voter's front.

        Raises:
            Away: the connection failed.
        """
        try:
            reader, writer = await asyncio.open_unix_connection(plan.front(self._folder, name))
        except OSError as error:
            raise Unreachable(name) from error
        return Connection(name, reader, writer)

    async def status(self, name: str) -> dict[str, Any] | None:
        """Return a voter's status, or None if it does not respond within a second."""
        try:
            connection = await self.connect(name)
        except Unreachable:
            return None
        try:
            async with asyncio.timeout(1):
                answer = await connection.ask(["status"])
        except TimeoutError:
            return None
        finally:
            connection.close()
        return answer[1] if answer else None

    async def wait_for[T](self, what: str, probe: Callable[[], Awaitable[T | None]]) -> T:
        """Poll `probe` and return its first truthy result. After `HANG_S`, fail with every voter's status."""
        deadline_s = asyncio.get_running_loop().time() + HANG_S
        while not (found := await probe()):
            if asyncio.get_running_loop().time() > deadline_s:
                views = {name: await self.status(name) for name in plan.NAMES}
                raise AssertionError(f"timed out after {HANG_S:.0f} s waiting for {what}: {views}")
            await asyncio.sleep(0.02)  # poll interval
        return found

    async def settled(self) -> str | None:
        """Return the leader if all voters are linked and agree on leader, term, applied index and digest, else None."""
        views = [await self.status(name) for name in plan.NAMES]
        up = [view for view in views if view is not None]
        if len(up) < len(views) or not all(peer["connected"] for view in up for peer in view["voters"]):
            return None
        same = {(view["leader"], view["term"], view["applied_index"], view["digest"]) for view in up}
        return up[0]["leader"] if len(same) == 1 else None


class Connection:
    """One client's connection to one voter, for one question at a time."""

    def __init__(self, name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.name = name
        self._reader, self._writer = reader, writer

    async def ask(self, request: list[Any]) -> list[Any] | None:
        """Send a request and return the parsed response, or None if the connection closes first."""
        try:
            self._writer.write(json.dumps(request).encode() + b"\n")
            line = await self._reader.readline()
        except OSError:
            return None
        return json.loads(line) if line.endswith(b"\n") else None

    def close(self) -> None:
        """Abort the connection."""
        self._writer.transport.abort()
