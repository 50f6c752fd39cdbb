"""Clients that generate load during a storm and record their history."""

import asyncio
import random
import time
from collections import Counter
from collections.abc import Iterator
from itertools import count
from typing import Any

from tests.explore.linearizability.cells import Add, Call, CompareAndSet, Read, Write, to_words
from tests.explore.linearizability.history import Done, NotDone, Operation, Unknown
from tests.explore.storms.plan import NAMES
from tests.explore.storms.rig import Connection, StormCluster, Unreachable

CLIENTS, READERS = 6, 3
REGISTERS = ("r1", "r2", "r3", "r4")
COUNTERS = ("c1", "c2")
TIMEOUTS_S = (0.08, 0.6)
PAUSE_S = 0.02


class Clients:
    """A few clients in one process, under one clock.

    Attributes:
        history: what became of each call that was sent.
    """

    def __init__(self, rig: StormCluster, rng: random.Random) -> None:
        self.history: list[Operation] = []
        self._rig, self._rng = rig, rng
        self._values: Iterator[int] = count(1)
        self._seen: dict[str, int] = dict.fromkeys(REGISTERS, 0)
        self._over = False

    async def run(self) -> None:
        """Run all clients and readers until `end` is called."""
        async with asyncio.TaskGroup() as group:
            for _ in range(CLIENTS):
                group.create_task(self._client())
            for _ in range(READERS):
                group.create_task(self._reader())

    def end(self) -> None:
        """Stop each client after its current request."""
        self._over = True

    def counts(self) -> Counter[str]:
        """Count the recorded calls by outcome: Done, NotDone or Unknown."""
        return Counter(type(operation.outcome).__name__ for operation in self.history)

    async def _client(self) -> None:
        """Send random calls until stopped, switching voters after a failure."""
        connection: Connection | None = None
        while not self._over:
            await asyncio.sleep(self._rng.uniform(0, PAUSE_S))  # the pace of the load
            if connection is None:
                connection = await self._connect_to_any()
            if connection is not None and not await self.call(
                connection, *self._draw_call(), self._rng.choice(TIMEOUTS_S)
            ):
                connection.close()
                connection = None
        if connection is not None:
            connection.close()

    async def _reader(self) -> None:
        """Read mostly from one voter, to catch stale reads from a deposed leader."""
        while not self._over:
            connection = await self._connect_to_any()
            while connection is not None and not self._over:
                await asyncio.sleep(self._rng.uniform(0, PAUSE_S))  # the pace of the load
                key = self._rng.choice((*REGISTERS, *COUNTERS))
                if not await self.call(connection, key, Read()) or self._rng.random() < 0.02:
                    break
            if connection is not None:
                connection.close()
            await asyncio.sleep(self._rng.uniform(0, PAUSE_S))

    async def _connect_to_any(self) -> Connection | None:
        """Connect to the likely leader or a random voter; return None if it is unreachable."""
        name = self._rig.latest if self._rng.random() < 0.5 else self._rng.choice(NAMES)
        try:
            return await self._rig.connect(name)
        except Unreachable:
            return None

    def _draw_call(self) -> tuple[str, Call]:
        """Draw a key and a call. Every value written to a register is unique."""
        if self._rng.random() < 0.25:
            return self._rng.choice(COUNTERS), self._rng.choice((Read(), Add(1)))
        key = self._rng.choice(REGISTERS)
        kind = self._rng.random()
        if kind < 0.45:
            return key, Read()
        if kind < 0.95:
            return key, CompareAndSet(self._seen[key], next(self._values))
        return key, Write(next(self._values))

    async def call(self, connection: Connection, key: str, call: Call, timeout_s: float = 2.0) -> bool:
        """Send one request and record its outcome; return whether to keep using this voter."""
        within_s = self._rng.choice((0.05, 10.0))
        called = time.monotonic()
        answer: list[Any] | None = None
        try:
            async with asyncio.timeout(timeout_s):
                answer = await connection.ask(["call", key, to_words(call), within_s])
        except TimeoutError:
            pass
        answered = time.monotonic()
        match answer:
            case ["done", result]:
                self._rig.latest = connection.name
                self._note_value(key, call, result)
                self.history.append(Operation(key, call, called, Done(result, answered)))
                return True
            case ["not_done", why]:
                self.history.append(Operation(key, call, called, NotDone()))
                return why.startswith("expired")
            case _:  # `unknown`, a connection that broke, no answer in time
                self.history.append(Operation(key, call, called, Unknown()))
                return False

    def _note_value(self, key: str, call: Call, result: object) -> None:
        """Remember the register value that a successful call revealed, for later compare-and-set calls."""
        match call:
            case Read() if key in self._seen:
                assert isinstance(result, int)
                self._seen[key] = result
            case Write(value=value):
                self._seen[key] = value
            case CompareAndSet(value=value) if result:
                self._seen[key] = value
            case _:
                pass
