"""The runner of one voter: ownership, the loop and the pulse, and what the listeners may ask of them."""

import asyncio
from collections.abc import Collection, Mapping, Sequence

from fencepost.cluster.ports import Clock
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.owner.loop import Loop
from fencepost.runner.owner.owned_epoch import OwnedEpoch
from fencepost.runner.owner.ownership import Ownership
from fencepost.runner.owner.ticker import Ticker
from fencepost.runner.owner.trusted_time import state_of
from fencepost.runner.ports import Memory, Node
from fencepost.runner.settings import Timing
from fencepost.runner.workers.assignment import FRESH_POLLS
from fencepost.runner.workers.output_requests import NotRead
from fencepost.runner.workers.registry import WorkerContact
from fencepost.runner.workers.target_support import upgrade_needed
from fencepost.runner.workers.task_fit import CallTrouble, trouble_of, unserved
from fencepost.worker.protocol import OutputPiece, StreamName, Target, TaskTarget
from fencepost.worker.protocol.targets import extensions_of


class Runner:
    """One per voter; drives the checkpoint while its voter owns it."""

    def __init__(self, *, node: Node, memory: Memory, clock: Clock, name: str, voters: int, timing: Timing) -> None:
        """Wire it; nothing happens before `run`.

        Args:
            node: the voter underneath.
            memory: of its state machine.
            clock: the same clocks that the node uses.
            name: this voter's name.
            voters: how many voters the cluster has.
            timing: the owner's deadlines.
        """
        self._node = node
        self._clock = clock
        self._name = name
        self._timing = timing
        self._ticker = Ticker(clock=clock, pulse_s=timing.pulse_s)
        self._loop = Loop(
            node=node, memory=memory, clock=clock, name=name, voters=voters, timing=timing, wake_in=self._ticker.wake_in
        )
        self._ownership = Ownership(node=node, loop=self._loop, clock=clock, name=name, timing=timing)

    async def run(self) -> None:
        """Work until cancelled; a part that ends ends the whole.

        Raises:
            ExceptionGroup: with the fault of the part that ended.
        """
        async with asyncio.TaskGroup() as group:
            group.create_task(self._ownership.run())
            group.create_task(self._ticker.run(self._loop.look))

    async def stand_down(self, why: str) -> None:
        """Stop owning for good, as a stopping process does: the turn under way finishes, another voter takes over.

        Blocks: for one turn, and two seconds at most for the other voter. Afterwards only `owner` is of use.
        """
        await self._ownership.stand_down(why)

    @property
    def name(self) -> str:
        """Return this voter's name."""
        return self._name

    @property
    def owned(self) -> OwnedEpoch | None:
        """Return the epoch under which this voter drives, or None."""
        return self._loop.owned

    @property
    def drives(self) -> bool:
        """Tell whether this voter owns the checkpoint, as far as it knows."""
        return self._loop.owned is not None

    @property
    def epoch(self) -> int | None:
        """Return the epoch under which this voter drives, or None."""
        owned = self._loop.owned
        return None if owned is None else owned.epoch

    def owner(self) -> str | None:
        """Return the owning voter as far as this one knows: itself if it drives, else whom it follows, or None.

        A hint for where to send a caller next; the one named answers for itself.
        """
        if self.drives:
            return self._name
        leader = self._node.status().leader
        return None if leader == self._name else leader

    async def submit(self, op: Op) -> OpResult:
        """Enqueue one operation and wait for its result; blocks and raises as `submit_all`."""
        return (await self._loop.submit((op,)))[0]

    async def submit_all(self, batch: Sequence[Op]) -> tuple[OpResult, ...]:
        """Enqueue the operations of one caller and wait for their results, in order.

        Blocks: until they were proposed and answered, a round of the cluster or two.

        Raises:
            NotApplied: of at least one and no outcome is unknown; repeating the whole is safe.
            OutcomeUnknown: of at least one; what became of it shows only in the checkpoint.
        """
        return await self._loop.submit(batch)

    def look(self) -> None:
        """Ask the loop for a turn."""
        self._loop.look()

    async def read_output(
        self, worker: str, of: tuple[str, int], stream: StreamName, offset: int, *, back: bool = False
    ) -> OutputPiece:
        """Return a piece of what an attempt of a worker wrote: from an offset on, or `back` from there.

        Blocks: until the worker has answered, 5 s at most.

        Raises:
            NotRead: this voter does not drive, the worker is out of contact, or it did not answer.
        """
        owned = self._loop.owned
        if owned is None:
            raise NotRead(f"{self._name} does not own the checkpoint any more")
        contact = owned.workers.get(worker)
        if contact is None or owned.served.served_s - contact.served_s >= self._timing.contact_s:
            raise NotRead(f"worker {worker} is out of contact")
        return await owned.outputs.read(worker, owned.epoch, of, stream, offset, owned.workers.wake, back=back)

    def workers(self) -> list[WorkerContact]:
        """Return the workers that polled this owner, by name; empty if this voter does not drive."""
        owned = self._loop.owned
        mono_s = self._clock.mono_s()
        return [
            WorkerContact(
                name=one.worker,
                incarnation=one.incarnation,
                last_contact_s=round(mono_s - one.mono_s, 3),
                takes_nothing=one.takes_nothing,
                pools=one.pools,
                places=one.places,
                taken=one.taken,
            )
            for one in (owned.workers if owned is not None else ())
        ]

    def refused(self) -> Mapping[str, str]:
        """Return why this owner may not answer some workers, by their credentials; empty if this voter does not drive."""
        owned = self._loop.owned
        return {} if owned is None else owned.workers.refused

    def call_trouble(
        self, target: Target | None, pool: str, namespace: str, *, drained: Collection[str]
    ) -> CallTrouble | None:
        """Return why workers cannot make a call, or not all of them; None if they can, or this voter cannot know."""
        owned = self._loop.owned
        if owned is None or not (isinstance(target, TaskTarget | None) or extensions_of(target)):
            return None
        served_s = owned.served.served_s
        heard = [
            one
            for one in owned.workers
            if served_s - one.served_s < self._timing.contact_s and one.serves_place(pool, namespace)
        ]
        if target is None:
            found = unserved(pool, namespace, [one.worker for one in heard], drained)
        else:
            able = [one for one in heard if not one.takes_nothing]  # who does ends, or has no disk left
            found = trouble_of(target, able, drained) if isinstance(target, TaskTarget) else None
            if found is None or not found.waits:
                found = upgrade_needed(target, able, drained) or found
        is_early = served_s < FRESH_POLLS * self._timing.poll_s  # some may not have polled this owner yet
        return None if is_early and found is not None and not found.refused else found

    def upcoming(self, until_ms: int, most: int) -> list[str]:
        """Return the ids of the schedules that fire next, up to an instant; none if this voter does not drive."""
        owned = self._loop.owned
        return [] if owned is None else owned.fire_times.soonest(until_ms, most)

    def clock_state(self) -> str:
        """Return what this owner thinks of the clocks, in the words of `ClockState`."""
        owned = self._loop.owned
        return state_of(owned.reckoning if owned is not None else None, self._timing).value
