"""Sign-in sessions, held only in memory."""

import hashlib
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from fencepost.console.account import Account
from fencepost.runner.calendar.zones import names

IDLE_S: Final = 12 * 3_600.0
MAX_SESSIONS: Final = 1_000
ZONES: Final = ("utc", "mine", "own")


@dataclass(slots=True, eq=False)
class Session:
    """One signed-in browser.

    Attributes:
        name: the credential's name.
        is_namespace_scoped: the credential is restricted to some namespaces.
        zone: display time zone: `utc`, `mine` for the browser's, or `own` for each schedule's.
        browser_zone: the browser's IANA time zone.
        seen_s: monotonic time of the last request.
        is_proxied: a single sign-on proxy supplies the token with each request, so there is no cookie.
    """

    account: Account
    name: str
    role: str
    is_namespace_scoped: bool
    zone: str = ZONES[0]
    browser_zone: str = "UTC"
    seen_s: float = 0.0
    is_proxied: bool = False

    def choose_zone(self, zone: str) -> None:
        """Set the display time zone to one of `ZONES`; other values are ignored."""
        self.zone = zone if zone in ZONES else self.zone

    def set_browser_zone(self, name: str) -> None:
        """Store the browser's time zone, or UTC if it is unknown."""
        self.browser_zone = name if name in names() else "UTC"


@dataclass(slots=True, eq=False)
class Sessions:
    """Sessions by cookie digest. Those with the same token share an `Account`, and so its cache."""

    mono_s: Callable[[], float]
    token_hex: Callable[[int], str]
    _by_digest: OrderedDict[bytes, Session] = field(default_factory=OrderedDict)

    def create(self, session: Session, cookie: str | None = None) -> str:
        """Store a session and return its cookie, evicting the least recently used beyond `MAX_SESSIONS`.

        Sessions with the same token share one account, and so its cache.
        """
        cookie = cookie or self.token_hex(32)
        session.seen_s = self.mono_s()
        same = (each.account for each in self._by_digest.values() if each.account.token == session.account.token)
        session.account = next(same, session.account)
        self._by_digest[_digest(cookie)] = session
        while len(self._by_digest) > MAX_SESSIONS:
            self._by_digest.popitem(last=False)
        return cookie

    def get(self, cookie: str) -> Session | None:
        """Return a cookie's session and reset its idle timer; None if it is unknown or expired."""
        session = self.peek(cookie)
        if session is not None:
            session.seen_s = self.mono_s()
            self._by_digest.move_to_end(_digest(cookie))
        return session

    def peek(self, cookie: str) -> Session | None:
        """Return a cookie's session, or None, without resetting its idle timer. Deletes it if it has expired."""
        key = _digest(cookie)
        session = self._by_digest.get(key)
        if session is not None and self.mono_s() - session.seen_s > IDLE_S:
            del self._by_digest[key]
            return None
        return session

    def delete(self, cookie: str) -> None:
        """Delete a session and its reference to the token."""
        self._by_digest.pop(_digest(cookie), None)


def _digest(cookie: str) -> bytes:
    """Return the cookie's SHA-256, under which its session is stored."""
    return hashlib.sha256(cookie.encode("utf-8", "surrogateescape")).digest()
