"""Drives the selector for a request under asyncio."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import TypeAlias

from fencepost.failover.probe import OwnerView
from fencepost.failover.selector import CHECK_INTERVAL_S, PROBE_TIMEOUT_S, QUIET_S, Abandoned, Probe, VoterSelector

AskOwner: TypeAlias = Callable[[str], Awaitable[OwnerView | None]]
"""Probes an address. It returns None, and does not raise, if no voter answered."""


@asynccontextmanager
async def watching(
    selector: VoterSelector, url: str, ask: AskOwner, quiet_s: float | None = QUIET_S
) -> AsyncIterator[Callable[[], None]]:
    """Run a block that sends one request to `url`, and probe the voters once it has taken `quiet_s`.

    With None, it never probes. It yields a function to call when the selector has evidence from another source.

    Raises:
        Abandoned: the block was cancelled on the selector's evidence, and `url` was recorded as failed.
    """
    scope = asyncio.timeout(None)
    watch = _Watch(selector, url, ask, scope, quiet_s)
    try:
        async with scope:
            yield watch.abandon_on_evidence
    except TimeoutError:
        if not scope.expired():
            raise
        selector.record_failure(url)
        raise Abandoned(watch.reason) from None
    finally:
        watch.stop()


class _Watch:
    """The timer and probes of one request. A prompt response costs one timer and no task."""

    def __init__(
        self, selector: VoterSelector, url: str, ask: AskOwner, scope: asyncio.Timeout, quiet_s: float | None
    ) -> None:
        self._selector = selector
        self._url = url
        self._ask = ask
        self._scope = scope
        self._sent_s = selector.mono_s()
        self._loop = asyncio.get_running_loop()
        self._timer = None if quiet_s is None else self._loop.call_later(quiet_s, self._check)
        self._probing: dict[Probe, asyncio.Task[None]] = {}
        self.reason: str | None = None

    def abandon_on_evidence(self) -> None:
        if self.reason is not None:
            return
        self.reason = self._selector.reason_to_abandon(self._url, self._sent_s)
        if self.reason is not None:
            self._scope.reschedule(self._loop.time())

    def _check(self) -> None:
        self.abandon_on_evidence()
        if self.reason is not None:
            return
        for probe in self._selector.start_probes():
            self._probing[probe] = self._loop.create_task(self._send(probe))
        self._timer = self._loop.call_later(CHECK_INTERVAL_S, self._check)

    async def _send(self, probe: Probe) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(PROBE_TIMEOUT_S):
                view = await self._ask(probe.url)
            if view is not None:
                self._selector.record_answer(probe, view)
        del self._probing[probe]

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        for probe, task in self._probing.items():
            self._selector.record_cancelled(probe)
            task.cancel()
