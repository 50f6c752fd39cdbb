"""The admission handlers: plain `async (principal, message) -> reply`, the same over HTTP and in the simulator."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import batched
from typing import Final
from weakref import WeakValueDictionary

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.load_limits import DEFAULT_LIMITS
from fencepost.cluster.ports import Clock
from fencepost.runner.admission.adoption import NOTHING, Adoptions
from fencepost.runner.admission.lineage import LineageRefused, WorkerMessage, check_lineage
from fencepost.runner.admission.listing import Listing, poll_hold_s, read_listing
from fencepost.runner.admission.offers import renew_offers
from fencepost.runner.admission.operations import fence_op, permit_op, report_op, to_answers
from fencepost.runner.admission.witnesses import Witnesses, note_halt
from fencepost.runner.checkpoint.ops.attempt_ops import ResumeOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import fencing_token
from fencepost.runner.owner.owned_epoch import OwnedEpoch
from fencepost.runner.owner.quarantine import next_claim_key
from fencepost.runner.ports import CheckpointCache, Node
from fencepost.runner.runner import Runner
from fencepost.runner.settings import Timing
from fencepost.runner.workers.assignment import is_fresh
from fencepost.runner.workers.contact import AttemptKey, Contact
from fencepost.runner.workers.held_polls import HeldPoll
from fencepost.runner.workers.registry import HELD_CHECK_THRESHOLD, IncarnationRefused, PermitRequestSeen, credential_of
from fencepost.worker.protocol import (
    MAX_ITEMS,
    Answer,
    Answers,
    Fences,
    Held,
    NotOwner,
    Outputs,
    OutputWanted,
    PermitRequest,
    Permits,
    Poll,
    PollReply,
    Reports,
)
from fencepost.worker.protocol.offers import SUPERSEDED

HELD_POLL_SHARE: Final = 0.75
"""The share of the listener's connections that polls may hold. The rest stay available for permits and reports.

Further polls are answered immediately rather than rejected, so every worker gets its claims and stop requests. Their
workers then pause, which leaves their connections idle and evictable.
"""
POLLS_PER_CONTACT_TIMEOUT: Final = 3
MAX_QUEUED_PER_CREDENTIAL: Final = 3 * MAX_ITEMS
"""Queued items per credential, so that one credential cannot fill the owner's queue."""
MAX_PERMIT_REQUESTS: Final = 20_000
"""Limit on tracked permit requests. Each is kept until its worker has the permit and has polled again."""
_CONGESTED: Final = (
    "the owner keeps dropping new connections, so it cannot detect lost workers; raise the voters' limit on open files"
    " or CPU, or stop whatever else connects to the admission port"
)


@dataclass(frozen=True, slots=True)
class _PollContext:
    """The context of a long poll in progress."""

    contact: Contact
    owned: OwnedEpoch
    held_poll: HeldPoll
    started_mono_s: float
    wait_s: float


class Admission:
    """Handles workers' requests on the owner. On other voters, it responds with `NotOwner`."""

    def __init__(
        self,
        *,
        runner: Runner,
        node: Node,
        memory: CheckpointCache,
        clock: Clock,
        urls: Sequence[str],
        timing: Timing,
        keys: Callable[[], Sequence[bytes]] = tuple,
        connections: int = DEFAULT_LIMITS.connections,
    ) -> None:
        """`urls` are all voters' current admission URLs, which workers receive with polls and redirects.

        Polls are held for at most `timing.poll_s`, or less if that could make a live worker look lost.
        `keys` returns the voters' secrets, which sign the history that workers witness.
        `connections` is the listener's limit.
        """
        self._runner = runner
        self._node = node
        self._memory = memory
        self._clock = clock
        self._urls = urls
        self._timing = timing
        # Polls are the heartbeat: holding one any longer would make a live worker look lost.
        self._max_hold_s = min(timing.poll_s, timing.contact_s / POLLS_PER_CONTACT_TIMEOUT)
        self._held_polls, self._connections = 0, connections
        self._witnesses = Witnesses(runner, node, timing, keys)
        self._queued_by_credential: dict[str, int] = {}
        self._large_poll_locks = WeakValueDictionary[str, asyncio.Lock]()
        self._adoptions: Adoptions | None = None

    async def poll(self, principal: Principal, message: Poll) -> PollReply | NotOwner:
        """Record a worker's poll, and return its claims and stop requests once there are new ones. Idempotent.

        It also requests a turn if anything has changed, updates the credential's lineage error, and hands out output
        requests.

        Blocks: for at most the shorter of the message's `wait_s` and `poll_s`.

        Raises:
            IncarnationRefused: another incarnation holds this worker name.
            LineageRefused: its ledger is from another cluster or a later generation. All handlers check this.
            NotApplied: its credential exceeds a quota.
            NotApplied, OutcomeUnknown: the worker is ahead of this voter, which may have been deposed.
        """
        owned = self._runner.owned
        credential = credential_of(principal.name)
        if owned is None:
            self._runner.record_redirect(credential, message)
            return self._not_owner()
        try:
            await self._check_lineage(message)
        except LineageRefused as error:
            owned.workers.lineage_errors[credential] = str(error)
            raise
        owned.workers.lineage_errors.pop(credential, None)
        report = await self._witnesses.review(owned, principal, message)
        worker, incarnation = principal.name, message.incarnation
        mono_s = self._clock.mono_s()
        previous = owned.workers.get(worker)
        contact = self._record_poll(owned, principal, message if report is None else replace(message, slots=0), mono_s)
        if contact is None:  # out of order: respond, but ignore its stale contents
            listing = await self._read_listing(worker, message, {})
            return self._poll_reply(owned, worker, listing, relist=True)
        owned.record_rollback_report(worker, report)
        # A worker learns at once of a rollback, and of the restore that has resolved one.
        must_learn = message.witnessed is not None and (message.witnessed.proof is None) is not (report is None)
        if previous is None or previous.incarnation != incarnation:
            owned.deadline_check_mono_s = mono_s  # check the previous incarnation's attempts immediately
        if not self._is_heartbeat(contact, previous):
            self._runner.request_turn()
        may_wait = contact.complete and not (must_learn or contact.adopting)  # the next poll completes a partial list
        wait_s = min(message.wait_s, self._max_hold_s) if may_wait else 0.0
        wait_s, pause_s = (wait_s, 0.0) if self._check_poll_capacity(owned, credential) else (0.0, wait_s)
        held_poll = owned.workers.polls.hold(worker)
        self._held_polls += 1
        try:
            listing = await self._hold_poll(_PollContext(contact, owned, held_poll, mono_s, wait_s))
        finally:
            self._held_polls -= 1
            owned.workers.polls.release(worker, held_poll)
        owned.workers.record_answer(contact, listing.keys)
        reply = await self._complete_reply(owned, contact, message, listing)
        return replace(reply, pause_s=pause_s) if pause_s and isinstance(reply, PollReply) else reply

    def _is_heartbeat(self, contact: Contact, previous: Contact | None) -> bool:
        """Whether a poll only repeats one that still entitled its worker to claims."""
        return (
            previous is not None
            and is_fresh(previous, served_s=contact.served_s, poll_s=self._timing.poll_s)
            and contact.repeats(previous)
        )

    def _record_poll(self, owned: OwnedEpoch, principal: Principal, message: Poll, mono_s: float) -> Contact | None:
        """Return or raise as `WorkerRegistry.record_poll`, and record a refusal for `status`."""
        credential = credential_of(principal.name)
        try:
            return owned.workers.record_poll(
                principal.name,
                principal.pools,
                principal.namespaces,
                message,
                served_s=owned.served.served_s,
                mono_s=mono_s,
                contact_s=self._timing.contact_s,
            )
        except NotApplied as error:
            self._runner.record_refusal(credential, f"{error.detail}; move some of its workers to another credential")
            raise
        except IncarnationRefused as error:
            self._runner.record_refusal(credential, str(error))
            raise

    def _check_poll_capacity(self, owned: OwnedEpoch, credential: str) -> bool:
        """Return whether another poll can be held, and report a shortage of connections."""
        has_room = self._held_polls < self._connections * HELD_POLL_SHARE
        if not has_room:
            is_largest = self._connections >= DEFAULT_LIMITS.connections
            fix = "move some to another cluster" if is_largest else "raise the voters' limit on open files"
            reason = f"the owner's {self._connections:,} connections are too few for all workers; {fix}"
            self._runner.record_refusal(credential, reason)
        elif owned.congestion.is_persistent(owned.served.served_s, self._timing.contact_s):
            self._runner.record_refusal(credential, _CONGESTED)
        return has_room

    def record_turned_away(self) -> None:
        """Record that the listener closed a new connection unanswered, which may have been any worker's."""
        if (owned := self._runner.owned) is not None:
            owned.congestion.record_connection(owned.served.served_s, self._timing.contact_s)

    def record_overload(self, credential: str, detail: str) -> None:
        """Record that the listener refused a request because too many are in progress. It may have been a poll."""
        if (owned := self._runner.owned) is not None:
            owned.congestion.record_request(credential, owned.served.served_s)
        self._report_overload(credential, detail)

    def _report_overload(self, credential: str, detail: str) -> None:
        self._runner.record_refusal(credential, f"{detail}; check the owner's CPU and disk, or reduce the load")

    def _overload_error(self, principal: Principal, detail: str) -> NotApplied:
        self._report_overload(credential_of(principal.name), detail)
        return NotApplied(NotAppliedReason.QUEUE_FULL, detail)

    async def _complete_reply(
        self, owned: OwnedEpoch, contact: Contact, message: Poll, listing: Listing
    ) -> PollReply | NotOwner:
        """Record the adoptions that a poll requests, and return its reply with those and any output requests."""
        if self._adoptions is None or self._adoptions.owned is not owned:
            self._adoptions = Adoptions(owned, self._runner, self._node, self._memory, self._timing)
        result = await self._adoptions.exchange(contact, message.sightings or ())
        released = await self._adoptions.review_pods(contact, message.sightings or ())
        wanted = owned.outputs.take_unsent(contact.worker)
        reply = self._poll_reply(owned, contact.worker, listing, wanted, relist=not contact.known)
        if result is NOTHING or isinstance(reply, NotOwner):
            return reply
        return replace(
            reply,
            orphans=list(result.orphans),
            adopted=list(result.adopted),
            resolved=list(result.resolved),
            released=released or UNSET,
        )

    async def permits(self, principal: Principal, message: Permits) -> Answers | NotOwner:
        """Grant or deny permits. Repeating a reservation returns the same permit while it is valid.

        Blocks and raises like `Runner.submit_all`.
        Each request is recorded for the failure detector. Too many outstanding ones raise `NotApplied`.
        """
        owned = self._runner.owned
        if owned is None:
            return self._not_owner()
        await self._check_lineage(message)
        if (denial := _screen_permits(owned, principal.name, message.number, message.items)) is not None:
            return Answers([denial] * len(message.items))
        with self._reserve_queue(principal, len(message.items)):
            if len(owned.workers.permit_requests) + len(message.items) > MAX_PERMIT_REQUESTS:
                raise self._overload_error(principal, "too many outstanding permit requests")
            for item in message.items:
                key = (item.binding.run_id, item.binding.attempt)
                request = PermitRequestSeen(item.binding.incarnation, message.number, owned.served.served_s)
                if item.binding.worker == principal.name and not item.offered:  # see `record_offered_requests`
                    owned.workers.record_permit_request(key, request)
            results = await self._runner.submit_all([permit_op(principal, item) for item in message.items])
        return self._permit_answers(owned, results)

    def _permit_answers(self, owned: OwnedEpoch, results: Sequence[OpResult]) -> Answers:
        token = max((result.token or 0 for result in results), default=0)
        return to_answers(results, refused="denied", mark=self._witnesses.sign(owned, token) if token else None)

    async def fences(self, principal: Principal, message: Fences) -> Answers | NotOwner:
        """Rule out permits for the listed attempts, unless granted. Idempotent; raises as `Runner.submit_all`."""
        owned = self._runner.owned
        if owned is None:
            return self._not_owner()
        await self._check_lineage(message)
        owned.workers.record_offer_message(principal.name, message.number, (each.binding for each in message.items))
        with self._reserve_queue(principal, len(message.items)):
            results = await self._runner.submit_all([fence_op(principal.name, item) for item in message.items])
        return to_answers(results, refused="denied")

    async def reports(self, principal: Principal, message: Reports) -> Answers | NotOwner:
        """Record a worker's reports and free slots, then decide its permit requests and make offers.

        Blocks and raises as `Runner.submit_all`. Idempotent.
        """
        owned = self._runner.owned
        if owned is None:
            return self._not_owner()
        await self._check_lineage(message)
        requests = message.permits or []
        denial = _screen_permits(owned, principal.name, message.number, requests)
        version = self._node.cluster_version
        reports = [report_op(principal.name, item, version) for item in message.items]
        permits = [permit_op(principal, item) for item in requests] if denial is None else []
        with (
            self._reserve_queue(principal, len(reports) + len(permits)),
            owned.workers.offers.requested(principal.name, message.offers.count if message.offers else 0),
        ):
            if principal.name not in owned.history.reports:  # it gets no work after reporting a rollback
                owned.workers.record_reports(principal.name, message)
            results = await self._runner.submit_all([*reports, *permits])
        reply = to_answers(results[: len(reports)], refused="evidence")
        if denial is not None:
            return replace(reply, permits=[denial] * len(requests))
        if not requests and not owned.workers.offers.offered_to(principal.name):
            return reply
        reply = replace(reply, permits=self._permit_answers(owned, results[len(reports) :]).items)
        try:
            offers = await self._node.read(
                lambda db: renew_offers(db, self._memory, owned.workers, principal.name, message)
            )
        except NotApplied:
            return reply  # the voter is closing, but the decisions above are committed
        return replace(reply, offers=offers)

    async def outputs(self, principal: Principal, message: Outputs) -> Answers | NotOwner:
        """Deliver job output to the waiting readers. Idempotent."""
        owned = self._runner.owned
        if owned is None:
            return self._not_owner()
        await self._check_lineage(message)
        owned.outputs.deliver(principal.name, message.items)
        return Answers([Answer("recorded")] * len(message.items))

    @contextlib.contextmanager
    def _reserve_queue(self, principal: Principal, count: int) -> Iterator[None]:
        """Reserve queue capacity for a credential's items during the block; raise `NotApplied` if over quota."""
        credential = credential_of(principal.name)
        waiting = self._queued_by_credential.get(credential, 0) + count
        if waiting > MAX_QUEUED_PER_CREDENTIAL:
            raise self._overload_error(principal, f"credential {credential} has too many queued requests")
        self._queued_by_credential[credential] = waiting
        try:
            yield
        finally:
            self._queued_by_credential[credential] -= count
            if not self._queued_by_credential[credential]:
                del self._queued_by_credential[credential]

    async def _hold_poll(self, context: _PollContext) -> Listing:
        """Wait until a long poll has new items or times out, and return its claims and stop requests.

        This also resumes lost attempts that the worker monitors again, and reports corrupt targets.
        It also returns early when job output is requested or the epoch ends.
        """
        contact, owned, held_poll = context.contact, context.owned, context.held_poll
        resumed = False
        while True:
            held_poll.changed.clear()
            listing = await self._read_listing(contact.worker, contact, contact.held)
            self._report_corrupt_targets(listing.corrupt, owned)
            if listing.resumed and not resumed:
                resumed = True
                await self._resume_attempts(contact, listing.resumed)
            already_sent = owned.workers.last_answer(contact.worker)
            max_hold_s = poll_hold_s(listing, already_sent, wait_s=context.wait_s, repeat_s=self._timing.repeat_s)
            remaining_s = context.started_mono_s + max_hold_s - self._clock.mono_s()
            if remaining_s <= 0 or held_poll.due or owned.ended or owned.outputs.has_unsent(contact.worker):
                return listing
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(remaining_s):
                    await held_poll.changed.wait()

    def _report_corrupt_targets(self, corrupt: Sequence[AttemptKey], owned: OwnedEpoch) -> None:
        """Report corrupt targets so that another voter takes over, and delay claiming those runs again."""
        for run_id, n in corrupt:
            self._node.mark_corrupt(f"the target of run {run_id} does not match its digest")
            owned.quarantine.put(next_claim_key(run_id, n), owned.served.served_s)

    async def _resume_attempts(self, contact: Contact, monitored: Sequence[AttemptKey]) -> None:
        """Record that a worker is monitoring lost or handed-over attempts. On failure, its next poll retries."""
        identity = (contact.worker, contact.incarnation, contact.ledger)
        with contextlib.suppress(NotApplied, OutcomeUnknown):
            for batch in batched(monitored, MAX_ITEMS, strict=False):
                await self._runner.submit_all([ResumeOp(*key, *identity) for key in batch])

    async def _check_lineage(self, message: WorkerMessage) -> None:
        """Raise `LineageRefused` if the message is from another cluster or a later generation."""
        owned = self._runner.owned  # a read would wait for the command in flight, and the request would miss a turn
        check_lineage(await self._node.read(queries.head) if owned is None else owned.first_head, message)

    async def _read_listing(self, worker: str, sender: Contact | Poll, held: Mapping[AttemptKey, Held]) -> Listing:
        """Read a worker's pending claims and stop requests. Large polls are read one at a time per credential."""
        identity = (worker, sender.incarnation, sender.ledger)
        if len(held) <= HELD_CHECK_THRESHOLD:
            return await self._node.read(lambda db: read_listing(db, self._memory, *identity, held))
        # Long lists take milliseconds, so serialize them per credential and yield in between.
        async with self._large_poll_locks.setdefault(credential_of(worker), asyncio.Lock()):
            listing = await self._node.read(lambda db: read_listing(db, self._memory, *identity, held))
            await asyncio.sleep(0)
            return listing

    def _poll_reply(
        self,
        owned: OwnedEpoch,
        worker: str,
        listing: Listing,
        output_requests: Sequence[OutputWanted] = (),
        *,
        relist: bool = False,
    ) -> PollReply | NotOwner:
        """Return the poll response, or `NotOwner` if the epoch is over and the listing may be another owner's."""
        if owned.ended or listing.head.epoch != owned.epoch:
            return self._not_owner()
        if listing.is_halted:
            note_halt(owned)
        reply = listing.reply(self._runner.name, owned.epoch, output_requests, relist=relist, urls=self._urls)
        mark = self._witnesses.sign(owned, fencing_token(listing.head.generation, listing.head.token_counter))
        return replace(reply, mark=mark, rollback=listing.is_halted or worker in owned.history.reports)

    def _not_owner(self) -> NotOwner:
        """Build the reply that redirects a worker: the known owner and the voters' URLs."""
        return NotOwner(owner=self._runner.owner(), urls=list(self._urls))


def _screen_permits(owned: OwnedEpoch, worker: str, number: int, requests: Sequence[PermitRequest]) -> Answer | None:
    """Record a message's permit requests for offers; return the denial of all its requests, or None to propose them."""
    if worker in owned.history.reports and not all(each.binding.is_notification for each in requests):
        return Answer("denied", "rollback")
    # The answer to a later message may have made the worker discard the offer. Nobody would use or return its permit.
    if not owned.workers.record_offer_message(worker, number, (each.binding for each in requests if each.offered)):
        return Answer("denied", SUPERSEDED)
    return None
