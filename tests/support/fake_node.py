"""Fake Raft nodes that share one log and a real in-memory checkpoint.

Proposals take virtual time. Tests choose the leader, delay proposals and inject the failures of a real node.
"""

import asyncio
import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field

from fencepost.cluster.errors import Applied, NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.cluster.ports import Leadership, LongWork, PeerClock, PeerStatus, Status
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from tests.support.clock import VirtualClock
from tests.support.in_memory import InMemory, create_checkpoint

CLUSTER_ID = "0190b1a0-0000-7000-8000-000000000001"
ROUND_S = 0.004
HEALTHY = [PeerStatus("node2", True, 1, "d2", "voter"), PeerStatus("node3", True, 1, "d3", "voter")]


@dataclass
class FakeLog:
    """The committed commands and the resulting checkpoint."""

    machine: Checkpoint = field(default_factory=lambda: Checkpoint(CLUSTER_ID))
    db: sqlite3.Connection = field(default_factory=InMemory)
    commands: list[ops.Command] = field(default_factory=list)
    results: list[tuple[OpResult, ...]] = field(default_factory=list)
    term: int = 1

    def __post_init__(self) -> None:
        create_checkpoint(self.machine, self.db)

    def restore(self, now_ms: int) -> None:
        """Start the next generation, as `fencepost restore` does while the voters are stopped."""
        generation = queries.head(self.db).generation + 1
        restore(self.db, Restore(generation, now_ms, "olga", "all voters are gone"))
        self.machine.clear_caches()

    def append(self, command: bytes) -> Applied:
        """Apply and commit an encoded command, recording it and its results."""
        result = self.machine.apply(self.db, command)
        self.machine.flush(self.db)
        self.machine.committed()
        self.commands.append(ops.decode(command))
        self.results.append(result.results)
        return Applied(index=len(self.commands) + 1, term=self.term, result=result)


class FakeNode:
    """A fake voter.

    Attributes:
        fail: returns the error for the next proposal only.
        fails_trial: selects operations that always fail the leader's trial application.
        unblocked: proposals block while this event is clear.
        others: the peers listed in its status.
    """

    def __init__(self, log: FakeLog, clock: VirtualClock, name: str = "node1") -> None:
        self.log = log
        self.clock = clock
        self.name = name
        self.leader_term: int | None = None
        self.leader: str | None = None
        self.cluster_version = ops.VERSION
        self.is_retired = False
        self.announced: list[LongWork] = []
        self.busy_until_mono_s = float("-inf")
        self.peers: list[VirtualClock] = []
        self.others: list[PeerStatus] = []
        self.fails_trial: Callable[[ops.Op], bool] = lambda _: False
        self.refused = 0
        self.committed_barriers = 0
        self.resigned: list[str] = []
        self.distrusted: list[str] = []
        self.transfers: list[float] = []
        self.ends = False
        self.fail: Callable[[bytes], Exception] | None = None
        self.unblocked = asyncio.Event()
        self.unblocked.set()
        self._changed = asyncio.Event()
        self._pending: set[asyncio.Future[None]] = set()

    def elect(self) -> None:
        """Become leader in a new term. Does not depose other nodes."""
        self.log.term += 1
        self.leader_term, self.leader = self.log.term, self.name
        self._changed.set()

    def depose(self, leader: str | None = None) -> None:
        """Step down; in-flight proposals raise `OutcomeUnknown`."""
        self.leader_term, self.leader = None, leader
        for pending in self._pending:
            pending.set_exception(OutcomeUnknown("leadership ended"))
        self._pending.clear()
        self._changed.set()

    async def propose(self, command: bytes, within_s: float, version: int) -> Applied:
        """Commit a command after one replication round, unless it times out or an injected failure applies."""
        self._require_leader()
        assert version == self.cluster_version
        try:
            async with asyncio.timeout(within_s):
                await self._replication_round()
        except TimeoutError:
            raise NotApplied(NotAppliedReason.EXPIRED) from None
        if self.fail is not None:
            fail, self.fail = self.fail, None
            raise fail(command)
        if any(self.fails_trial(op) for op in ops.decode(command).ops):
            self.refused += 1
            raise NotApplied(NotAppliedReason.FAILED_TRIAL, "no such column")
        return self.log.append(command)

    def lose_reply(self, command: bytes) -> Exception:
        """For use as `fail`: commit the command, but return `OutcomeUnknown` for the proposer to raise."""
        self.log.append(command)
        return OutcomeUnknown("the reply was lost")

    def long_work(self) -> AbstractAsyncContextManager[LongWork]:
        self.announced.append(LongWork())
        return nullcontext(self.announced[-1])

    async def barrier(self) -> int:
        index = await self.read_barrier()
        self.committed_barriers += 1
        return index

    async def read_barrier(self) -> int:
        """Confirm leadership with one replication round and return the last log index."""
        self._require_leader()
        await self._replication_round()
        return len(self.log.commands) + 1

    async def read[T](self, query: Callable[[sqlite3.Connection], T]) -> T:
        await asyncio.sleep(0)
        return query(self.log.db)

    async def leadership(self) -> AsyncIterator[Leadership]:
        """Yield the term and role now and after each change, until `ends` is set."""
        while not self.ends:
            self._changed.clear()
            yield Leadership(self.log.term, "leader" if self.leader_term is not None else "follower")
            await self._changed.wait()

    def status(self) -> Status:
        role = "leader" if self.leader_term is not None else "follower"
        mine = PeerStatus(self.name, connected=True, applied_index=1)
        return Status(self.name, role, self.log.term, self.leader, 1, 1, 1, "", (mine, *self.others))

    def clocks(self) -> tuple[PeerClock, ...]:
        """Return a current reading of each clock in `peers`."""
        mono_s = self.clock.mono_s()
        return tuple(PeerClock(f"peer{n}", peer.wall_ms(), mono_s) for n, peer in enumerate(self.peers))

    def resign(self, why: str) -> None:
        """If leader, record the reason and step down."""
        if self.leader_term is not None:
            self.resigned.append(why)
            self.depose()

    def mark_corrupt(self, why: str) -> None:
        """Record the reason, and resign if there are other voters."""
        self.distrusted.append(why)
        if self.others:
            self.resign(why)

    async def transfer(self, within_s: float) -> str | None:
        """Record the timeout, step down in favour of node2 and return its name."""
        self.transfers.append(within_s)
        await asyncio.sleep(ROUND_S)
        self.depose("node2")
        return self.leader

    def _require_leader(self) -> None:
        """Raise `NotApplied` unless this node is leader."""
        if self.leader_term is None:
            raise NotApplied(NotAppliedReason.NOT_LEADER)

    async def _replication_round(self) -> None:
        """Wait `ROUND_S` and until proposals are unblocked. Raise `OutcomeUnknown` if deposed meanwhile."""
        pending = asyncio.get_running_loop().create_future()
        self._pending.add(pending)
        try:
            await asyncio.wait({pending}, timeout=ROUND_S)
            if not pending.done() and not self.unblocked.is_set():
                async with asyncio.TaskGroup() as group:
                    flow = group.create_task(self.unblocked.wait())
                    await asyncio.wait({pending, flow}, return_when=asyncio.FIRST_COMPLETED)
                    flow.cancel()
            if pending.done():
                pending.result()
        finally:
            self._pending.discard(pending)
