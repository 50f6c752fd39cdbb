"""Group commit for clients that submit jobs one at a time.

Such a client sends its next job just after its response, by which time the next commit has begun. Concurrent clients
therefore fall into two groups that take turns, and each pays for a commit. A short delay merges the groups.
"""

import asyncio
import contextlib
from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.cluster.ports import Clock
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob

MIN_SUBMITTERS: Final = 6
"""Fewer concurrent clients never wait: they leave the owner time for their separate commits."""
FULL_GROUP: Final = 32
"""This many jobs share the cost of a commit well enough, and wait for no more."""
MAX_DELAY_S: Final = 0.025


class CommitDelay:
    """Delays a turn until the submitters that the last commit answered have sent their next jobs.

    It does not begin while another kind of request is queued, such as a permit request or a report. It is never longer
    than that commit took, so one that arrives meanwhile waits no longer than it would have behind another commit.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._submitters = 0
        self._expected = 0
        self._until_mono_s = 0.0
        self._all_returned = asyncio.Event()

    @contextlib.contextmanager
    def counting(self, request: Sequence[Op]) -> Iterator[None]:
        """Count a request as in progress, if it submits a single job."""
        is_single = len(request) == 1 and type(request[0]) is SubmitJob
        self._submitters += is_single
        if self._submitters >= self._expected:
            self._all_returned.set()
        try:
            yield
        finally:
            self._submitters -= is_single

    def record_commit(self, took_s: float) -> None:
        """Expect the current submitters for the next commit. Call this before the answered ones resume."""
        self._expected = min(self._submitters, FULL_GROUP)
        self._until_mono_s = self._clock.mono_s() + min(took_s, MAX_DELAY_S)

    async def wait(self, queued_ops: int) -> None:
        """Return when the next turn should begin."""
        if self._expected < MIN_SUBMITTERS or self._submitters >= self._expected:
            return
        has_other_requests = queued_ops > self._submitters
        delay_s = self._until_mono_s - self._clock.mono_s()
        if has_other_requests or delay_s <= 0:
            return
        self._all_returned.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(delay_s):
                await self._all_returned.wait()
