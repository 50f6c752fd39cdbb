"""The workers that polled this owner, and their held polls; in memory only, empty at each takeover.

Silence is measured in the owner's served time (`ServedTime`). It stands still while the owner itself could not hear or
commit, so a stalled or cut-off owner declares no worker lost.
"""

import asyncio
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec

from fencepost.cluster.errors import NotApplied, Why
from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.schedule_spec import REMOTE
from fencepost.runner.settings import Timing
from fencepost.worker.protocol import MAX_ITEMS, Held, Poll
from fencepost.worker.protocol.slots import Group, Kind, Occupancy, Places, Taken
from fencepost.worker.protocol.targets import supported_extensions
from fencepost.worker.protocol.task_form import TaskForm

COPY_KEPT_S: Final = 600.0
MAX_COPIES: Final = 300
"""Workers of one credential that are remembered."""
MAX_TASK_BYTES: Final = 1 << 20
"""What all programs of one credential tell of their tasks; copies of one program count once."""
MAX_HELD: Final = 20_000
"""Rows that all workers of one credential list."""
FEW_HELD: Final = 100
"""So many rows of a worker are not worth counting the others' for."""
AttemptKey = tuple[str, int]  # (run_id, n)
News = tuple[str, str, int]  # what an answer lists: ("claim" or "stop", run_id, n); the stop of a claim is news again


class IncarnationRefused(Exception):
    """Another incarnation of this worker is in force, so this one gets no claims. The text says which, and why."""


@dataclass(frozen=True, slots=True)
class WorkerContact:
    """A worker as `status` lists it.

    Attributes:
        last_contact_s: how long ago it polled, in seconds.
        pools: those that it serves; None for all.
        places: how many attempts it takes at once; None if it did not say.
        taken: what is at work there.
    """

    name: str
    incarnation: str
    last_contact_s: float
    takes_nothing: bool = False
    pools: frozenset[str] | None = None
    places: Places | None = None
    taken: Sequence[Taken] = ()


@dataclass(frozen=True, slots=True)
class Contact:
    """The newest poll of one worker.

    Attributes:
        pools: those of its credential that it serves; None for all.
        namespaces: the tenants that it is bound to; None for all.
        serves: the kinds of work that it can launch; None for all.
        tasks: the Python functions that its program has, by name.
        held: its ledger's rows by attempt.
        known: whether this owner has heard all that its polls listed since one that listed all.
        complete: whether `held` lists all of them (a full list may go on in the next poll).
        epoch: the owner epoch of the last reply this incarnation had got.
        served_s: the owner's served time at the poll.
        mono_s: the owner's monotonic clock at the poll.
        since_s: the owner's served time at the first poll of this incarnation.
        barred: its credential, or a value of it, has ended since that poll: whoever polls next has the name.
        places: how many attempts it takes at once; None if it tells only how many more, in `slots`.
        taken: what is at work there, for `places`.
        leaves: it ends as planned.
        extensions: the target extensions that it supports (`worker.protocol.targets`).
    """

    worker: str
    pools: frozenset[str] | None
    namespaces: frozenset[str] | None
    incarnation: str
    ledger: str
    life: int
    number: int
    epoch: int
    slots: int
    held: Mapping[AttemptKey, Held]
    complete: bool
    served_s: float
    mono_s: float
    since_s: float = 0.0
    barred: bool = False
    serves: frozenset[str] | None = None
    tasks: Mapping[str, TaskForm] = field(default_factory=dict)
    known: bool = True
    places: Places | None = None
    taken: Sequence[Taken] = ()
    leaves: bool = False
    extensions: frozenset[str] = frozenset()

    def occupancy(self) -> Occupancy | None:
        """Return which places are taken, as the poll says; None where all kinds and pools share them."""
        if self.places is None or not (self.places.kinds or self.places.pools):
            return None
        return Occupancy(self.places, self.taken)

    def group_of(self, kind: Kind, pool: str) -> Group:
        """Return with what an attempt shares its places there."""
        return (None, None) if self.places is None else self.places.group_of(kind, pool)

    def launches(self, kind: Kind) -> bool:
        """Return whether it launches such work; of tasks, whether it has any."""
        return bool(self.tasks) if kind == "task" else self.does(kind)

    def needs_met(self, kind: Kind) -> Iterable[str]:
        """Return what it has for runs of a kind, of what `Run.needs` may say; "" for commands."""
        if kind == "task":
            return self.tasks
        return (REMOTE,) if kind == "remote" else ("",)

    def does(self, kind: Kind) -> bool:
        """Return whether it does such work; one that does not say does all."""
        return self.serves is None or kind in self.serves

    def has(self, needs: str | None) -> bool:
        """Return whether it has what a run needs of its worker (`Run.needs`)."""
        if needs is None:
            return self.does("command")
        return self.does("remote") if needs == REMOTE else needs in self.tasks

    def serves_place(self, pool: str, namespace: str) -> bool:
        """Return whether it takes work of a pool and of a namespace."""
        return (self.pools is None or pool in self.pools) and (self.namespaces is None or namespace in self.namespaces)

    @property
    def has_left(self) -> bool:
        """Return whether it ends, and works on nothing more."""
        return self.leaves and self.complete and all(row.phase == "ended" for row in self.held.values())

    @property
    def takes_nothing(self) -> bool:
        """Return whether it has no room although it holds nothing: its disk is full, or it is ending."""
        return self.slots == 0 and self.complete and not self.held


@dataclass(frozen=True, slots=True)
class Ask:
    """The last time a permit was asked for, and with which message number of which incarnation."""

    incarnation: str
    number: int
    served_s: float


@dataclass(slots=True)
class ServedTime:
    """Seconds during which the owner's loop turned and could commit, since the takeover.

    A gap between two turns counts for at most `most_s`: whatever it was, nothing was heard in the rest of it.
    """

    most_s: float
    served_s: float = 0.0
    _last_mono_s: float | None = None

    def turned(self, mono_s: float, *, could_commit: bool) -> None:
        """Note the end of a turn."""
        if could_commit and self._last_mono_s is not None:
            self.served_s += min(max(mono_s - self._last_mono_s, 0.0), self.most_s)
        self._last_mono_s = mono_s


@dataclass(slots=True)
class HeldPoll:
    """The poll of a worker that is held back until there is news.

    Attributes:
        changed: something of this worker may have changed: look again.
        due: the poll is answered at once: a newer one has replaced it.
    """

    changed: asyncio.Event = field(default_factory=asyncio.Event)
    due: bool = False

    def wake(self, *, answer: bool) -> None:
        """Wake the poll; it answers at once if told to, else only if it has news."""
        self.due = self.due or answer
        self.changed.set()


class WorkerRegistry:
    """The workers that polled in this epoch, by name.

    Attributes:
        refused: why this owner may not answer a worker at all, by the name of its credential.
    """

    def __init__(self) -> None:
        self.refused: dict[str, str] = {}
        self._contacts: dict[str, Contact] = {}
        self._bells: dict[str, HeldPoll] = {}
        self._told: dict[str, frozenset[News]] = {}
        self.asks: dict[AttemptKey, Ask] = {}

    def __iter__(self) -> Iterator[Contact]:
        """Yield every contact, by worker name."""
        return iter(sorted(self._contacts.values(), key=lambda contact: contact.worker))

    def get(self, worker: str) -> Contact | None:
        """Return the contact of a worker, if it polled in this epoch."""
        return self._contacts.get(worker)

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
        """Record a poll; returns the contact, or None for a poll older than the last one.

        Args:
            contact_s: for so long, in served time, a worker that has polled counts as alive.

        Raises:
            IncarnationRefused: another process is in contact, and this is no later life of its ledger.
            NotApplied: the workers of its credential are too many, or tell too much; nothing of the poll is kept.
        """
        known = self._contacts.get(worker)
        if known is None:
            self._make_room(credential_of(worker), served_s - contact_s)
        same = known if known is not None and _is_from(known, poll) else None
        if same is not None and poll.number <= same.number:
            return None
        in_contact = known is not None and not known.barred and served_s - known.served_s < contact_s
        if known is not None and same is None and in_contact:
            _refuse_unless_later(known, poll)
        held, is_known = _listed(same, poll)
        if len(held) > FEW_HELD and (same is None or len(held) > len(same.held)):
            self._demand_few(worker, len(held))
        tasks = self._kept_once(worker, poll.tasks)
        if same is None:
            self._told.pop(worker, None)
            self.wake(worker, answer=True)
        contact = self._contacts[worker] = Contact(
            worker=worker,
            pools=_served(pools, poll),
            namespaces=namespaces,
            incarnation=poll.incarnation,
            ledger=poll.ledger,
            life=poll.life,
            number=poll.number,
            epoch=poll.epoch,
            slots=poll.slots,
            held=held,
            known=is_known,
            complete=is_known and len(poll.held) < MAX_ITEMS,
            served_s=served_s,
            mono_s=mono_s,
            since_s=served_s if same is None else same.since_s,
            serves=None if poll.serves is None else frozenset(poll.serves),
            extensions=supported_extensions().intersection(poll.extensions),
            tasks=tasks,
            places=poll.places,
            taken=poll.taken,
            leaves=poll.leaves,
        )
        return contact

    def _of(self, credential: str) -> list[Contact]:
        return [contact for name, contact in self._contacts.items() if credential_of(name) == credential]

    def _make_room(self, credential: str, silent_since_s: float) -> None:
        """Let one more worker of a credential in; the one that is silent for longest gives way once it counts as lost."""
        others = self._of(credential)
        if len(others) < MAX_COPIES:
            return
        oldest = min(others, key=lambda contact: contact.served_s)
        if oldest.served_s > silent_since_s:
            raise NotApplied(Why.QUEUE_FULL, f"{MAX_COPIES} workers share the credential {credential}, and no more may")
        self._forget(oldest.worker)

    def _demand_few(self, worker: str, count: int) -> None:
        credential = credential_of(worker)
        if count + sum(len(each.held) for each in self._of(credential) if each.worker != worker) > MAX_HELD:
            raise NotApplied(
                Why.QUEUE_FULL, f"the workers of credential {credential} hold more than {MAX_HELD} attempts"
            )

    def _kept_once(self, worker: str, forms: Sequence[TaskForm]) -> Mapping[str, TaskForm]:
        """Return the tasks of a program, by name; copies of one program, and its next polls, share what is kept of them."""
        tasks, known = {each.name: each for each in forms}, self._contacts.get(worker)
        if not tasks:
            return tasks
        if known is not None and known.tasks == tasks:
            return known.tasks
        credential = credential_of(worker)
        programs = {id(each.tasks): each.tasks for each in self._of(credential) if each.worker != worker and each.tasks}
        for program in programs.values():
            if program == tasks:
                return program
        if programs and sum(map(_size, (tasks, *programs.values()))) > MAX_TASK_BYTES:
            what = f"the programs of credential {credential} tell more than {MAX_TASK_BYTES} bytes of their tasks"
            raise NotApplied(Why.QUEUE_FULL, what)
        return tasks

    def _forget(self, worker: str) -> None:
        del self._contacts[worker]
        self._told.pop(worker, None)

    def hold(self, worker: str) -> HeldPoll:
        """Return a fresh bell for the poll that is now held back; an earlier poll of this worker is answered."""
        self.wake(worker, answer=True)
        bell = self._bells[worker] = HeldPoll()
        return bell

    def release(self, worker: str, bell: HeldPoll) -> None:
        """Forget the bell of a poll that was answered."""
        if self._bells.get(worker) is bell:
            del self._bells[worker]

    def wake(self, worker: str, *, answer: bool = False) -> None:
        """Wake the poll of one worker."""
        bell = self._bells.get(worker)
        if bell is not None:
            bell.wake(answer=answer)

    def wake_all(self) -> None:
        """Wake every poll."""
        for bell in self._bells.values():
            bell.wake(answer=False)

    def last_answer(self, worker: str) -> frozenset[News]:
        """Return which claims and stops the last answer to this worker listed."""
        return self._told.get(worker, frozenset())

    def record_answer(self, contact: Contact, listed: Iterable[News]) -> None:
        """Note what an answer to a worker lists; if it has polled anew meanwhile, it does not hear this answer."""
        known = self._contacts.get(contact.worker)
        if known is not None and (known.incarnation, known.number) == (contact.incarnation, contact.number):
            self._told[contact.worker] = frozenset(listed)

    def last_word(self, attempts: Iterable[Attempt], served_s: float, timing: Timing) -> str | None:
        """Return in words why one of these attempts may live, for all that is heard of its worker; None if none may.

        Only a process that launched or took up the work sees it. One that was started again says what its host shows in a
        report; until that is on record, its word is still to come.
        """
        return next(filter(None, (self._may_live(attempt, served_s, timing) for attempt in attempts)), None)

    def _may_live(self, attempt: Attempt, served_s: float, timing: Timing) -> str | None:
        worker, contact = attempt.worker, self.get(attempt.worker)
        if contact is None:
            heard_in_s = timing.contact_s - served_s
            soon = f"nothing of worker {worker} yet; if it lives, this new owner hears it within {heard_in_s:.0f} s"
            return soon if worker and heard_in_s > 0 else None
        row, ago_s = contact.held.get((attempt.run_id, attempt.n)), served_s - contact.served_s
        if row is None and not contact.complete and ago_s < timing.contact_s:
            return f"worker {worker} has still to list all that it holds"
        if row is None or row.phase == "ended" or ago_s >= timing.contact_s:
            return None
        polled = f"worker {worker} polled {ago_s:.0f} s ago and"
        if row.observable:
            return f"{polled} lists attempt {attempt.n} as {row.phase}"
        return (
            f"{polled} has still to report what it sees of attempt {attempt.n}" if attempt.last_word is None else None
        )

    def has_still_to_tell(self, attempt: Attempt) -> bool:
        """Return whether this owner has not heard yet whether an attempt goes on; of one that has ended a report is due."""
        contact = self.get(attempt.worker)
        if contact is None:
            return True
        row = contact.held.get((attempt.run_id, attempt.n))
        if row is None:
            return not contact.complete
        return row.phase == "ended" or not (row.observable or attempt.last_word)

    def last_contact(self, worker: str, incarnation: str, served_s: float, timing: Timing) -> str | None:
        """Return in words that an incarnation is in contact; None if it is not."""
        contact = self.get(worker)
        if contact is None or contact.incarnation != incarnation or served_s - contact.served_s >= timing.contact_s:
            return None
        return f"incarnation {incarnation} of worker {worker} polled {served_s - contact.served_s:.0f} s ago"

    def record_ask(self, key: AttemptKey, ask: Ask) -> None:
        """Note that a permit was asked for."""
        self.asks[key] = ask

    def bar(self, credential: str) -> None:
        """Give the workers of a credential nothing more until they poll again, and answer their polls.

        The credential has ended, or a value of it. Who held that polls no more, and keeps the name from nobody.
        """
        for name, contact in self._contacts.items():
            if credential_of(name) == credential:
                self._contacts[name] = replace(contact, slots=0, barred=True)
                self.wake(name, answer=True)

    def forget_gone(self, busy: Collection[str], served_s: float) -> None:
        """Forget workers that ended as planned, and copies of a program that are silent for long.

        Each deployment brings new copies, under new names.

        Args:
            busy: workers with an open attempt: of those the silence is still of account.
            served_s: the owner's served time.
        """
        gone = [
            name
            for name, contact in self._contacts.items()
            if name not in busy and (contact.has_left or ("/" in name and served_s - contact.served_s > COPY_KEPT_S))
        ]
        for name in gone:
            self._forget(name)

    def forget_asks(self, open_keys: Iterable[AttemptKey]) -> None:
        """Keep the asks of open attempts only."""
        keep = set(open_keys)
        self.asks = {key: ask for key, ask in self.asks.items() if key in keep}


def credential_of(worker: str) -> str:
    """Return the credential of a worker: copies of a program share one, and are called `CREDENTIAL/COPY`."""
    return worker.partition("/")[0]


def _size(tasks: Mapping[str, TaskForm]) -> int:
    return len(msgspec.json.encode(list(tasks.values())))


def _listed(before: Contact | None, poll: Poll) -> tuple[dict[AttemptKey, Held], bool]:
    """Return what an incarnation holds, and whether all that it listed so far is known.

    A poll names all that changed since the answered one on which it builds. So it may follow on that one, or on any that
    came between them, heard or not.
    """
    held, is_known = dict[AttemptKey, Held](), poll.since == 0
    if not is_known and before is not None and before.number >= poll.since:
        held, is_known = dict(before.held), before.known
    for row in poll.held:
        if row.phase == "gone":
            held.pop((row.run_id, row.attempt), None)
        else:
            held[row.run_id, row.attempt] = row
    return held, is_known


def _served(pools: frozenset[str] | None, poll: Poll) -> frozenset[str] | None:
    """Return the pools of a credential that this process serves: it may narrow them, never add any."""
    if poll.pools is None:
        return pools
    return frozenset(poll.pools) if pools is None else pools.intersection(poll.pools)


def _is_from(known: Contact, poll: Poll) -> bool:
    """Return whether a poll comes from the life heard last: anybody may read an incarnation, and it alone its ledger's id."""
    return (poll.incarnation, poll.ledger) == (known.incarnation, known.ledger)


def _refuse_unless_later(known: Contact, poll: Poll) -> None:
    """Judge a poll of another life than the one that is in contact.

    Lives of one ledger are ordered: only one process at a time has it open, so the higher one is the present one,
    and a late poll of an older one never displaces it. Two ledgers under one name are not ordered: a mistake in
    the configuration, or a lost disk. Then the one in contact stands.

    Either holds only until that one has been silent for as long as it takes to lose it. A life is a number that anybody
    can make up who had the ledger. So it keeps nobody out for longer than its holder polls.
    """
    if poll.ledger != known.ledger or poll.life == known.life:
        whose = "a copy of this one's ledger" if poll.ledger == known.ledger else "a ledger of its own"
        raise IncarnationRefused(
            f"another process under the name {known.worker} is in contact: incarnation {known.incarnation}, with {whose}"
        )
    if poll.life < known.life:
        raise IncarnationRefused(
            f"incarnation {poll.incarnation} of {known.worker} was followed by a later life of the same ledger"
        )
