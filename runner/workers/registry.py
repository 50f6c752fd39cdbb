"""The workers that have polled this owner. Empty at each takeover.

Silence is measured in `ServedTime`, which pauses while the owner cannot commit. A stalled or partitioned owner
therefore declares no worker lost.
"""

from collections import OrderedDict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Final

import msgspec

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.tables.runs.open_attempts import HeldAttempts
from fencepost.runner.workers.contact import AttemptKey, Contact
from fencepost.runner.workers.held_polls import HeldPolls
from fencepost.runner.workers.offers import OfferBook
from fencepost.runner.workers.reported_settings import ReportedSettings
from fencepost.runner.workers.worker_groups import ConnectedWorkers, WorkerGroup, WorkerGroups
from fencepost.worker.protocol import MAX_ITEMS, Binding, Held, Poll, Reports, SlotUpdate
from fencepost.worker.protocol.declarations import NO_DECLARATIONS, Declarations
from fencepost.worker.protocol.resources import Resources
from fencepost.worker.protocol.slots import Occupancy, Places, Taken
from fencepost.worker.protocol.targets import supported_extensions
from fencepost.worker.protocol.task_form import TaskForm

INSTANCE_RETENTION_S: Final = 600.0
MAX_INSTANCES: Final = 300
"""Worker instances per credential. As many again are admitted if they list attempts, which would otherwise be lost."""
MAX_TASK_BYTES: Final = 1 << 20
"""Total size of task signatures per credential. Identical task sets count once."""
MAX_HELD: Final = 20_000
"""Attempts listed by all workers of one credential."""
HELD_CHECK_THRESHOLD: Final = 100
"""Up to this many attempts per worker, the `MAX_HELD` check is skipped."""
PollItem = tuple[str, str, int]  # ("claim" or "stop", run_id, n)


class IncarnationRefused(Exception):
    """Another incarnation holds this worker name, so this one gets no claims."""


@dataclass(frozen=True, slots=True)
class WorkerContact:
    """A worker as `status` lists it.

    Attributes:
        last_contact_s: time since its last poll.
        pools: the pools that it serves; None for all.
        denied_pools: pools that it lists but its credential does not allow.
        listed_pools: the pools to which its configuration restricts it, if any.
        slot_limits: its slot limits, if reported.
        taken: its occupied slots.
        namespaces: its credential's namespaces; None for all.
        declared: the schedules that its code declares.
    """

    name: str
    incarnation: str
    last_contact_s: float
    takes_nothing: bool = False
    pools: frozenset[str] | None = None
    slot_limits: Places | None = None
    taken: Sequence[Taken] = ()
    denied_pools: frozenset[str] = frozenset()
    listed_pools: frozenset[str] | None = None
    host: str | None = None
    resources: Resources | None = None
    namespaces: frozenset[str] | None = None
    declared: Declarations = NO_DECLARATIONS


@dataclass(frozen=True, slots=True)
class PermitRequestSeen:
    """The sender, message number and time of an attempt's last permit request."""

    incarnation: str
    number: int
    served_s: float


@dataclass(slots=True)
class ServedTime:
    """Time since takeover during which the owner's loop was running and could commit.

    A gap between turns counts for at most `max_gap_s`, because a stalled owner cannot receive polls.
    """

    max_gap_s: float
    served_s: float = 0.0
    _last_mono_s: float | None = None

    def record_turn(self, mono_s: float, *, could_commit: bool) -> None:
        """Add the time since the previous turn, at most `max_gap_s`, to `served_s` if this turn could commit."""
        if could_commit and self._last_mono_s is not None:
            self.served_s += min(max(mono_s - self._last_mono_s, 0.0), self.max_gap_s)
        self._last_mono_s = mono_s


class WorkerRegistry:
    """The owner's in-memory record of this epoch's workers: each one's latest poll and response, by name.

    It also holds the open long polls (`polls`) and each attempt's latest permit request (`permit_requests`).

    Attributes:
        lineage_errors: the latest lineage error of each rejected credential.
    """

    def __init__(self) -> None:
        self.lineage_errors: dict[str, str] = {}
        self._contacts = OrderedDict[str, Contact]()  # the longest silent first
        self._by_credential: dict[str, dict[str, Contact]] = {}
        self._groups = WorkerGroups()
        self.polls = HeldPolls()
        self.offers = OfferBook()
        self.reported_settings = ReportedSettings()
        self._last_sent: dict[str, frozenset[PollItem]] = {}
        self.permit_requests: dict[AttemptKey, PermitRequestSeen] = {}

    def __iter__(self) -> Iterator[Contact]:
        """Yield every contact, by worker name."""
        return iter(sorted(self._contacts.values(), key=lambda contact: contact.worker))

    def get(self, worker: str) -> Contact | None:
        """Return a worker's state as of its latest poll; None if it has not polled this owner."""
        return self._contacts.get(worker)

    def connected(self, served_s: float, contact_s: float) -> ConnectedWorkers:
        """Return the workers that have polled within the last `contact_s`."""

        def is_connected(contact: Contact) -> bool:
            return served_s - contact.served_s < contact_s

        return ConnectedWorkers(lambda: tuple(filter(is_connected, self)), self._groups.one_of_each(is_connected))

    def silent(self, served_s: float, for_s: float) -> list[Contact]:
        """Return the workers that have not polled within the last `for_s`, the longest silent first."""
        return list(takewhile(lambda each: served_s - each.served_s >= for_s, self._contacts.values()))

    def available(self) -> tuple[WorkerGroup, ...]:
        """Return the groups of workers that offer slots or reserve."""
        return tuple(group for group in self._groups if (one := next(iter(group))).slots > 0 or one.reserve > 0)

    @property
    def offered_slots(self) -> int:
        """The free slots of all workers, as they last stated them."""
        return sum(next(iter(group)).slots * len(group) for group in self._groups)

    def record_poll(
        self,
        worker: str,
        pools: frozenset[str] | None,
        namespaces: frozenset[str] | None,
        poll: Poll,
        *,
        served_s: float,
        mono_s: float,
        contact_s: float,
    ) -> Contact | None:
        """Record a poll and return the new contact, or None if out of order. A lost instance may be evicted for room.

        Raises:
            IncarnationRefused: another process holds the name, and this is not a later start of its ledger.
            NotApplied: the credential exceeds a quota. A poll that lists attempts still counts as a heartbeat.
        """
        if (previous := self._contacts.get(worker)) is None:
            self._enforce_instance_limit(credential_of(worker), served_s - contact_s, is_busy=bool(poll.held))
        same = previous if previous is not None and _is_same_process(previous, poll) else None
        if same is not None and poll.number <= same.number:
            return None
        if previous is not None and same is None and not previous.revoked and served_s - previous.served_s < contact_s:
            _refuse_unless_later(previous, poll, contact_s)
        try:
            return self._apply_poll(worker, pools, namespaces, poll, same, served_s, mono_s)
        except NotApplied:
            if poll.held:
                self._apply_poll(worker, pools, namespaces, _as_heartbeat(poll, same), same, served_s, mono_s)
            raise

    def _apply_poll(
        self,
        worker: str,
        pools: frozenset[str] | None,
        namespaces: frozenset[str] | None,
        poll: Poll,
        same: Contact | None,
        served_s: float,
        mono_s: float,
    ) -> Contact:
        """Store and return a poll's contact, unless it exceeds a quota. `same` is its process's previous one."""
        (held, is_known), tasks = self._checked_held(worker, same, poll), self._intern_tasks(worker, poll.tasks)
        if same is None:
            self._forget_process(worker)
        overtaking = same if same is not None and same.update_number > poll.number and not same.revoked else None
        free = overtaking or poll
        contact = Contact(
            worker=worker,
            pools=_served_pools(pools, poll),
            denied_pools=frozenset() if pools is None else frozenset(poll.pools or ()) - pools,
            listed_pools=None if poll.pools is None else frozenset(poll.pools),
            omitted_pools=frozenset() if pools is None or poll.pools is None else pools.difference(poll.pools),
            namespaces=namespaces,
            incarnation=poll.incarnation,
            ledger=poll.ledger,
            start_count=poll.life,
            number=poll.number,
            epoch=poll.epoch,
            slots=free.slots,
            held=held,
            known=is_known,
            complete=is_known and len(poll.held) < MAX_ITEMS,
            served_s=served_s,
            mono_s=mono_s,
            since_s=served_s if same is None else same.since_s,
            serves=None if poll.serves is None else frozenset(poll.serves),
            extensions=supported_extensions().intersection(poll.extensions),
            tasks=tasks,
            slot_limits=poll.places,
            taken=free.taken,
            reserve=free.reserve,
            leaves=poll.leaves,
            users=None if poll.users is None else frozenset(poll.users),
            code_version=poll.code_version or poll.incarnation,
            host=poll.host,
            pod=poll.pod or None,
            left_out=poll.left_out or None,
            blocked_loop=poll.blocked_loop or None,
            declared=poll.declared or (NO_DECLARATIONS if same is None else same.declared),
            resources=poll.resources,
            adopting=_adopting(poll),
            update_number=0 if overtaking is None else overtaking.update_number,
            reported=frozenset() if overtaking is None else overtaking.reported,
        )
        self.reported_settings.record(contact, same)
        self._store(contact)
        self._contacts.move_to_end(worker)
        return contact

    def _store(self, contact: Contact) -> None:
        self._contacts[contact.worker] = contact
        self._by_credential.setdefault(credential_of(contact.worker), {})[contact.worker] = contact
        self._groups.put(contact)

    def record_reports(self, worker: str, message: Reports) -> None:
        """Count the slots that a worker's reports have freed, so that the command that records them can refill those."""
        contact, update = self._contacts.get(worker), message.slot_update
        if contact is None or contact.revoked or update is msgspec.UNSET:
            return
        if _is_same_process(contact, update) and message.number > max(contact.number, contact.update_number):
            reported = frozenset((each.run_id, each.attempt) for each in message.items)
            unlisted = {(each.run_id, each.attempt) for each in update.unlisted or ()}
            if reported & unlisted:
                self.polls.wake(worker, answer=True)  # an offer's run has proved long, so the next poll should list it
            updated = replace(
                contact,
                slots=update.slots,
                reserve=update.reserve,
                taken=update.taken,
                update_number=message.number,
                reported=reported | unlisted,
            )
            self._store(updated)

    def record_started_offers(self, worker: str, number: int, started: Sequence[Attempt]) -> None:
        """Count the slots that message `number` gave as free, and that its own permit requests have taken."""
        contact = self._contacts.get(worker)
        if contact is None or contact.update_number != number or contact.slot_limits is None:
            return
        occupied = Occupancy(contact.slot_limits, contact.taken)
        for attempt in started:
            occupied.add(attempt.kind, attempt.authority)
        slots = max(contact.slots - len(started), 0)
        reported = contact.reported.union((attempt.run_id, attempt.n) for attempt in started)
        self._store(replace(contact, slots=slots, taken=occupied.taken, reported=reported))

    def record_offer_message(self, worker: str, number: int, bindings: Iterable[Binding]) -> bool:
        """Record a message that may concern offers; return False if a later one of the same process came first."""
        contact = self._contacts.get(worker)
        if contact is None or not any(_is_same_process(contact, binding) for binding in bindings):
            return True  # only the connected process can still get the claims of its offers
        return self.offers.record_message(worker, number)

    def record_offered_request(self, worker: str, key: AttemptKey, served_s: float) -> None:
        """Record a permit request as part of the worker's latest message about offers, unless a later one is known."""
        request = PermitRequestSeen(self._contacts[worker].incarnation, self.offers.latest_number(worker), served_s)
        known = self.permit_requests.get(key)
        if known is None or known.incarnation != request.incarnation or known.number < request.number:
            self.permit_requests[key] = request

    def _checked_held(self, worker: str, same: Contact | None, poll: Poll) -> tuple[dict[AttemptKey, Held], bool]:
        """Return `_merge_held`'s result; raise NotApplied if it grows beyond the credential's quota."""
        held, is_known = _merge_held(same, poll)
        if len(held) > HELD_CHECK_THRESHOLD and (same is None or len(held) > len(same.held)):
            self._enforce_held_limit(worker, len(held))
        return held, is_known

    def _forget_process(self, worker: str) -> None:
        """Drop the last response to a worker's previous process, and release its held poll."""
        self._last_sent.pop(worker, None)
        self.offers.forget(worker)
        self.polls.wake(worker, answer=True)

    def request_polls(self, credential: str) -> None:
        """Answer the held polls of a credential's workers, so that their next polls carry its new scope."""
        for contact in self._workers_of(credential):
            self.polls.wake(contact.worker, answer=True)

    def _workers_of(self, credential: str) -> list[Contact]:
        """Return the contacts of all workers that use this credential."""
        return list(self._by_credential.get(credential, {}).values())

    def _enforce_instance_limit(self, credential: str, silent_since_s: float, *, is_busy: bool) -> None:
        """At the instance limit, evict the credential's longest-silent worker if it is lost; else raise `NotApplied`."""
        others = self._workers_of(credential)
        if len(others) < MAX_INSTANCES:
            return
        oldest = min(others, key=lambda contact: contact.served_s)
        if oldest.served_s <= silent_since_s:
            self._evict(oldest.worker)
        elif not is_busy or len(others) >= 2 * MAX_INSTANCES:
            raise NotApplied(
                NotAppliedReason.QUEUE_FULL,
                f"{MAX_INSTANCES} workers share the credential {credential}, which is the limit",
            )

    def _enforce_held_limit(self, worker: str, count: int) -> None:
        """Raise `NotApplied` if `count` attempts on this worker would put its credential over `MAX_HELD`."""
        credential = credential_of(worker)
        if count + sum(len(each.held) for each in self._workers_of(credential) if each.worker != worker) > MAX_HELD:
            raise NotApplied(
                NotAppliedReason.QUEUE_FULL,
                f"the workers of credential {credential} hold more than {MAX_HELD} attempts",
            )

    def _intern_tasks(self, worker: str, forms: Sequence[TaskForm]) -> Mapping[str, TaskForm]:
        """Return a worker's tasks by name, sharing identical task sets. Raises `NotApplied` over `MAX_TASK_BYTES`."""
        tasks, previous = {each.name: each for each in forms}, self._contacts.get(worker)
        if not tasks:
            return tasks
        if previous is not None and previous.tasks == tasks:
            return previous.tasks
        credential = credential_of(worker)
        task_sets = {
            id(each.tasks): each.tasks for each in self._workers_of(credential) if each.worker != worker and each.tasks
        }
        for task_set in task_sets.values():
            if task_set == tasks:
                return task_set
        if task_sets and sum(map(_encoded_size, (tasks, *task_sets.values()))) > MAX_TASK_BYTES:
            detail = f"the task signatures of credential {credential} exceed {MAX_TASK_BYTES} bytes"
            raise NotApplied(NotAppliedReason.QUEUE_FULL, detail)
        return tasks

    def _evict(self, worker: str) -> None:
        """Remove a known worker's contact and the record of its last response."""
        del self._contacts[worker]
        del self._by_credential[credential_of(worker)][worker]
        self._groups.discard(worker)
        self.offers.forget(worker)
        self._last_sent.pop(worker, None)

    def last_answer(self, worker: str) -> frozenset[PollItem]:
        """Return the claims and stop requests in the last poll response to this worker."""
        return self._last_sent.get(worker, frozenset())

    def record_answer(self, contact: Contact, listed: Iterable[PollItem]) -> None:
        """Remember the claims and stop requests in a poll response, unless the worker has sent a newer poll."""
        previous = self._contacts.get(contact.worker)
        if previous is not None and (previous.incarnation, previous.number) == (contact.incarnation, contact.number):
            self._last_sent[contact.worker] = frozenset(listed)

    def record_permit_request(self, key: AttemptKey, request: PermitRequestSeen) -> None:
        self.permit_requests[key] = request

    def mark_revoked(self, credential: str) -> None:
        """After a revocation, release a credential's polls and assign its workers no runs until they poll again.

        The revoked token's holder cannot poll again, so it also stops reserving the worker name.
        """
        for contact in self._workers_of(credential):
            self._store(replace(contact, slots=0, reserve=0, revoked=True))
            self.polls.wake(contact.worker, answer=True)

    def evict_gone(self, busy: Collection[str], served_s: float, contact_s: float) -> None:
        """Evict workers that shut down, and silent instances, whose names change with each deployment.

        A leaving worker's last poll may list work that has since finished or been adopted, and an instance's
        announcement may be lost altogether.

        Args:
            busy: workers with open attempts, which are kept for failure detection.
        """
        leaving = (each for group in self._groups if next(iter(group)).leaves for each in group)
        gone = {each.worker for each in leaving if each.has_shut_down or served_s - each.served_s >= contact_s}
        instances = [
            each for each in self.silent(served_s, min(2 * contact_s, INSTANCE_RETENTION_S)) if "/" in each.worker
        ]
        replaced = {
            credential
            for credential in {credential_of(each.worker) for each in instances}
            if any(served_s - each.served_s < contact_s for each in self._workers_of(credential))
        }
        gone.update(each.worker for each in instances if each.is_idle and credential_of(each.worker) in replaced)
        gone.update(each.worker for each in instances if served_s - each.served_s >= INSTANCE_RETENTION_S)
        for name in gone.difference(busy):
            self._evict(name)

    def prune_permit_requests(self, open_attempts: Iterable[Attempt]) -> None:
        """Keep only the permit requests that the failure detector needs: of claims, and those newer than the last poll."""
        requests, self.permit_requests = self.permit_requests, {}
        for attempt in open_attempts if requests else ():
            if (request := requests.get(key := (attempt.run_id, attempt.n))) is None:
                continue
            contact = self._contacts.get(attempt.worker)
            has_polled = contact and contact.incarnation == request.incarnation and contact.number > request.number
            if attempt.state is AttemptState.CLAIMED or not has_polled:
                self.permit_requests[key] = request


def credential_of(worker: str) -> str:
    """Return the credential part of a worker name, `CREDENTIAL[/INSTANCE]`."""
    return worker.partition("/")[0]


def _encoded_size(tasks: Mapping[str, TaskForm]) -> int:
    """Return the size of the task signatures as JSON, in bytes."""
    return len(msgspec.json.encode(list(tasks.values())))


def _merge_held(before: Contact | None, poll: Poll) -> tuple[dict[AttemptKey, Held], bool]:
    """Return a copy of the worker's held attempts with a poll's changes applied, and whether no change was missed.

    A poll lists all changes since the answered poll `since`, so it applies on top of that poll or any later one.
    """
    if poll.since != 0 and before is not None and before.number >= poll.since:
        return HeldAttempts(before.held, poll.held), before.known
    return HeldAttempts(None, poll.held), poll.since == 0


def _as_heartbeat(poll: Poll, before: Contact | None) -> Poll:
    """Return a poll that uses no more quota and takes no work. Its list is incomplete, so absence proves nothing."""
    tasks = [] if before is None else list(before.tasks.values())
    return msgspec.structs.replace(
        poll, held=[], since=poll.number + 1, tasks=tasks, slots=0, reserve=0, sightings=None
    )


def _adopting(poll: Poll) -> frozenset[AttemptKey] | None:
    if poll.sightings is None:
        return None
    return frozenset((each.run_id, each.attempt) for each in poll.sightings if each.adopts)


def _served_pools(pools: frozenset[str] | None, poll: Poll) -> frozenset[str] | None:
    """Return the pools that a worker serves. It can narrow its credential's pools but not extend them."""
    if poll.pools is None:
        return pools
    return frozenset(poll.pools) if pools is None else pools.intersection(poll.pools)


def _is_same_process(previous: Contact, message: Poll | SlotUpdate | Binding) -> bool:
    """Whether a message is from the known incarnation. Incarnation IDs are public, so the ledger ID must match too."""
    return (message.incarnation, message.ledger) == (previous.incarnation, previous.ledger)


def _refuse_unless_later(previous: Contact, poll: Poll, contact_s: float) -> None:
    """Raise `IncarnationRefused` unless the poll is from a later start of the connected worker's ledger.

    Only one process can open a ledger, so its start counter orders incarnations, and a late poll from an older one
    never wins. Different ledgers under one name, from a misconfiguration or a lost disk, have no order; the connected
    one keeps the name.

    This applies only until the connected worker times out, because any past holder of the ledger can forge the counter.
    """
    fix = (
        f"If that process has exited, the name is free within {contact_s:g} s;"
        " otherwise give each process its own worker name and data directory"
    )
    if poll.ledger != previous.ledger or poll.life == previous.start_count:
        whose = "a copy of this worker's ledger" if poll.ledger == previous.ledger else "a different ledger"
        raise IncarnationRefused(
            f"another process is connected as {previous.worker}: incarnation {previous.incarnation}, with {whose}."
            f" {fix}"
        )
    if poll.life < previous.start_count:
        raise IncarnationRefused(
            f"incarnation {poll.incarnation} of {previous.worker} was superseded by a later start with the same ledger."
            f" {fix}"
        )
