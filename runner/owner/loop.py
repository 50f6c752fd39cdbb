"""The owner's loop: callers enqueue operations, each turn proposes one compare-and-set, each caller gets its result.

While the loop drives, nothing else in this voter proposes. A turn reads the checkpoint at the revision that its command
expects. If another command comes between, the whole command is void.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import structlog

from fencepost.cluster.errors import NotApplied, OutcomeUnknown, Why
from fencepost.cluster.ports import Clock, Status
from fencepost.runner.checkpoint.ops import Apply, Backfill, Note, Op, Redeliver, Rerun, SetEnabled, Trigger
from fencepost.runner.checkpoint.ops.results import News, OpResult
from fencepost.runner.owner.op_queue import MAX_OP_BYTES, OpQueue, QueuedOp, answer_all, outcomes
from fencepost.runner.owner.owned_epoch import Overtaken, OwnedEpoch, next_batch_size
from fencepost.runner.owner.proposer import Proposer
from fencepost.runner.owner.successor import could_move, has_room
from fencepost.runner.owner.trusted_time import Reckoning, fresh_clocks, look, state_of
from fencepost.runner.owner.turn import MAX_DRAINED, TurnBatch, TurnContext, plan_turn, read, take_in, wants_of
from fencepost.runner.ports import Memory, Node
from fencepost.runner.settings import Timing

# After these the voter cannot go on under this epoch; after the others (queue or store full) the next look tries again.
_ENDS_TENURE: Final = frozenset({Why.NOT_LEADER, Why.CLOSED})
_ADDING: Final[frozenset[type[Op]]] = frozenset({Apply, Trigger, Backfill, Rerun, Redeliver, Note})
"""Strangers cause a Note, as often as they like."""

_log = structlog.get_logger("runner.loop")


class Loop:
    """The owner's loop; idle, and refusing everything, while this voter does not own the checkpoint."""

    def __init__(
        self,
        *,
        node: Node,
        memory: Memory,
        clock: Clock,
        name: str,
        voters: int,
        timing: Timing,
        wake_in: Callable[[float | None], None],
    ) -> None:
        """Wire the loop.

        Args:
            node: where commands become durable.
            memory: of the node's state machine.
            clock: this voter's clocks.
            name: this voter's name, the actor of its commands.
            voters: how many voters the cluster has.
            timing: the owner's deadlines.
            wake_in: called after each turn with the seconds until the next planned instant; None if that is not known.
        """
        self._node = node
        self._memory = memory
        self._clock = clock
        self._voters = voters
        self._timing = timing
        self._proposer = Proposer(node=node, name=name, timing=timing, before_each=self._advance)
        self._queue = OpQueue()
        self._wake = asyncio.Event()
        self._owned: OwnedEpoch | None = None
        self._steps = 0
        self._turning = False
        self._wake_in = wake_in
        self._had_room = True
        self._began_ms, self._began_mono_s = 0, 0.0

    @property
    def owned(self) -> OwnedEpoch | None:
        """Return the epoch under which this voter drives, or None."""
        owned = self._owned
        return owned if owned is not None and not owned.ended else None

    @property
    def steps(self) -> int:
        """Return a number that grows with each turn and with each command of one."""
        return self._steps

    @property
    def turning(self) -> bool:
        """Return whether a turn is under way."""
        return self._turning

    def look(self) -> None:
        """Ask for a turn: an instant was reached, a worker polled, or an operation waits."""
        self._wake.set()

    def begin(self) -> None:
        """Remember the clocks: at a takeover they tell whether somebody has set them since this process began."""
        self._began_ms, self._began_mono_s = self._clock.wall_ms(), self._clock.mono_s()

    def takeover_now_ms(self, committed_ms: int) -> int:
        """Return the now of a first command: what the clocks say, unless they are far behind the checkpoint."""
        return self._look(None, committed_ms).now_ms

    def wind_down(self) -> None:
        """Begin no more runs, claims or edits; reports, permits and cancellations go on."""
        if self._owned is not None:
            self._owned.winding_down, self._owned.waited_for = True, None  # what was claimed last is not in it yet
            self._queue.close_ordinary(NotApplied(Why.CLOSED, "this voter is stopping and none could follow it"))
            self._wake.set()

    def end(self) -> None:
        """End the epoch once the turn under way is over."""
        if self._owned is not None:
            self._owned.end()
            self._wake.set()

    async def submit(self, batch: Sequence[Op]) -> tuple[OpResult, ...]:
        """Enqueue the operations of one caller and wait for their results, in order.

        Blocks: until they were proposed and answered; a turn takes a round of the cluster. Cancelled before its turn,
        nothing was proposed; in its turn, the outcome is unknown.

        Raises:
            NotApplied: of at least one; this voter does not own, has too much waiting, the disks have no room for new work,
                or its command changed nothing.
            OutcomeUnknown: of at least one; what became of it will show only in the checkpoint.
        """
        if any(map(_adds, batch)) and not has_room(self._node.status()):
            raise NotApplied(Why.STORE_LOW, "the disks of the voters are nearly full")
        entries = self._queue.put(batch)
        self._wake.set()
        return await outcomes(entries)

    async def drive(self, owned: OwnedEpoch) -> None:
        """Turn until the epoch ends.

        Raises:
            Overtaken: a command of this owner was stale or conflicting.
            NotApplied: the node no longer leads or is closed.
            OutcomeUnknown: leadership ended with a command pending.
        """
        self._owned = owned
        self._queue.open()
        self._wake.set()
        try:
            while not owned.ended:
                await self._wake.wait()
                self._wake.clear()
                if await self._turn(owned):
                    self._wake.set()
                await asyncio.sleep(0)  # a turn that proposed nothing has not let anything else run
        finally:
            self._owned = None
            owned.end()
            self._queue.close(NotApplied(Why.NOT_LEADER, "ownership ended before this was proposed"))
            self._wake_in(None)

    async def _turn(self, owned: OwnedEpoch) -> bool:
        """Propose what there is, once; returns whether another turn may have something to do."""
        self._advance()
        self._turning = True
        entries = unproposed = self._queue.drain(min(owned.most, MAX_DRAINED), MAX_OP_BYTES)
        could_commit = again = False
        try:
            found = await self._plan(owned, entries)
            unproposed = found.put_back
            again = await self._commit(owned, found)
            could_commit = True
        except NotApplied as why:
            answer_all(entries, why)
            if why.why in _ENDS_TENURE:
                raise
            _log.warning("command not applied", why=str(why), callers=len(entries))
        finally:
            # Whatever ended the turn, cancellation too: what was not proposed is not done, the rest is unknown.
            self._queue.put_back(unproposed)
            waiting = {id(entry) for entry in unproposed}
            answer_all((entry for entry in entries if id(entry) not in waiting), _unknown())
            owned.served.turned(self._clock.mono_s(), could_commit=could_commit)
            self._turning = False
        if owned.moves and could_commit:
            owned.end()
        self._wake_in(owned.next_turn_in_s(could_commit=could_commit))
        return could_commit and (again or len(self._queue) > 0 or not owned.fire_times.complete)

    async def _plan(self, owned: OwnedEpoch, entries: Sequence[QueuedOp]) -> TurnBatch:
        """Look at the clocks, read the checkpoint, and decide."""
        reckoning = self._reckon(owned)
        if owned.cluster_version != self._node.cluster_version:
            # Revisit every schedule: the new version may store more about it.
            owned.cluster_version, owned.fire_times.listed = self._node.cluster_version, False
        wants = wants_of(owned, entries, reckoning.now_ms, self._timing)
        view = await self._node.read(lambda db: read(db, wants, self._memory))
        if (view.head.epoch, view.head.revision) != (owned.epoch, owned.revision):
            raise Overtaken(f"the checkpoint is at revision {view.head.revision}, not {owned.revision}")
        drained = len(self._queue) == 0
        watching = owned.watches_now(self._clock.mono_s(), drained=drained)
        for schedule_id, fault in take_in(owned, view, self._timing, watching=watching):
            _log.error("schedule cannot be planned", schedule_id=schedule_id, fault=fault)
        status = self._node.status()
        now = TurnContext(
            now_ms=reckoning.now_ms,
            stepped=reckoning.stepped,
            drained=drained,
            watching=watching,
            could_move=could_move(status),
            has_room=self._has_room(status),
            away=tuple(each.name for each in status.voters if not each.connected),
        )
        return plan_turn(entries, view, owned, now, self._timing)

    def _has_room(self, status: Status) -> bool:
        """Return whether new work may begin, and log when that changes."""
        had, self._had_room = self._had_room, has_room(status)
        if self._had_room is not had:
            short = [each.name for each in status.voters if each.low]
            _log.warning(
                "disks have room again" if self._had_room else "disks nearly full: nothing new begins", low=short
            )
        return self._had_room

    def _reckon(self, owned: OwnedEpoch) -> Reckoning:
        before = owned.reckoning
        owned.reckoning = found = self._look(before, owned.now_ms)
        state = state_of(found, self._timing)
        if state is not state_of(before, self._timing):
            _log.warning("clock", state=state.value, median_ms=found.median_ms, now_ms=found.now_ms)
        return found

    def _look(self, before: Reckoning | None, committed_ms: int) -> Reckoning:
        mono_s = self._clock.mono_s()
        wall_ms, peers = self._clock.wall_ms(), self._node.clocks()
        clocks = fresh_clocks(wall_ms, peers, mono_s=mono_s, seen_s=self._timing.clock_seen_s)
        return look(
            before,
            clocks,
            mono_s=mono_s,
            committed_ms=committed_ms,
            unset_ms=self._began_ms + round((mono_s - self._began_mono_s) * 1000),
            voters=self._voters,
            timing=self._timing,
        )

    async def _commit(self, owned: OwnedEpoch, found: TurnBatch) -> bool:
        """Propose the draft; returns whether anything changed."""
        now_ms = owned.reckoning.now_ms if owned.reckoning else owned.now_ms
        began_mono_s = self._clock.mono_s()
        done = await self._proposer.propose(owned, found.slots, now_ms) if found.slots else []
        owned.most = next_batch_size(owned.most, len(done), self._clock.mono_s() - began_mono_s)
        for op, answer in done:
            owned.committed(op, answer, found.fire_times)
            for news in answer.news:
                _log_news(news)
        owned.moves = found.moves
        owned.claimed(found.claimed)
        return any(answer.changed for _, answer in done)

    def _advance(self) -> None:
        self._steps += 1


def _adds(op: Op) -> bool:
    """Return whether an operation can wait until there is room. All others end work, make room, or say what became of it."""
    return type(op) in _ADDING or (type(op) is SetEnabled and op.enabled)


def _unknown() -> OutcomeUnknown:
    return OutcomeUnknown("ownership ended while this was proposed")


def _log_news(news: News) -> None:
    """Write one line of what happened; a recovery is no warning."""
    about = {"run_id": news.run_id, "reason": news.reason, "exit_code": news.exit_code, "http_status": news.http_status}
    told = {name: value for name, value in about.items() if value is not None}
    log = _log.info if news.kind == "recovered" or news.is_over else _log.warning
    log(news.kind, of=news.subject, **told)
