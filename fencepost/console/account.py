"""API access and a response cache for one credential.

All of a user's open pages share the cache. During an outage the last response is kept with its age, so that a page never
shows "none" when it means "unavailable".
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal

from fencepost.client.aio import AsyncClient
from fencepost.client.paging import remaining_call
from fencepost.client.results import Result
from fencepost.console.dialogs.form_keys import FormKey
from fencepost.errors import Failure, Forbidden, Unauthenticated
from fencepost.models.calls import Change, Read

FRESH_S: Final = 0.9
"""Default cache lifetime: just under the update interval of a live page."""
PAGE_WAIT_S: Final = 2.0
"""After this, a page renders from the cache while the request continues."""
DEGRADED_WAIT_S: Final = 0.1
"""Replaces `PAGE_WAIT_S` once responses are late, because a page makes several requests in sequence."""
VOTER_TIMEOUT_S: Final = 5.0
EVICT_AFTER_S: Final = 600.0


@dataclass(frozen=True, slots=True)
class Fetched[T_co]:
    """The latest response to a query, and the error if refreshing it failed.

    Attributes:
        value: None if there has never been a response.
        at_ms: when `value` was requested.
        stale: no owner was reachable, so `value` is one voter's local state.
        code: of the error.
    """

    value: T_co | None = None
    at_ms: int | None = None
    error: str | None = None
    forbidden: bool = False
    next_page: str | None = None
    stale: bool = False
    code: str | None = None

    @property
    def rows[T](self: Fetched[Sequence[T]]) -> Sequence[T]:
        """The items of a list response. Also empty without a response, so check `value` before reporting "none"."""
        return self.value or ()


async def fetch_to_limit[T](
    fetch: Callable[[Read[list[T]]], Awaitable[Fetched[list[T]]]],
    call: Read[list[T]],
    cursor: Literal["before", "after"] = "before",
) -> Fetched[list[T]]:
    """Follow a list's pages until the call's `limit` is filled or the list ends. If any page fails, so does the list."""
    found = await fetch(call)
    while found.next_page and (rest := remaining_call(call, cursor, len(found.rows), found.next_page)):
        more = await fetch(rest)
        if more.value is None:
            return more
        found = replace(more, value=[*found.rows, *more.rows], at_ms=found.at_ms, stale=found.stale or more.stale)
    return found


@dataclass(slots=True)
class _CacheEntry:
    fetched: Fetched[Any] = field(default_factory=Fetched)
    requested_s: float = float("-inf")
    used_s: float = 0.0
    version: object = None
    refresh: asyncio.Task[Fetched[Any]] | None = None


@dataclass(slots=True, eq=False)
class Account:
    """A token, held only in memory, and its cache. All methods raise Unauthenticated once the token is invalid."""

    client: AsyncClient
    token: bytes = field(repr=False)
    wall_ms: Callable[[], int]
    _cache: dict[tuple[str, bytes], _CacheEntry] = field(default_factory=dict, repr=False)
    _is_late: bool = False
    _rejection: str | None = None

    async def read[T](self, call: Read[T], *, fresh_s: float = FRESH_S, version: object = None) -> Fetched[T]:
        """Return a cached response, refreshing it if it is older than `fresh_s` or `version` has changed.

        Also evicts entries unused for `EVICT_AFTER_S`. After a slow refresh, reads wait less until a fetch succeeds.

        If the refresh is slow, it continues in the background and the old data is returned with an error.
        """
        now_s = self.client.mono_s()
        self._cache = {key: entry for key, entry in self._cache.items() if now_s - entry.used_s <= EVICT_AFTER_S}
        entry = self._cache.setdefault((call.target, call.body), _CacheEntry())
        entry.used_s = now_s
        if entry.refresh is None and (now_s - entry.requested_s >= fresh_s or version != entry.version):
            entry.version = version
            entry.refresh = asyncio.ensure_future(self._refresh(call, entry))
        if (task := entry.refresh) is None:
            return entry.fetched
        done, _ = await asyncio.wait({task}, timeout=DEGRADED_WAIT_S if self._is_late else PAGE_WAIT_S)
        if done:
            return task.result()
        if self._rejection is not None:  # it arrived after its reader had stopped waiting
            raise Unauthenticated(self._rejection)
        self._is_late = True
        return replace(entry.fetched, error=entry.fetched.error or "The voters have not responded yet.")

    async def fetch[T](self, call: Read[T], timeout_s: float | None = None) -> Fetched[T]:
        """Send an uncached query, allowing each voter `timeout_s`. Failures are returned, except `Unauthenticated`.

        A success restores the normal waiting time of `read`.
        """
        requested_ms = self.wall_ms()
        try:
            result = await self.client.read(call, self.token, timeout_s)
            value = result.value
        except Unauthenticated as error:
            self._rejection = str(error)
            raise
        except Failure as error:
            return Fetched(error=error.summary, forbidden=isinstance(error, Forbidden), code=error.code)
        self._is_late, self._rejection = False, None
        return Fetched(value, requested_ms, next_page=result.next_page, stale=result.stale_index is not None)

    async def fetch_once[T](self, call: Read[T], key: FormKey) -> Fetched[T]:
        """Like `fetch`, but a form that is sent again gets the response that it got before.

        A bulk action changes what its own query selects. Only with the same page does it send the same batch, whose
        stored result is the true one.
        """
        entry = self._cache.setdefault((key.text, b""), _CacheEntry())
        entry.used_s = self.client.mono_s()
        if entry.version == call.target:
            return entry.fetched
        fetched = await self.fetch(call)
        if fetched.value is None or fetched.stale:
            return fetched
        if entry.version != call.target:  # else a concurrent copy of the form has its page already
            entry.fetched, entry.version = fetched, call.target
        return entry.fetched

    async def change[T](self, call: Change[T], key: FormKey, because: str) -> Result[T]:
        """Send a change; raises Failure if it was definitely not done, Uncertain if it may have been."""
        call = call.with_query(because=because or None)
        return await self.client.change(call, self.token, key.text, sent_before=key.sent_before)

    async def _refresh[T](self, call: Read[T], entry: _CacheEntry) -> Fetched[T]:
        """Fetch into the cache entry and return it; an error other than Forbidden keeps the previous value."""
        requested_s = self.client.mono_s()
        try:
            new = await self.fetch(call, VOTER_TIMEOUT_S)
        finally:
            entry.requested_s, entry.refresh = requested_s, None
        entry.fetched = (
            replace(entry.fetched, error=new.error, code=new.code) if new.error and not new.forbidden else new
        )
        return entry.fetched
