"""Keeps the owner's offers reserved in the ledger until slots come free (DESIGN.md, Offers).

A waiting offer has no slot, no permit request and no attempt in the cluster, so discarding it takes no message.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

from fencepost.worker.invocation import Invocation, InvocationContext
from fencepost.worker.ledger.ledger import Key
from fencepost.worker.ledger.row import Command, DiscardOffer, RowState
from fencepost.worker.protocol import Answer, Claim
from fencepost.worker.protocol.offers import MAX_OFFERS, OfferRequest, Offers

PAUSE_S: Final = 2.0
"""How long a worker asks for no offers after most of them went unused, as when other workers get their runs."""
ANSWER_WAIT_S: Final = 0.5
"""The longest wait for denied offers to free their slots. The owner repeats any claim that did not fit."""
_NOT_CLAIMED: Final = frozenset({"no_such_run", "worker_differs", "binding_differs"})
"""The denials which prove that the cluster has no attempt with the offer's binding, and so no permit for it."""


class OfferedInvocation(Invocation):
    """Is reserved for an offer, before the cluster has its attempt. It leaves no row if the owner makes no claim."""

    _is_offered = True

    def __init__(
        self, claim: Claim, context: InvocationContext, on_granted: Callable[[OfferedInvocation], None]
    ) -> None:
        super().__init__(claim, context)
        self._on_granted = on_granted

    @property
    def discard(self) -> tuple[Key, DiscardOffer]:
        """The ledger command that deletes the reservation. Use it only if no permit can exist."""
        return self.key, DiscardOffer(self._reservation)

    @property
    def is_reserved(self) -> bool:
        """Whether its own reservation is durable, and neither fenced nor consumed."""
        row = self._context.ledger.unanswered_row(self.key)
        return row is not None and row.reservation == self._reservation and row.state is RowState.RESERVED

    async def _request_permit(self) -> Answer | None:
        # Permits that arrived while the offer waited also count as evidence of a rollback.
        self._token_before = self._context.ledger.witnessed.token
        answer = await super()._request_permit()
        if answer is not None and answer.kind == "granted":
            self._on_granted(self)
        elif answer is not None and answer.reason in _NOT_CLAIMED:
            async with self._lock:
                if self.is_reserved:  # the reporter settles a fenced row
                    await self._store(DiscardOffer(self._reservation))
        return answer


class ReservedOffers:
    """The offers that wait for a slot, and those that have one and wait for the answer to their permit request."""

    def __init__(
        self,
        context: InvocationContext,
        slots: int,
        *,
        start_if_fits: Callable[[Invocation], bool],
        on_granted: Callable[[Invocation], None],
    ) -> None:
        self._context = context
        self._slots = slots
        self._start_if_fits = start_if_fits
        self._on_granted = on_granted
        self._waiting: dict[str, OfferedInvocation] = {}  # by run ID, in the owner's order
        self._requesting: set[Key] = set()
        self._all_answered = asyncio.Event()
        self._balance = 0  # recently used offers minus unused ones
        self._paused_until_mono_s = float("-inf")
        self._is_closed = slots > MAX_OFFERS

    @property
    def are_wanted(self) -> bool:
        return not self._is_closed and self._context.clock.mono_s() >= self._paused_until_mono_s

    def request(self) -> OfferRequest:
        return OfferRequest(self._slots, list(self._waiting))

    def start(self, count: int) -> list[Key]:
        """Give free slots to the first `count` offers that fit, and return them. They then request their permits."""
        started: list[Key] = []
        for run_id, offer in tuple(self._waiting.items()):
            if len(started) < count and offer.is_reserved and self._start_if_fits(offer):
                del self._waiting[run_id]
                started.append(offer.key)
        self._requesting.update(started)
        return started

    async def wait_answered(self) -> None:
        """Wait briefly until every started offer has its permit, or has freed its slot."""
        if not self._requesting:
            return
        self._all_answered.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_WAIT_S):
                await self._all_answered.wait()

    def _record_grant(self, offer: OfferedInvocation) -> None:
        self._record_answer(offer.key, is_used=True)
        self._on_granted(offer)

    def on_finished(self, key: Key) -> None:
        """Record that an attempt has freed its slot."""
        if key in self._requesting:
            self._record_answer(key, is_used=False)

    def _record_answer(self, key: Key, *, is_used: bool) -> None:
        self._requesting.remove(key)
        if not self._requesting:
            self._all_answered.set()
        self._count(is_used=is_used)

    def _count(self, *, is_used: bool) -> None:
        """Pause once unused offers outnumber used ones by two per slot, because each costs both sides some work."""
        limit = 2 * self._slots
        self._balance = min(self._balance + 1, limit) if is_used else self._balance - 1
        if self._balance < -limit:
            self._balance = 0
            self._paused_until_mono_s = self._context.clock.mono_s() + PAUSE_S

    def give_up(self, run_ids: Iterable[str]) -> list[tuple[Key, Command]]:
        """Drop any waiting offers of these runs. The caller must queue the returned commands before it awaits."""
        commands: list[tuple[Key, Command]] = []
        for run_id in run_ids:
            if (offer := self._waiting.pop(run_id, None)) is not None:
                commands.append(offer.discard)
                self._count(is_used=False)
        return commands

    async def replace(self, offers: Offers) -> None:
        """Discard the waiting offers that the owner no longer lists, and durably reserve its new ones."""
        listed = offers.run_ids[: self._slots] if self.are_wanted else []
        commands = self.give_up([run_id for run_id in self._waiting if run_id not in listed])
        for claim in self._unknown_runs(offers.claims):
            run_id = claim.binding.run_id
            if run_id in listed and run_id not in self._waiting:
                offer = OfferedInvocation(claim, self._context, self._record_grant)
                self._waiting[run_id] = offer
                commands.append(offer.reservation)
        self._waiting = {run_id: self._waiting[run_id] for run_id in listed if run_id in self._waiting}
        if commands:
            await self._context.ledger.steps(commands)  # a denied reservation never starts: see `is_reserved`

    def _unknown_runs(self, claims: Sequence[Claim]) -> list[Claim]:
        """Leave out the runs that the ledger knows. Their claims must come by poll, where `Witness` examines them."""
        if not claims:
            return []
        rows = self._context.ledger.rows_of_runs(claim.binding.run_id for claim in claims)
        known = {row.binding.run_id for row in rows}
        return [claim for claim in claims if claim.binding.run_id not in known]

    async def close(self) -> None:
        """Discard the waiting offers, and take no more."""
        self._is_closed = True
        await self.replace(Offers())
