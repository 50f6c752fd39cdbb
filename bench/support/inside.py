"""Load from inside the leader's process: clients that await `Node.propose`, as the runner does."""

import asyncio
import time
from collections.abc import Iterator
from itertools import islice
from typing import Final

from bench.support import ops
from bench.support.cells import CompareAndSet, encode
from bench.support.figures import Load, Measurement, Window
from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.node import Node

FILL_CLIENTS: Final = 8
FILL_OPS: Final = 100  # rows per command


async def measure(node: Node, load: Load) -> Measurement:
    """Propose directly to `node` from the load's clients; return rate, latency and CPU use, including the voter's."""
    window, creations = Window(load), ops.creations()
    async with asyncio.TaskGroup() as group:
        for _ in range(load.shape.clients):
            group.create_task(_client(node, window, creations, load.shape.ops))
    return window.summarize()


async def _client(node: Node, window: Window, creations: Iterator[CompareAndSet], size: int) -> None:
    """Propose commands of `size` operations, one at a time, until the window closes or one is not confirmed."""
    while True:
        command = encode(list(islice(creations, size)))
        sent_s = time.perf_counter()
        if not window.record_response(sent_s, accepted=await _propose_creations(node, command, size)):
            return


async def fill(node: Node, rows: int) -> float:
    """Create `rows` cells with `FILL_CLIENTS` concurrent proposers, and return the elapsed seconds."""
    start_s, creations = time.perf_counter(), ops.creations()
    commands = iter([FILL_OPS] * (rows // FILL_OPS) + [rows % FILL_OPS] * (rows % FILL_OPS > 0))

    async def propose_batches() -> None:
        """Propose batches of new cells, one at a time, until the shared `commands` iterator is exhausted."""
        for size in commands:  # shared between the clients
            assert await _propose_creations(node, encode(list(islice(creations, size))), size), (
                "leadership was lost while filling"
            )

    async with asyncio.TaskGroup() as group:
        for _ in range(FILL_CLIENTS):
            group.create_task(propose_batches())
    return time.perf_counter() - start_s


async def _propose_creations(node: Node, command: bytes, size: int) -> bool:
    """Propose a command and return whether all its `size` cells are known to have been created."""
    try:
        return (await node.propose(command)).result == b"\x01" * size
    except NotApplied, OutcomeUnknown:
        return False
