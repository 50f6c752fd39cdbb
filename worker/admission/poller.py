"""Polls the owner: the worker lists what it holds and has room for, and learns what to start and stop."""

import asyncio
from collections.abc import Collection, Sequence
from typing import Final, Protocol

from fencepost.log import get_logger
from fencepost.worker.admission.backoff import Backoff
from fencepost.worker.admission.client import Admission, NotAnswered
from fencepost.worker.admission.held_listing import HeldListing
from fencepost.worker.admission.reports import held
from fencepost.worker.ledger.incarnation import Incarnation, lineage_of
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.lineage import Lineage, LineageRelation
from fencepost.worker.ledger.row import LedgerRow
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import (
    MAX_ITEMS,
    VERSION,
    Claim,
    Held,
    OutputWanted,
    Poll,
    PollReply,
    Stop,
    kind_of,
)
from fencepost.worker.protocol.slots import KINDS, MAX_PLACES, Group, Kind, Occupancy
from fencepost.worker.protocol.targets import supported_extensions
from fencepost.worker.protocol.task_form import TaskForm
from fencepost.worker.timing import Timing

_log = get_logger("worker.polling")
_IN_VAIN: Final = 3  # so many answers in a row may come at once with nothing to start; more are a circle


class ClaimHandler(Protocol):
    """Acts on an owner's reply."""

    @property
    def live(self) -> Collection[Key]:
        """The attempts that this life is working on."""
        ...

    async def take(self, claims: Sequence[Claim]) -> bool:
        """Start on claims; False if there is nothing to start. They are noted durably when this returns."""
        ...

    def stop(self, stop: Stop) -> None:
        """Stop an attempt. Idempotent."""
        ...

    def tell(self, wanted: Sequence[OutputWanted]) -> None:
        """Send output that somebody wants to read."""
        ...

    def has_room(self) -> bool:
        """Return whether the host has what more work needs."""
        ...

    def adopt(self, lineage: Lineage) -> None:
        """Keep durably which lineage this ledger works for, and never launch what an earlier one left unconsumed."""
        ...

    def retire(self) -> None:
        """A human attested that this life is quiescent: launch nothing more, and end. Idempotent."""
        ...


class Poller:
    """Long polls, one at a time, for as long as the process lives."""

    def __init__(
        self,
        *,
        occupied: Occupancy,
        pools: Collection[str] | None,
        serves: Collection[Kind] | None,
        tasks: Collection[TaskForm],
        ledger: Ledger,
        admission: Admission,
        life: Incarnation,
        backoff: Backoff,
        clock: Clock,
        timing: Timing,
        handler: ClaimHandler,
    ) -> None:
        self._occupied = occupied
        self._pools = None if pools is None else sorted(pools)
        # By name: a later owner may know more kinds.
        self._serves: list[str] = sorted(KINDS if serves is None else serves)
        self._tasks = list(tasks)
        self._ledger = ledger
        self._listing = HeldListing(ledger, self._held)
        self._admission = admission
        self._life = life
        self._backoff = backoff
        self._clock = clock
        self._timing = timing
        self._handler = handler
        self._closed = False
        self._answered = True
        self._waiting: asyncio.Timeout | None = None
        self._offers = 0
        self._full: frozenset[Group] = frozenset()
        self._farewell = asyncio.Event()

    async def taken_leave(self) -> None:
        """Wait until the owner knows that there is no more room here, so that it claims nothing for a worker that is gone."""
        await self._farewell.wait()

    def close(self) -> None:
        """Take no more claims, and tell the owner at once; polling goes on."""
        self._closed = True
        self._cut_short()

    def room_made(self) -> None:
        """Cut short a poll that was sent without room for anything, or for some kind of work or pool, if there is some now.

        A process that ends lists what it holds anew as well, since nobody asks it later.
        """
        if self._closed or (self._room() > 0 and (self._offers == 0 or not self._full <= self._occupied.full)):
            self._cut_short()

    def lost_sight(self) -> None:
        """Poll anew: the last one lists an attempt as seen, which keeps a human from attesting it."""
        self._cut_short()

    def _cut_short(self) -> None:
        if self._waiting is not None:
            self._waiting.reschedule(asyncio.get_running_loop().time())
            self._waiting = None

    async def run(self) -> None:
        """Poll, until cancelled."""
        in_vain = 0  # answers in a row that came at once with nothing to start
        while True:
            message = self._message()
            sent_mono_s = self._clock.mono_s()
            try:
                reply = await self._send(message)
            except NotAnswered as fault:
                self._listing.restart()
                self._note(answered=False, why=str(fault))
                await asyncio.sleep(max(self._backoff.pause_s(), fault.retry_after_s or 0.0))
                continue
            if reply is None:
                continue  # cut short
            relation = self._life.judge(reply)
            if relation is LineageRelation.FOREIGN or reply.relist:
                self._listing.restart()
            else:
                self._listing.answered(message.number)
            if relation is LineageRelation.FOREIGN:
                self._note(answered=False, why=f"an owner of another cluster answered: {reply.cluster_id}")
                await asyncio.sleep(self._backoff.pause_s())
                continue
            self._note(answered=True, why="")
            self._backoff.reset()
            at_once = self._clock.mono_s() - sent_mono_s < self._timing.poll_pause_s
            in_vain = 0 if await self._act(reply, relation) or not at_once else in_vain + 1
            if self._closed and message.slots == 0:
                self._farewell.set()
            if in_vain > _IN_VAIN:
                await asyncio.sleep(self._timing.poll_pause_s)

    def _message(self) -> Poll:
        """Draw a number and list what is held, with nothing in between."""
        listed, since = self._listing.next(), self._listing.since
        tells_all = len(listed) < MAX_ITEMS
        leaves = self._closed and not self._farewell.is_set()
        self._full = self._occupied.full
        return Poll(
            version=VERSION,
            incarnation=self._life.id,
            ledger=self._life.ledger,
            life=self._life.life,
            number=self._life.next_number(),
            epoch=self._life.epoch,
            slots=self._room(),
            held=listed,
            wait_s=self._timing.poll_wait_s if tells_all and not leaves else 0.0,
            cluster_id=self._life.lineage.cluster_id,
            generation=self._life.lineage.generation,
            pools=self._pools,
            serves=self._serves,
            tasks=self._tasks,
            since=since,
            places=self._occupied.places,
            taken=self._occupied.taken,
            leaves=self._closed,
            extensions=sorted(supported_extensions()),
        )

    def _room(self) -> int:
        """Return how many more attempts it would take: as many as find a place, while not too many rows wait for an answer."""
        room = min(self._occupied.free_in_all, MAX_PLACES - self._ledger.open_rows)
        return 0 if self._closed or not self._handler.has_room() else max(0, room)

    def _held(self, row: LedgerRow) -> Held:
        live = (row.binding.run_id, row.binding.attempt) in self._handler.live
        return held(row, self._life.id, resumed=live)

    async def _send(self, message: Poll) -> PollReply | None:
        """Send one poll; None if it was cut short because what it offers is out of date."""
        try:
            async with asyncio.timeout(None) as waiting:
                self._waiting, self._offers = waiting, message.slots
                return await self._admission.poll(message)
        except TimeoutError:
            return None
        finally:
            self._waiting = None

    async def _act(self, reply: PollReply, relation: LineageRelation) -> bool:
        """Hand a reply on; True if it brought something to start."""
        if relation is LineageRelation.EARLIER:
            return False
        if relation is LineageRelation.LATER:
            self._handler.adopt(lineage_of(reply))
        self._life.note_reply(reply)
        if reply.retired:
            self._handler.retire()
        for stop in reply.stops:
            self._handler.stop(stop)
        if reply.wanted:
            self._handler.tell(reply.wanted)
        mine = [claim for claim in reply.claims if self._is_mine(claim)]
        if not self._closed:  # what comes after that is taken to be given back
            mine = self._fitting(mine)
        return bool(mine) and await self._handler.take(mine)

    def _fitting(self, claims: Sequence[Claim]) -> list[Claim]:
        """Return the claims that find a place; the others come again."""
        left, found = self._occupied.copy(), list[Claim]()
        for claim in claims:
            kind, pool = kind_of(claim.target), claim.binding.authority
            if left.free(kind, pool) > 0:
                left.add(kind, pool)
                found.append(claim)
        return found

    def _is_mine(self, claim: Claim) -> bool:
        """Return whether a claim is for this life, and not yet in its hands."""
        binding = claim.binding
        key = (binding.run_id, binding.attempt)
        if key in self._handler.live:
            return False
        ours = (self._life.worker, self._life.id, self._life.ledger, self._life.lineage)
        bound = Lineage(binding.cluster_id, binding.generation)
        if (binding.worker, binding.incarnation, binding.ledger, bound) != ours:
            _log.warning("claim_of_another", run_id=key[0], attempt=key[1], worker=binding.worker)
            return False
        if not key[0].replace("-", "").isalnum():  # it becomes part of a file's name
            _log.error("bad_run_id", run_id=key[0])
            return False
        return True

    def _note(self, *, answered: bool, why: str) -> None:
        """Log when contact is lost or found, not each try; who was told of the loss is also told of its end."""
        if answered != self._answered:
            self._answered = answered
            if answered:
                _log.warning("in contact with the cluster again")
            else:
                _log.warning("no contact with the cluster", why=why)
