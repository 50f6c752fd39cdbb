"""From leadership to ownership and back: barrier, read, acquire, only then drive (docs/design/architecture.md, Ownership)."""

import asyncio
import math
from typing import Final, NoReturn

import structlog

from fencepost.cluster.errors import NotApplied, OutcomeUnknown, Why
from fencepost.cluster.ports import Clock
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.results import result_of
from fencepost.runner.checkpoint.records import Head
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner.loop import Loop
from fencepost.runner.owner.owned_epoch import Overtaken, OwnedEpoch
from fencepost.runner.owner.retention import RetentionScan
from fencepost.runner.owner.successor import could_follow
from fencepost.runner.ports import Node
from fencepost.runner.settings import Timing
from fencepost.runner.workers.registry import ServedTime

RETRY_S: Final = 0.05
DRAIN_LOOK_S: Final = 0.1
TRANSFER_S: Final = 2.0  # for another voter to take over from one that stops; it takes milliseconds when all is well
# The guard counts its own wakes within `stalled_s`: a stall of the whole process is not the loop's, and Raft sees it.
GUARD_CHECKS: Final = 4

_log = structlog.get_logger("runner.ownership")


class Ownership:
    """Acquires the checkpoint whenever this voter leads, and lets the loop drive until that ends."""

    def __init__(self, *, node: Node, loop: Loop, clock: Clock, name: str, timing: Timing) -> None:
        """Wire it; nothing happens before `run`."""
        self._node = node
        self._loop = loop
        self._clock = clock
        self._name = name
        self._timing = timing
        self._term: int | None = None  # the term in which this voter leads
        self._elected = asyncio.Event()
        self._idle = asyncio.Event()
        self._idle.set()
        self._standing = True

    async def run(self) -> None:
        """Work until cancelled.

        Raises:
            NotApplied: (in a group) the node was closed underneath.
        """
        self._loop.begin()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow())
            group.create_task(self._hold())
            group.create_task(self._guard())

    async def stand_down(self, why: str) -> None:
        """Stop driving for good: the turn under way finishes, then another voter is given leadership.

        If none could own once this voter is gone, nothing more is begun here, and reports, permits and cancellations
        go on until what runs has been observed to its end.

        Blocks: for one turn and `TRANSFER_S` at most, before that for `drain_s` at most. Idempotent.
        """
        was_standing, self._standing = self._standing, False
        self._elected.clear()
        if was_standing:
            await self._drain()
        self._loop.end()
        await self._idle.wait()
        if self._term is not None:
            leader = await self._node.transfer(TRANSFER_S)
            _log.info("stood down", why=why, leader=leader)

    async def _drain(self) -> None:
        """Wait while open work can be observed by this voter and no other voter could own."""
        owned = self._loop.owned
        if owned is None or could_follow(self._node.status()):
            return
        self._loop.wind_down()
        is_said = False
        until_mono_s = self._clock.mono_s() + self._timing.drain_s
        while not (owned.ended or owned.waited_for == 0 or could_follow(self._node.status())):
            if owned.waited_for is not None and not is_said:
                is_said = True
                _log.info("draining", why="no other voter could own", open=owned.waited_for)
            if self._clock.mono_s() >= until_mono_s:
                _log.warning("not drained", open=owned.waited_for, after_s=self._timing.drain_s)
                return
            await asyncio.sleep(DRAIN_LOOK_S)  # nothing tells of a link to another voter that comes up

    async def _follow(self) -> NoReturn:
        """Follow the elections. A result only starts or ends an attempt to own; the epoch is what fences."""
        async for news in self._node.leadership():
            term = news.term if news.role == "leader" else None
            if term == self._term:
                continue
            self._term = term
            self._loop.end()
            if term is None or not self._standing:
                self._elected.clear()
            else:
                self._elected.set()
        raise NotApplied(Why.CLOSED, "the node was closed while the runner was working")

    async def _hold(self) -> NoReturn:
        while True:
            await self._elected.wait()
            term = self._term
            owned = await self._acquire(term)
            # No await between this test and `drive` taking the epoch over: news in between would be lost.
            if owned is None or self._term != term or not self._standing:
                continue
            self._idle.clear()
            try:
                await self._drive(owned)
            finally:
                self._idle.set()

    async def _acquire(self, term: int | None) -> OwnedEpoch | None:
        """Try until acquired, no longer leading in this term, or out of time; then step down."""
        try:
            async with asyncio.timeout(self._timing.acquire_s):
                while self._term == term and self._standing:
                    try:
                        return await self._attempt()
                    except (NotApplied, OutcomeUnknown, Overtaken) as fault:
                        _log.info("not acquired", term=term, fault=str(fault))
                    await asyncio.sleep(RETRY_S)
        except TimeoutError:
            self._resign(f"the checkpoint was not acquired within {self._timing.acquire_s:g} s")
        return None

    async def _attempt(self) -> OwnedEpoch:
        """Acquire once: what the barrier makes visible is what the compare-and-set compares with.

        Raises:
            Overtaken: the checkpoint moved between the read and the commit.
            NotApplied: from the node.
            OutcomeUnknown: from the node; the epoch may have grown, so everything starts over from the barrier.
        """
        await self._node.barrier()
        head: Head = await self._node.read(queries.head)
        version = self._node.cluster_version
        command = ops.Command(
            version=version,
            expect_epoch=head.epoch,
            expect_revision=head.revision,
            now_ms=self._loop.takeover_now_ms(head.now_ms),
            actor=self._name,
            ops=(ops.Acquire(self._name),),
        )
        applied = await self._node.propose(ops.encode(command), self._timing.acquire_s, version)
        result = result_of(applied.result)
        if result.verdict != "applied":
            raise Overtaken(f"{result.verdict}: epoch {result.epoch}, revision {result.revision}")
        # A turn comes at least once per pulse; twice that is the longest gap that still counts as served.
        served = ServedTime(most_s=2 * self._timing.pulse_s)
        return OwnedEpoch(result.epoch, result.revision, result.now_ms, served, RetentionScan(self._timing.sweep_s))

    async def _drive(self, owned: OwnedEpoch) -> None:
        """Drive until the epoch ends; then everything starts over from the barrier."""
        _log.info("owner", epoch=owned.epoch, revision=owned.revision)
        fault: NotApplied | OutcomeUnknown | Overtaken | None = None
        try:
            await self._loop.drive(owned)
        except (NotApplied, OutcomeUnknown, Overtaken) as ended:
            fault = ended
        why = str(fault) if fault else "the workers fell silent" if owned.moves else "leadership moved"
        _log.info("no longer owner", epoch=owned.epoch, why=why)
        if fault is not None:
            await asyncio.sleep(RETRY_S)
        elif owned.moves and self._standing:
            leader = await self._node.transfer(TRANSFER_S)
            _log.warning("moved leadership, since most workers fell silent at once", leader=leader)

    def _resign(self, why: str) -> None:
        if self._term is not None:
            self._node.resign(why)

    async def _guard(self) -> NoReturn:
        """Step down when one turn of the loop does not end, or when none begins although a pulse has passed."""
        seen, checks = 0, 0
        every_s = self._timing.stalled_s / GUARD_CHECKS
        idle_checks = GUARD_CHECKS + math.ceil(self._timing.pulse_s / every_s)
        while True:
            if self._loop.owned is None:
                await self._elected.wait()
            await asyncio.sleep(every_s)
            stuck = self._loop.owned is not None and self._loop.steps == seen
            checks = checks + 1 if stuck else 0
            seen = self._loop.steps
            if checks >= (GUARD_CHECKS if self._loop.turning else idle_checks):
                checks = 0
                self._resign(f"the runner's loop has not turned for {self._timing.stalled_s:g} s")
