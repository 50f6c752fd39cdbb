"""Real nodes on real files, linked in memory."""

import asyncio
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random

from fencepost.cluster.node import Node
from fencepost.cluster.ports import Identity, Timing
from fencepost.cluster.storage.disk_identity import create_disk
from fencepost.cluster.storage.disk_space import FreeBytes
from tests.support.raft import CLUSTER, identity
from tests.support.state_machine import AppendMachine


class HostClock:
    """A fixed wall time, and the monotonic time of the event loop in which it is created, if any."""

    def __init__(self) -> None:
        try:
            self.mono_s = asyncio.get_running_loop().time
        except RuntimeError:
            self.mono_s = time.monotonic

    def wall_ms(self) -> int:
        return 1_700_000_000_000


class PipeEnd:
    """One end of an in-memory link; frames arrive in a later turn of the loop, in order."""

    def __init__(self, peer: Identity, session: str) -> None:
        self._peer, self._session = peer, session
        self.far: tuple[Node, PipeEnd] | None = None

    @property
    def peer(self) -> str:
        return self._peer.name

    @property
    def disk_id(self) -> str:
        return self._peer.disk_id

    @property
    def session(self) -> str:
        return self._session

    def send(self, frame: bytes) -> None:
        if self.far is not None:
            node, end = self.far
            asyncio.get_running_loop().call_soon(node.received, end, frame)

    def close(self, why: str) -> None:
        """Fail the test: no node is expected to close its link."""
        raise AssertionError(why)


def link_nodes(one: Node, two: Node, session: str) -> None:
    """Connect two nodes with an in-memory link."""
    ends = PipeEnd(two.identity, session), PipeEnd(one.identity, session)
    ends[0].far, ends[1].far = (two, ends[1]), (one, ends[0])
    one.connected(ends[0])
    two.connected(ends[1])


def run_linked(tasks: asyncio.TaskGroup, nodes: Sequence[Node]) -> None:
    """Start the nodes in `tasks` and link every pair."""
    for node in nodes:
        tasks.create_task(node.run())
    for rank, one in enumerate(nodes):
        for two in nodes[rank + 1 :]:
            link_nodes(one, two, f"{one.identity.name}-{two.identity.name}")


def open_node(
    home: Path,
    name: str = "node1",
    voters: int = 1,
    cluster_id: str = CLUSTER,
    free_bytes: FreeBytes | None = None,
    tzdata: str = "",
) -> Node:
    """Open, without running it, a node with an `AppendMachine` in an existing data directory."""
    return Node.open(
        home,
        name=name,
        cluster_id=cluster_id,
        members=[f"node{rank}" for rank in range(1, voters + 1)],
        machine=AppendMachine(),
        clock=HostClock(),
        randomness=Random(name),  # voters with equal timeouts would split every vote
        timing=Timing() if voters > 1 else Timing(raft_min_s=0.1, raft_max_s=0.12, heartbeat_s=0.03),
        free_bytes=free_bytes,
        tzdata=tzdata,
    )


def create_data_dir(home: Path, name: str = "node1", voters: int = 1) -> Path:
    """Initialize a voter's data directory at `home/name` and return it."""
    create_disk(home / name, identity(name, voters))
    return home / name


async def wait_for_leader(*nodes: Node) -> Node:
    """Wait for one of the nodes to become leader and return it."""

    async def wait(node: Node) -> Node:
        """Return the node once it is leader."""
        async for seen in node.leadership():
            if seen.role == "leader":
                return node
        raise AssertionError(node.identity.name)

    waiting = [asyncio.ensure_future(wait(node)) for node in nodes]
    done, rest = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
    for task in rest:
        task.cancel()
    return done.pop().result()
