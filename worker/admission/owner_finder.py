"""Gives the voter selector a worker's evidence about the owner.

A client probes all voters whenever a request is slow. A worker does not: its polls are slow by design, and the TLS
handshakes of a fleet's probes would prolong any overload. It keeps one probe open at a follower instead, the *watch*.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final, NoReturn

from fencepost.backoff import doubling_delays
from fencepost.failover.aio import watching
from fencepost.failover.probe import OWNER_PATH, OwnerView
from fencepost.failover.selector import VoterSelector
from fencepost.log import get_logger
from fencepost.worker.admission.addresses import UrlOrder
from fencepost.worker.protocol import NotOwner, PollReply

STARTUP_QUIET_S: Final = 0.7
PROBE_TIMEOUT_S: Final = 10.0
"""Nothing waits for a probe, and giving up would waste its handshake."""
WATCH_S: Final = 150.0
"""How long a follower holds the watch; less than the usual idle timeout of a NAT gateway."""
BALANCED_WATCH_S: Final = 50.0
"""The same through a load balancer, whose idle timeout is often 60 s."""
MIN_WATCH_PAUSE_S: Final = 0.5
MAX_WATCH_PAUSE_S: Final = 16.0
SETTLE_FACTOR: Final = 4
"""Optional connections wait this many times as long as finding the owner took, up to `MAX_SETTLE_S`."""
MAX_SETTLE_S: Final = 10.0  # idle connections close after 15 s
SKIP_REPLACED_S: Final = 3.0
"""How long a replaced owner is not even a last resort. It may hang, while its successor is almost ready."""
SEARCH_EVERY_S: Final = 10.0
"""How often a forwarded worker looks for a direct way to the owner."""

Ask = Callable[[str, str, float], Awaitable[OwnerView | None]]
"""Sends a probe, given a URL, the path with its query, and a timeout. Returns None if no voter answered."""

_log = get_logger("worker.polling")


class OwnerFinder:
    """The way to the owner, which all requests of a worker process share."""

    def __init__(self, urls: UrlOrder, ask: Ask) -> None:
        self.urls = urls
        self.selector = VoterSelector(urls.order(), lambda: asyncio.get_running_loop().time())
        self.is_starting = True  # until a poll is answered
        self._ask = ask
        self._term = 0
        self._polled_url: str | None = None  # where the last poll was answered, unless it has failed since
        self._polled_owner = ""
        self._skip_until_s: dict[str, float] = {}
        self._rechecks: dict[Callable[[], None], None] = {}  # of the requests in progress, in order
        self._last_follower: str | None = None  # its connection is probably still open
        self._searching_since_s: float | None = None
        self._settled_s = -math.inf
        self._has_followers = asyncio.Event()
        self._is_forwarded = asyncio.Event()

    def candidates(self) -> list[str]:
        """Return the URLs, the likeliest way to the owner first."""
        now_s = self.selector.mono_s()
        urls = sorted(self.selector.candidates(), key=self.urls.is_obsolete)
        return [url for url in urls if self._skip_until_s.get(url, -math.inf) <= now_s] or urls

    def knows_owner_at(self, url: str) -> bool:
        return url == self._polled_url

    @asynccontextmanager
    async def attempt(self, url: str) -> AsyncIterator[None]:
        """Run a block that sends one request to `url`; raise `Abandoned` on evidence that no answer will come."""
        if self._polled_url is None and self._searching_since_s is None:
            self._searching_since_s = self.selector.mono_s()
        # Before there is a watch, only probes expose a hung voter without TLS. With TLS, its handshake times out.
        needs_probes = self.is_starting and not url.startswith("https:") and len(self.selector.urls) > 1
        quiet_s = STARTUP_QUIET_S if needs_probes else None
        async with watching(self.selector, url, self._probe, quiet_s) as recheck:
            self._rechecks[recheck] = None
            try:
                yield
            finally:
                del self._rechecks[recheck]

    def record_poll_reply(self, url: str, reply: PollReply, *, is_forwarded: bool) -> None:
        self.is_starting = False
        if self._searching_since_s is not None:
            now_s = self.selector.mono_s()
            self._settled_s = now_s + min(SETTLE_FACTOR * (now_s - self._searching_since_s), MAX_SETTLE_S)
            self._searching_since_s = None
        self._polled_url = url
        self._polled_owner = reply.owner
        self.urls.apply_owner_list(url, reply.urls)
        self.selector.set_urls(self.urls.order())
        if len(reply.urls) > 1:
            self._has_followers.set()
        if is_forwarded:
            self._is_forwarded.set()
        else:
            self._is_forwarded.clear()
            self.selector.record_owner(url)

    def record_redirect(self, url: str, hint: NotOwner) -> None:
        self._forget_owner_at(url)
        self._last_follower = url
        self.urls.apply_owner_hint(url, hint.urls)
        self.selector.set_urls(self.urls.order())
        self.selector.record_follower(url)

    def record_failure(self, url: str) -> None:
        self._forget_owner_at(url)
        self.selector.record_failure(url)

    def _forget_owner_at(self, url: str) -> None:
        if url == self._polled_url:
            self._polled_url = None

    async def run(self) -> None:
        """Watch for a new owner, and look for a direct way to it, until cancelled."""
        await self._has_followers.wait()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch())
            group.create_task(self._search_while_forwarded())

    async def _probe(self, url: str) -> OwnerView | None:
        return await self._ask(url, OWNER_PATH, PROBE_TIMEOUT_S)

    async def _wait_until_settled(self) -> None:
        """Wait until polls work. If that took long, a fleet may be reconnecting, whose handshakes come first."""
        while self._polled_url is None or self.selector.mono_s() < self._settled_s:  # noqa: ASYNC110 - rare and brief
            await asyncio.sleep(MIN_WATCH_PAUSE_S)

    async def _watch(self) -> NoReturn:
        pauses = doubling_delays(MIN_WATCH_PAUSE_S, MAX_WATCH_PAUSE_S)
        while True:
            await self._wait_until_settled()
            url = self._url_to_watch()
            sent_s = self.selector.mono_s()
            wait_s = WATCH_S if len(self.selector.urls) > 1 else BALANCED_WATCH_S
            target = f"{OWNER_PATH}?after_term={self._term}&wait_s={wait_s:g}"
            view = await self._ask(url, target, wait_s + PROBE_TIMEOUT_S)
            self._last_follower = None if view is None or view.owner is None else url
            if view is not None and view.owner is not None and view.term > self._term:
                self._record_new_term(url, view)
                pauses = doubling_delays(MIN_WATCH_PAUSE_S, MAX_WATCH_PAUSE_S)
            elif view is None or view.owner is None:
                self.selector.record_failure(url)  # watch at another one
            if self.selector.mono_s() - sent_s > MAX_WATCH_PAUSE_S:
                pauses = doubling_delays(MIN_WATCH_PAUSE_S, MAX_WATCH_PAUSE_S)
            await asyncio.sleep(next(pauses))  # older and overloaded voters answer at once

    def _url_to_watch(self) -> str:
        in_use, *others = self.candidates()
        if self._last_follower in others:
            return self._last_follower
        return others[0] if others else in_use  # a load balancer may pass the watch to another voter

    def _record_new_term(self, source: str, view: OwnerView) -> None:
        """Abandon the requests that wait for an earlier owner."""
        self._term = view.term
        url = self._polled_url
        if url is None or view.owner == self._polled_owner:
            return
        self._polled_url = None
        self.selector.record_replaced(url)
        if not self._is_forwarded.is_set():
            self._skip_until_s = {url: self.selector.mono_s() + SKIP_REPLACED_S}
        if view.is_owner:
            self.selector.record_owner(source)
        else:
            self.selector.record_follower(source)
        for recheck in self._rechecks:
            recheck()

    async def _search_while_forwarded(self) -> NoReturn:
        has_warned = False
        while True:
            await self._is_forwarded.wait()
            await self._wait_until_settled()
            in_use, *others = self.candidates()
            if others and self._is_forwarded.is_set():
                is_found = any(await asyncio.gather(*map(self._check_for_owner, others)))
                if not is_found and not has_warned:
                    _log.warning("cannot reach the owner; another voter forwards requests", through=in_use)
                has_warned = not is_found
            await asyncio.sleep(SEARCH_EVERY_S)

    async def _check_for_owner(self, url: str) -> bool:
        view = await self._probe(url)
        if view is None:
            self.selector.record_failure(url)  # so that the next redirect costs no connection timeout
            return False
        if view.is_owner and view.term >= self._term:
            self.selector.record_owner(url)
            return True
        return False
