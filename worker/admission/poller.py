"""Polls the owner: reports held attempts and free slots, and receives claims and stop requests."""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final, NamedTuple, Protocol

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.backoff import Backoff
from fencepost.log import get_logger
from fencepost.worker.admission.adopter import Adopter
from fencepost.worker.admission.batch_window import BatchWindow
from fencepost.worker.admission.client import Admission, RequestFailed
from fencepost.worker.admission.held_listing import HeldListing
from fencepost.worker.admission.reports import is_abandoned_offer, poll_entry
from fencepost.worker.admission.stream_pacer import StreamPacer
from fencepost.worker.admission.witness import Witness
from fencepost.worker.ledger.incarnation import Incarnation, lineage_of
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.lineage import Lineage, LineageRelation
from fencepost.worker.ledger.row import LedgerRow
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import (
    MAX_ITEMS,
    VERSION,
    AttemptRef,
    Binding,
    Claim,
    Held,
    OutputWanted,
    Poll,
    PollReply,
    SlotUpdate,
    Stop,
    kind_of,
)
from fencepost.worker.protocol.declarations import Declarations
from fencepost.worker.protocol.kinds import DEFAULT_KINDS, Kind
from fencepost.worker.protocol.left_out import BlockedLoop, LeftOut
from fencepost.worker.protocol.offers import MAX_OFFERS
from fencepost.worker.protocol.slots import MAX_SLOTS, Occupancy, SlotGroup
from fencepost.worker.protocol.targets import PIPEFAIL_EXTENSION, supported_extensions
from fencepost.worker.protocol.task_form import TaskForm
from fencepost.worker.protocol.worker_pod import WorkerPod
from fencepost.worker.timing import Timing

_log = get_logger("worker.polling")
_MAX_USER_CHARS: Final = 64  # no target can name a longer one
_MAX_EMPTY_REPLIES: Final = 3  # more consecutive immediate replies without new work indicate a busy loop
HEAD_START_S: Final = 0.002
"""How far a poll stays behind permit requests and reports, so that the owner handles it during their commit."""


class ClaimHandler(Protocol):
    """Acts on an owner's reply."""

    def is_unverified(self, key: Key) -> bool:
        """Return whether an attempt was reattached, and its work has not been seen running since."""
        ...

    @property
    def live(self) -> Collection[Key]:
        """The attempts that this incarnation is handling."""
        ...

    @property
    def free_reserve(self) -> int:
        """The free slots of the notification reserve."""
        ...

    async def start_claims(self, claims: Sequence[Claim]) -> bool:
        """Durably reserve claims and start handling them; return whether any was started."""
        ...

    async def wait_offers_answered(self) -> None:
        """Wait briefly until no slot is held by an offer that may yet be denied."""
        ...

    def resume_adopted(self, rows: Sequence[LedgerRow]) -> None:
        """Start following the work of newly adopted attempts."""
        ...

    def stop(self, stop: Stop) -> None:
        """Stop an attempt. Idempotent."""
        ...

    def send_output(self, wanted: Sequence[OutputWanted]) -> None:
        """Send the requested job output in the background."""
        ...

    def has_disk_space(self) -> bool:
        """Return whether the host has enough disk space for more work."""
        ...

    async def adopt_lineage(self, lineage: Lineage) -> None:
        """Store the cluster ID and restore generation, and bar earlier generations' reservations from launching."""
        ...

    def retire(self) -> None:
        """Stop launching and shut down, because this incarnation was attested as stopped. Idempotent."""
        ...


class Abilities(NamedTuple):
    """The work that a worker can take, as in `Poll`. None for `pools` or `serves` means all."""

    pools: Collection[str] | None
    serves: Collection[Kind] | None
    tasks: Collection[TaskForm]
    users: Collection[str]
    code_version: str
    host: str | None = None
    left_out: LeftOut | None = None
    pod: WorkerPod | None = None
    declared: Declarations | None = None
    no_pipefail: bool = False


class Capacity(NamedTuple):
    """The free slots as stated in the message with this `number`."""

    number: int
    update: SlotUpdate
    by_group: Mapping[SlotGroup, int]

    def is_outdated_by(self, later: Capacity) -> bool:
        """Return whether the owner may be withholding work for which `later` has room.

        It may reserve a last slot for another namespace, so one free slot is as doubtful as none.
        """
        pairs = [(self.update.slots, later.update.slots)]
        if later.update.slots > 0:
            pairs += ((free, later.by_group[group]) for group, free in self.by_group.items())
        return self.update.reserve < later.update.reserve or any(old <= 1 and old < new for old, new in pairs)


class Poller:
    """Sends long polls, one at a time, until the process exits.

    Attributes:
        window: delays polls and reports while short runs are finishing.
        pacer: delays them during a steady stream of jobs.
        is_accepted: an owner has answered a poll, and none has rejected the credential since. An outage changes nothing.
        owner_makes_offers: as the last poll's reply stated.
    """

    def __init__(
        self,
        *,
        occupied: Occupancy,
        abilities: Abilities,
        ledger: Ledger,
        admission: Admission,
        incarnation: Incarnation,
        backoff: Backoff,
        clock: Clock,
        timing: Timing,
        handler: ClaimHandler,
        adopter: Adopter | None = None,
    ) -> None:
        """Subscribe to ledger changes; polling starts with `run`."""
        pools, serves, tasks, users, code_version, self._host, self._left_out, self._pod, self._declared, _ = abilities
        self._extensions = sorted(supported_extensions() - ({PIPEFAIL_EXTENSION} if abilities.no_pipefail else set()))
        self._occupied = occupied
        self._pools = None if pools is None else sorted(pools)
        # Always listed explicitly, because a newer owner may know more kinds.
        self._serves: list[str] = sorted(DEFAULT_KINDS if serves is None else serves)
        self._all_tasks, self._tasks, self._code_version = tasks, list(tasks), code_version
        self._blocked_loop: BlockedLoop | None = None
        self._users = (
            sorted(each for each in users if len(each) <= _MAX_USER_CHARS) if len(users) <= MAX_ITEMS else None
        )
        self._ledger = ledger
        self._listing = HeldListing(ledger, self._poll_entry, handler.live)
        self._inherited_offers = [row for row in ledger.unanswered() if row.offered]
        self.owner_makes_offers = False
        self._witness = Witness(ledger, admission, incarnation, clock)
        self._admission = admission
        self._incarnation = incarnation
        self._backoff = backoff
        self._clock = clock
        self._timing = timing
        self._handler, self._adopter = handler, adopter
        if adopter is not None:
            adopter.on_found = self._on_orphan_found
        self.window = BatchWindow(occupied, clock)
        self.pacer = StreamPacer(occupied, clock)
        self._closing, self._is_adopting = asyncio.Event(), False
        self._in_contact = True
        self.is_accepted = False
        self.find_local_problem: Callable[[], str | None] = lambda: None
        self._poll_timeout: asyncio.Timeout | None = None
        self._stated: Capacity | None = None  # the newest that the owner has, or is about to receive in a poll
        self._owner_reads_updates = False
        self._close_acknowledged, self._exit_acknowledged = asyncio.Event(), asyncio.Event()
        self._handling_reply = asyncio.Lock()

    async def wait_close_acknowledged(self) -> None:
        """Wait until the owner has acknowledged the shutdown, and so assigns no more work here."""
        await self._close_acknowledged.wait()

    async def wait_exit_acknowledged(self) -> None:
        """Wait until the owner knows that this worker has shut down, and so does not report it as out of contact.

        Returns at once if work is left running, or if the last poll failed.
        """
        if self._in_contact and not self._handler.live:
            await self._exit_acknowledged.wait()

    async def announce_exit(self) -> None:
        """After `stop_accepting_claims`, poll again, and wait for the reply to a poll that lists no running work."""
        await self.wait_reply_handled()
        self._exit_acknowledged.clear()
        self._interrupt_poll()
        await self._exit_acknowledged.wait()

    async def wait_reply_handled(self) -> None:
        """Wait until the claims already received are in the ledger, which takes long if the disk stalls."""
        async with self._handling_reply:
            pass

    def stop_accepting_claims(self) -> None:
        """Stop accepting claims and notify the owner immediately. Polling continues."""
        self._closing.set()
        self._interrupt_poll()

    def on_slot_freed(self) -> None:
        """Tell an owner that ignores the slot updates in reports about a free slot.

        During shutdown, always restart the poll: this is the last chance to update the list of held attempts.
        """
        if self._closing.is_set():
            self._interrupt_poll()
        elif not self._owner_reads_updates:
            self.restart_if_outdated()

    def restart_if_outdated(self) -> None:
        """Restart the current poll if the owner does not know of a slot that it could use. That closes its connection."""
        if self._poll_timeout is not None and self._stated is not None and self._stated.is_outdated_by(self.capacity()):
            self._interrupt_poll()

    def capacity(self, number: int = 0) -> Capacity:
        """Return the free slots, for the message with this number."""
        me, at_most = self._incarnation, self._max_offered()
        slots = 0 if self._witness.is_stopped else min(self._occupied.total_free, at_most)
        if self._has_inherited_offers():
            slots = 0  # their rows would block new claims of the same runs, and their fences would close those
        update = SlotUpdate(me.id, me.ledger, slots, min(self._handler.free_reserve, at_most), self._occupied.taken)
        if self.owner_makes_offers and self._occupied.slot_limits.total <= MAX_OFFERS:
            # No poll follows the start of an offer, so the owner would count its slot a second time.
            unlisted = [AttemptRef(*key) for key in self._handler.live if not self._listing.is_listed(key)]
            update = replace(update, unlisted=unlisted[:MAX_ITEMS])
        return Capacity(number, update, self._occupied.free_by_group)

    def _has_inherited_offers(self) -> bool:
        """Return whether an earlier incarnation left offers that the reporter has yet to settle."""
        rows = (
            self._ledger.unanswered_row((row.binding.run_id, row.binding.attempt)) for row in self._inherited_offers
        )
        self._inherited_offers = [row for row in rows if row is not None and is_abandoned_offer(row)]
        return bool(self._inherited_offers)

    def on_offer_started(self, key: Key) -> None:
        """List an offer that has got a slot in every later poll, or the owner would declare its attempt lost."""
        self._listing.add(key)

    def on_offer_discarded(self, key: Key) -> None:
        """Restart the current poll if it lists the offer, because the owner withholds the claim of a listed attempt."""
        if self._listing.is_listed(key):
            self._interrupt_poll()

    def on_update_delivered(self, capacity: Capacity) -> None:
        """Record that the owner has answered the reports that carried this capacity."""
        if self._owner_reads_updates and self._stated is not None and self._stated.number < capacity.number:
            self._stated = capacity

    def on_attempt_lost(self) -> None:
        """Restart the current poll, which lists a lost attempt as observable and so blocks its attestation."""
        self._interrupt_poll()

    def withhold_tasks(self, loop: BlockedLoop | None) -> None:
        """Leave exactly the tasks of a blocked loop out of its polls, starting with the current one."""
        self._blocked_loop = loop
        self._tasks = [each for each in self._all_tasks if loop is None or each.name not in loop.tasks]
        self._interrupt_poll()

    def on_slots_lent(self) -> None:
        """Restart the current poll, because another ledger's work took or freed a slot, which no report will state."""
        self._interrupt_poll()

    def _on_orphan_found(self) -> None:
        """Restart the current poll to ask for an adoption, unless it asks for one and so is answered at once."""
        if not self._is_adopting:
            self._interrupt_poll()

    def _interrupt_poll(self) -> None:
        """Abort the poll in flight, if any, so that `run` sends a new one."""
        if self._poll_timeout is not None:
            self._poll_timeout.reschedule(asyncio.get_running_loop().time())
            self._poll_timeout = None

    async def run(self) -> None:
        """Poll the owner and pass its claims and requests to the handler until cancelled, backing off on failure."""
        empty_replies = 0  # consecutive immediate replies without new work
        started = False
        while True:
            await self._wait_to_poll(after_claims=started)
            started = False
            self._witness.log_if_stopped()
            message, is_idle = self._build_poll(), not self._handler.live
            sent_mono_s = self._clock.mono_s()
            try:
                reply = await self._send_poll(message)
            except RequestFailed as fault:
                self._listing.restart()
                self._owner_reads_updates = False  # the next owner may be older, or not know this worker yet
                self.is_accepted = self.is_accepted and not fault.rejects_credential
                self._log_contact(answered=False, why=str(fault))
                await self._back_off(message, fault.retry_after_s or 0.0)
                continue
            if reply is None:
                continue  # interrupted
            self._owner_reads_updates = reply.reads_slot_updates
            self.owner_makes_offers = reply.makes_offers
            relation = self._incarnation.classify_reply(reply, self._ledger.witnessed.epoch)
            if relation is LineageRelation.FOREIGN or reply.relist:
                self._listing.restart()
            else:
                self._listing.acknowledge(message.number)
            if relation is LineageRelation.FOREIGN:
                self._log_contact(answered=False, why=f"an owner of another cluster answered: {reply.cluster_id}")
                await asyncio.sleep(self._backoff.next_delay_s())
                continue
            self._log_contact(answered=True, why="")
            self._backoff.reset()
            self.pacer.on_reply(reply)
            immediate = self._clock.mono_s() - sent_mono_s < self._timing.poll_pause_s
            async with self._handling_reply:
                started = await self._handle_reply(message, reply, relation)
            empty_replies = 0 if started or not immediate else empty_replies + 1
            if message.leaves:
                self._close_acknowledged.set()
            if message.leaves and is_idle and not started:
                self._exit_acknowledged.set()
            if reply.pause_s > 0 and not started and not self._owes_announcement():
                await self._pause(min(reply.pause_s, self._timing.poll_wait_s))
            elif empty_replies > _MAX_EMPTY_REPLIES:
                await asyncio.sleep(self._timing.poll_pause_s)

    async def _wait_to_poll(self, *, after_claims: bool) -> None:
        """Let the requests that are about to be sent go first.

        A poll that overtook the reports would offer their slots, which would then be claimed in a separate command.
        """
        if after_claims:
            await asyncio.sleep(HEAD_START_S)
            if (delay_s := self.pacer.poll_delay_s()) > 0 and not self._closing.is_set():
                await self._pause(delay_s)
        reports_will_offer_slots = self._owner_reads_updates and self._occupied.total_free == 0
        if self.window.is_open and not reports_will_offer_slots:
            await self.window.wait()
            await asyncio.sleep(HEAD_START_S)

    async def _back_off(self, failed: Poll, retry_after_s: float) -> None:
        """Wait after a failed poll. The start of a shutdown cuts the backoff short, but not `Retry-After`."""
        delay_s = self._backoff.next_delay_s()
        if failed.leaves or retry_after_s:
            await asyncio.sleep(max(delay_s, retry_after_s))
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(delay_s):
                await self._closing.wait()
        if self._closing.is_set():
            self._backoff.reset()

    def _owes_announcement(self) -> bool:
        """Return whether the owner has yet to acknowledge the shutdown, or the end of the last running attempt."""
        return (
            self._closing.is_set()
            and not (self._close_acknowledged if self._handler.live else self._exit_acknowledged).is_set()
        )

    async def _pause(self, seconds: float) -> None:
        """Wait in place of a held poll, until the time has passed or something would have interrupted that poll."""
        with suppress(TimeoutError):
            async with self._interruptible():
                await asyncio.sleep(seconds)

    @asynccontextmanager
    async def _interruptible(self) -> AsyncIterator[None]:
        """Raise TimeoutError if `_interrupt_poll` is called during the block."""
        try:
            async with asyncio.timeout(None) as self._poll_timeout:
                yield
        finally:
            self._poll_timeout = None

    def _build_poll(self) -> Poll:
        """Build the next poll, advancing the sequence number and attempt listing; remember the free slots."""
        listed, since = self._listing.next_entries(), self._listing.since
        is_complete = len(listed) < MAX_ITEMS
        stated = self._stated = self.capacity(self._incarnation.next_number())
        sightings = None if self._adopter is None else self._adopter.sightings()
        self._is_adopting = any(each.adopts for each in sightings or ())
        return Poll(
            version=VERSION,
            incarnation=self._incarnation.id,
            ledger=self._incarnation.ledger,
            life=self._incarnation.start_count,
            number=stated.number,
            epoch=self._incarnation.epoch,
            slots=stated.update.slots,
            reserve=stated.update.reserve,
            held=listed,
            wait_s=self._timing.poll_wait_s if is_complete and not self._owes_announcement() else 0.0,
            cluster_id=self._incarnation.lineage.cluster_id,
            generation=self._incarnation.lineage.generation,
            pools=self._pools,
            serves=self._serves,
            tasks=self._tasks,
            since=since,
            places=self._occupied.slot_limits,
            taken=stated.update.taken,
            leaves=self._closing.is_set(),
            extensions=self._extensions,
            users=self._users,
            code_version=self._code_version,
            witnessed=self._ledger.witnessed,
            host=self._host,
            sightings=sightings,
            left_out=self._left_out or UNSET,
            blocked_loop=self._blocked_loop or UNSET,
            pod=self._pod or UNSET,
            declared=self._declared if self._declared and since == 0 else UNSET,
        )

    def _max_offered(self) -> int:
        """Return the limit on offered slots, which unacknowledged rows reduce; 0 during shutdown or on a full disk."""
        has_room = not self._closing.is_set() and self._handler.has_disk_space()
        return max(0, MAX_SLOTS - self._ledger.unanswered_count) if has_room else 0

    def _poll_entry(self, row: LedgerRow) -> Held:
        """Describe a ledger row for a poll, including whether this process is observing the attempt."""
        key = (row.binding.run_id, row.binding.attempt)
        live = key in self._handler.live
        return poll_entry(row, self._incarnation.id, resumed=live, unverified=live and self._handler.is_unverified(key))

    async def _send_poll(self, message: Poll) -> PollReply | None:
        """Send one poll; return None if it was interrupted because its content became outdated."""
        with suppress(TimeoutError):
            async with self._interruptible():
                return await self._admission.poll(message)
        return None

    async def _handle_reply(self, message: Poll, reply: PollReply, relation: LineageRelation) -> bool:
        """Adopt a reply's epoch and generation, and dispatch its requests and claims; return whether work started.

        A stale owner's reply is ignored.
        """
        if relation is LineageRelation.EARLIER:
            self._witness.on_stale_reply(reply)
            return False
        if relation is LineageRelation.LATER:
            await self._handler.adopt_lineage(lineage_of(reply))
        self._incarnation.adopt_epoch_and_lineage(reply)
        if reply.retired:
            self._handler.retire()
        self.is_accepted = True
        if self._adopter is not None:  # before the stop requests, which need the rows
            if adopted := [each for each in reply.adopted if self._is_addressed_here(each.binding)]:
                self._handler.resume_adopted(await self._adopter.store(adopted))
            self._adopter.on_reply(message.sightings or (), reply)
        for stop in reply.stops:
            self._handler.stop(stop)
        if reply.wanted:
            self._handler.send_output(reply.wanted)
        if self._may_conflict_with_offers(reply.claims):
            await self._handler.wait_offers_answered()
        claims = await self._witness.admit_claims(reply, [claim for claim in reply.claims if self.should_take(claim)])
        if not self._closing.is_set():  # during shutdown, all claims are taken in order to fence them
            claims = self._claims_that_fit(claims)
        return bool(claims) and await self._handler.start_claims(claims)

    def _may_conflict_with_offers(self, claims: Sequence[Claim]) -> bool:
        """Return whether a claim lacks a slot or is live, as when it overtakes the denial of the offer that it replaces."""
        if self._occupied.slot_limits.total > MAX_OFFERS:
            return False
        if any((claim.binding.run_id, claim.binding.attempt) in self._handler.live for claim in claims):
            return True
        return len(self._claims_that_fit(claims)) < len(claims)

    def _claims_that_fit(self, claims: Sequence[Claim]) -> list[Claim]:
        """Return the claims that fit into the free slots. The owner resends the others."""
        occupancy, reserve, found = self._occupied.copy(), self._handler.free_reserve, list[Claim]()
        for claim in claims:
            kind, pool = kind_of(claim.target), claim.binding.authority
            if claim.binding.is_notification and reserve > 0:
                reserve -= 1
                found.append(claim)
            elif occupancy.free(kind, pool) > 0:
                occupancy.add(kind, pool)
                found.append(claim)
        return found

    def should_take(self, claim: Claim) -> bool:
        """Return whether a claim is valid, for this incarnation and not yet handled."""
        binding = claim.binding
        return (binding.run_id, binding.attempt) not in self._handler.live and self._is_addressed_here(binding)

    def _is_addressed_here(self, binding: Binding) -> bool:
        """Return whether a binding is valid and names this incarnation; log it if not."""
        key = (binding.run_id, binding.attempt)
        ours = (self._incarnation.worker, self._incarnation.id, self._incarnation.ledger, self._incarnation.lineage)
        bound = Lineage(binding.cluster_id, binding.generation)
        if (binding.worker, binding.incarnation, binding.ledger, bound) != ours:
            _log.warning("claim_for_another_worker", run_id=key[0], attempt=key[1], worker=binding.worker)
            return False
        if not key[0].replace("-", "").isalnum():  # it becomes part of a file's name
            _log.error("bad_run_id", run_id=key[0])
            return False
        return True

    def _log_contact(self, *, answered: bool, why: str) -> None:
        """Log loss and recovery of contact once each, at the same level so that a log filter shows both."""
        if answered != self._in_contact:
            self._in_contact = answered
            if answered:
                _log.warning("in contact with the cluster again")
            elif problem := self.find_local_problem():
                _log.warning("no contact with the cluster", why=problem, error=why)
            else:
                _log.warning("no contact with the cluster", why=why)
