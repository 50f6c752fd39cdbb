"""The search state: checkpoint, owner memory, worker incarnations, ledgers, engines and messages.

States are hashable and omit timestamps, text and evidence, so histories with the same future compare equal. Large
parts are interned as integers.
"""

from typing import Any, NamedTuple

from fencepost.worker.protocol import Answer, Held
from fencepost.worker.protocol.history import Witnessed

NONE = 0
"""The interned number of an absent value."""

BUDGETS = (
    "crash",
    "cancel",
    "attest",
    "freeze",
    "redeliver",
    "rerun",
    "restore",
    "wipe",
    "clone",
    "drain",
    "takeover",
    "stale",
    "hand_over",
    "adopt",
    "adopt_ledger",
    "power_loss",
    "compact",
    "repeat_claim",
    "revert",
    "other_permit",
    "rewind",
    "prune",
    "backfill",
    "offer",
)


class Incarnation(NamedTuple):
    """One worker incarnation.

    Attributes:
        ledger: which ledger file of its worker it has open.
        number: that ledger's start counter.
        closing: it was asked to drain, or was told that it is retired.
        attested: recovery staff attested that all its jobs have stopped.
        generation: the highest generation that its ledger has seen.
        witnessed: the history that its ledger has seen.
        boot: counts its host's reboots.
        container: 0 for the worker's own, 1 for that of an instance which adopted its ledger.
    """

    worker: str
    ledger: str
    incarnation: str
    number: int
    alive: bool = True
    closing: bool = False
    attested: bool = False
    generation: int = 1
    witnessed: Witnessed = Witnessed()
    boot: int = 0
    container: int = 0


class Task(NamedTuple):
    """An attempt's state outside the checkpoint.

    Attributes:
        row: the ledger row.
        ledger: the ID of the ledger that holds it.
        unsynced_from: the earlier versions of the row to which a power loss can return it.
        sent: the interned set of messages sent; each may arrive late, repeatedly or never.
        phase: the worker's activity: `asking` for the permit, `launching` under the lock, `watching`, or empty.
        engine: `-` never asked, `i` the request is on its way, `L` it got lost, `a` the work is alive,
            `S` and `F` it ended by itself, `R` refused, `X` it was stopped.
        stopping: the engine was asked to stop it.
        submissions: how often the engine was asked to start it.
        permits: the (incarnation, reservation) pairs that were granted a permit.
        token_before: with witnesses, the highest token that the ledger had seen at the reservation.
        grant: with witnesses, the answer that granted the permit.
        asks_for_holder: the fence of its abandoned offer found a permit, and the worker is asking whose it is.
        forgot_permit: a row was deleted after its reservation had been granted a permit.
        success_arrived: for idempotent work, the owner has committed its report of success.
    """

    row: int = NONE
    ledger: str = ""
    unsynced_from: tuple[int, ...] = ()
    sent: int = NONE
    phase: str = ""
    engine: str = "-"
    stopping: bool = False
    submissions: int = 0
    permits: tuple[tuple[str, str], ...] = ()
    token_before: int = 0
    grant: Answer | None = None
    asks_for_holder: bool = False
    forgot_permit: bool = False
    success_arrived: bool = False


Listed = tuple[tuple[int, Held, bool], ...]
"""For each attempt in a poll: its task index, its entry, and whether the polling incarnation is handling it."""


class DelayedPoll(NamedTuple):
    """An in-flight poll.

    Attributes:
        epoch: the epoch of the last reply that the incarnation had received.
        asked: tasks whose permit was asked for after this poll was sent, as far as the present owner knows.
    """

    polled_by: int
    listed: Listed
    epoch: int
    asked: tuple[int, ...] = ()


class State(NamedTuple):
    """The complete system state.

    Attributes:
        checkpoint: the interned checkpoint rows.
        in_contact: per worker, the incarnation that last polled this owner, or `NOBODY`.
        tasks: for each run and each of its attempts, in order. With adoption, the adopter's follow in the same order.
        flight: the delayed poll, if any.
        stale: the operation that a replaced owner still has in flight.
        image: the checkpoint's rows as a backup or a VM snapshot holds them.
        delayed_claim: an encoded claim, in a poll reply that has yet to arrive.
        inherited: with witnesses, the token counter when the epoch began.
        reverted: the voters have returned to `image` without a restore, so their records prove nothing.
        must_detect: the ledgers whose next poll must halt the cluster.
        clock: the position in `clock.TIMELINE`.
        pruned: the IDs of the runs that were launched and then pruned.
    """

    checkpoint: int
    in_contact: tuple[int, ...]
    incarnations: tuple[Incarnation, ...]
    tasks: tuple[Task, ...]
    budget: tuple[int, ...]
    stale: int = NONE
    image: int = NONE
    frozen: bool = False
    flight: DelayedPoll | None = None
    delayed_claim: bytes | None = None
    inherited: int = 0
    reverted: bool = False
    must_detect: frozenset[str] = frozenset()
    clock: int = 0
    pruned: frozenset[str] = frozenset()

    def remaining(self, what: str) -> int:
        return self.budget[BUDGETS.index(what)]

    def spend(self, what: str) -> State | None:
        """Return the state with one less of a budget, or None if nothing of it is left."""
        at = BUDGETS.index(what)
        if self.budget[at] == 0:
            return None
        return self._replace(budget=(*self.budget[:at], self.budget[at] - 1, *self.budget[at + 1 :]))

    def with_task(self, at: int, task: Task) -> State:
        return self._replace(tasks=(*self.tasks[:at], task, *self.tasks[at + 1 :]))

    def with_incarnation(self, at: int, incarnation: Incarnation) -> State:
        return self._replace(incarnations=(*self.incarnations[:at], incarnation, *self.incarnations[at + 1 :]))


class Interned:
    """Gives each different value a small number, from 1 on; equal values have the same."""

    def __init__(self) -> None:
        self._numbers: dict[object, int] = {}
        self._values: list[object] = [None]

    def number(self, value: object) -> int:
        """Return a value's number, assigning the next one if the value is new."""
        found = self._numbers.get(value)
        if found is None:
            found = self._numbers[value] = len(self._values)
            self._values.append(value)
        return found

    def __getitem__(self, number: int) -> Any:
        """Return the value of a number; None for `NONE`."""
        return self._values[number]

    def __len__(self) -> int:
        return len(self._values) - 1
