"""Batches permit requests and retries them until they are answered."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager

from fencepost.backoff import Backoff
from fencepost.worker.admission.batch import Batches
from fencepost.worker.admission.client import Admission, RequestFailed
from fencepost.worker.admission.reports import RETRYABLE_DENIALS
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Key
from fencepost.worker.protocol import VERSION, Answer, PermitRequest, Permits


class PermitRequests:
    """The pending permit requests. Retrying is safe: the same reservation always gets the same permit."""

    def __init__(self, admission: Admission, incarnation: Incarnation, backoff: Backoff) -> None:
        self._admission = admission
        self._incarnation = incarnation
        self._backoff = backoff
        self._batches = Batches()
        self._pending: dict[Key, tuple[PermitRequest, asyncio.Future[Answer | None]]] = {}
        self._wakeup = asyncio.Event()

    async def request(self, request: PermitRequest) -> Answer | None:
        """Request the permit for a durable reservation and wait for the answer; return None if it is withdrawn.

        A permit may exist even if the request was withdrawn or cancelled.
        """
        key = (request.binding.run_id, request.binding.attempt)
        answer: asyncio.Future[Answer | None] = asyncio.get_running_loop().create_future()
        self._pending[key] = (request, answer)
        self._wakeup.set()
        try:
            return await answer
        finally:
            del self._pending[key]

    def withdraw(self, key: Key) -> None:
        """Make an attempt's pending `request`, if any, return None. The owner is not notified."""
        if key in self._pending:
            self._resolve_request(key, None)

    @asynccontextmanager
    async def sent_elsewhere(self, keys: Sequence[Key]) -> AsyncIterator[list[PermitRequest]]:
        """Yield the requests of attempts whose tasks were just created, for another message to carry.

        Those that `deliver` has not answered by the end of the block are sent in the usual way.
        """
        self._batches.in_flight.update(keys)
        try:
            await asyncio.sleep(0)  # the tasks run up to their requests
            yield [self._pending[key][0] for key in keys if key in self._pending]
        finally:
            self._batches.in_flight.difference_update(keys)
            self._wakeup.set()

    async def run(self) -> None:
        """Send pending requests until cancelled, retrying with backoff and shrinking the batch after a failure."""
        async with asyncio.TaskGroup() as group:
            while True:
                await self._wakeup.wait()
                self._wakeup.clear()
                if batch := self._next_batch():
                    self._batches.start(batch)
                    group.create_task(self._send_and_back_off(batch))

    def _next_batch(self) -> dict[Key, PermitRequest]:
        """Return the oldest unsent requests, as many as may be sent now."""
        if not self._batches.room_for(len(self._pending)):
            return {}
        sent = self._batches.in_flight
        unsent = [(key, each) for key, (each, answer) in self._pending.items() if key not in sent and not answer.done()]
        return dict(unsent[: self._batches.room_for(len(unsent))])

    async def _send_and_back_off(self, batch: Mapping[Key, PermitRequest]) -> None:
        """Send a batch. It stays in flight during any backoff, and then `run` sends what is still pending."""
        try:
            answered, retry_after_s = await self._send_batch(list(batch.values())), 0.0
        except RequestFailed as fault:
            answered, retry_after_s = False, fault.retry_after_s or 0.0
            self._batches.shrink()
        if answered:
            self._backoff.reset()
        else:
            await asyncio.sleep(max(self._backoff.next_delay_s(), retry_after_s))
        self._batches.finish(batch)
        self._wakeup.set()

    async def _send_batch(self, requests: list[PermitRequest]) -> bool:
        """Send a batch and deliver its answers; return whether all were final. Raises RequestFailed."""
        lineage = self._incarnation.lineage
        message = Permits(VERSION, self._incarnation.next_number(), requests, lineage.cluster_id, lineage.generation)
        answers = await self._admission.permits(message)
        self._batches.grow()
        return self.deliver(requests, answers)

    def deliver(self, requests: Sequence[PermitRequest], answers: Sequence[Answer]) -> bool:
        """Pass final answers to the waiting requests; return whether all were final."""
        waiting = False
        for request, answer in zip(requests, answers, strict=True):
            if answer.kind == "denied" and answer.reason in RETRYABLE_DENIALS:
                waiting = True
            else:
                self._resolve_if_current(request, answer)
        return not waiting

    def _resolve_if_current(self, request: PermitRequest, answer: Answer) -> None:
        """Ignore the late answer for a discarded offer, whose attempt may since have another reservation."""
        key = (request.binding.run_id, request.binding.attempt)
        if key in self._pending and self._pending[key][0] is request:
            self._resolve_request(key, answer)

    def _resolve_request(self, key: Key, answer: Answer | None) -> None:
        """Pass the answer to the attempt's waiting request, if it is still open."""
        _, waiting = self._pending.get(key, (None, None))
        if waiting is not None and not waiting.done():
            waiting.set_result(answer)
