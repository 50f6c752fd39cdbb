"""Sends results together with the permit requests of the offers that take their slots, and fetches further offers."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from msgspec.structs import replace

from fencepost.worker.admission.client import Admission
from fencepost.worker.admission.permit_requests import PermitRequests
from fencepost.worker.admission.poller import Poller
from fencepost.worker.admission.reports import PendingReport, is_short_run
from fencepost.worker.ledger.ledger import Key
from fencepost.worker.protocol import Answer, Finish, Reports
from fencepost.worker.protocol.offers import OfferRequest, Offers


class OfferHolder(Protocol):
    """Keeps offers reserved; see `reserved_offers.ReservedOffers`."""

    @property
    def are_wanted(self) -> bool: ...

    def request(self) -> OfferRequest: ...

    def start(self, count: int) -> list[Key]: ...

    async def wait_answered(self) -> None: ...

    async def replace(self, offers: Offers) -> None: ...


class OfferExchange:
    """Refills the slots of short runs with one request, one Raft commit and one ledger sync."""

    def __init__(self, admission: Admission, permits: PermitRequests, poller: Poller, offers: OfferHolder) -> None:
        self._admission = admission
        self._permits = permits
        self._poller = poller
        self._offers = offers

    def is_worthwhile(self, reports: Sequence[PendingReport]) -> bool:
        """Return whether to `send` these reports. A long run gains little, and its slot's offer would go stale."""
        return self._poller.owner_makes_offers and self._offers.are_wanted and any(map(is_short_run, reports))

    async def send(self, message: Reports, store_answers: Callable[[Sequence[Answer]], Awaitable[None]]) -> None:
        """Send reports whose slot update was just computed, and reserve the reply's offers. Raises RequestFailed."""
        # Any other free slot is one that the owner chose not to fill, or has filled with a claim that is on its way.
        started = self._offers.start(sum(type(report) is Finish for report in message.items))
        async with self._permits.sent_elsewhere(started) as requests:
            reply = await self._admission.exchange(replace(message, permits=requests, offers=self._offers.request()))
            if reply.permits:
                self._permits.deliver(requests, reply.permits)
        # Both start now, so that they share the ledger commit that consumes the permits.
        async with asyncio.TaskGroup() as group:
            group.create_task(self._reserve(reply.offers or Offers()))
            await store_answers(reply.items)

    async def _reserve(self, offers: Offers) -> None:
        if offers.claims:
            await self._offers.wait_answered()  # a denied offer is often offered again, and its row must be gone first
        claims = [claim for claim in offers.claims if self._poller.should_take(claim)]
        await self._offers.replace(replace(offers, claims=claims))

    async def discard_offers(self) -> None:
        """Discard the waiting offers, because a message has not renewed them."""
        await self._offers.replace(Offers())
