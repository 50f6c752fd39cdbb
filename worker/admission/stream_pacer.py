"""Spaces out polls and reports during a steady stream of jobs, so that each request carries more of them.

A run keeps its slots until its result is recorded. Pacing would therefore lower the throughput of work that waits for
a slot, whether of the worker, a pool, an endpoint or a schedule, so any sign of such work ends it.
"""

from collections import deque
from typing import Final

from fencepost.worker.ports import Clock
from fencepost.worker.protocol import PollReply, kind_of
from fencepost.worker.protocol.slots import Occupancy

POLL_INTERVAL_S: Final = 0.08
REPORT_INTERVAL_S: Final = 0.15
WINDOW_S: Final = 1.0
MIN_CLAIMS: Final = 100
"""In `WINDOW_S`. Fewer cost too little to be worth a delay."""
MIN_REPLIES: Final = 4
"""In `WINDOW_S`. One large batch is no stream."""
SPARE_SLOTS: Final = 32


class StreamPacer:
    """Detects a stream from the replies to polls."""

    def __init__(self, occupied: Occupancy, clock: Clock) -> None:
        self._occupied = occupied
        self._clock = clock
        self._arrivals = deque[tuple[float, int]]()  # each recent reply's time and number of claims
        self._is_streaming = False
        self._claimed_mono_s = float("-inf")
        self._reported_mono_s = float("-inf")

    def on_reply(self, reply: PollReply) -> None:
        """Record a poll's reply, before its claims take their slots."""
        if not reply.claims:
            return
        self._claimed_mono_s = self._clock.mono_s()
        self._arrivals.append((self._claimed_mono_s, len(reply.claims)))
        while self._arrivals[0][0] < self._claimed_mono_s - WINDOW_S:
            self._arrivals.popleft()
        if not (reply.allows_pacing and self._leaves_spare_slots(reply)):
            self._arrivals.clear()
        claims = sum(count for _, count in self._arrivals)
        self._is_streaming = claims >= MIN_CLAIMS and len(self._arrivals) >= MIN_REPLIES

    def _leaves_spare_slots(self, reply: PollReply) -> bool:
        groups = {(kind_of(claim.target), claim.binding.authority) for claim in reply.claims}
        return all(self._occupied.free(kind, pool) - len(reply.claims) >= SPARE_SLOTS for kind, pool in groups)

    def on_reports_sent(self) -> None:
        self._reported_mono_s = self._clock.mono_s()

    def poll_delay_s(self) -> float:
        return self._delay_s(self._claimed_mono_s + POLL_INTERVAL_S)

    def report_delay_s(self) -> float:
        # The earlier time, so that results are no longer delayed once claims have stopped.
        return self._delay_s(min(self._reported_mono_s, self._claimed_mono_s) + REPORT_INTERVAL_S)

    def _delay_s(self, until_mono_s: float) -> float:
        return max(0.0, until_mono_s - self._clock.mono_s()) if self._is_streaming else 0.0
