"""Who has signed in: each with a credential of their own, which is kept in this process's memory alone."""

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
    """One browser of one person.

    Attributes:
        name: of the credential, as the trail has it.
        role: of the credential.
        bounded: the credential is for some namespaces.
        zone: whose times the pages show: `utc`, `mine`, or `own` for each schedule's.
        own_zone: time zone of the browser, an IANA name.
        seen_s: when it was used last, monotonic.
    """

    account: Account
    name: str
    role: str
    bounded: bool
    zone: str = ZONES[0]
    own_zone: str = "UTC"
    seen_s: float = 0.0

    def choose_zone(self, zone: str) -> None:
        """Show times in another zone; a word that names none changes nothing."""
        self.zone = zone if zone in ZONES else self.zone

    def take_own_zone(self, name: str) -> None:
        """Keep what the browser calls its time zone, if that is one."""
        self.own_zone = name if name in names() else "UTC"


@dataclass(slots=True, eq=False)
class Sessions:
    """All of them, by a digest of their cookie; those of one credential share what was asked with it."""

    mono_s: Callable[[], float]
    token_hex: Callable[[int], str]
    _found: "OrderedDict[bytes, Session]" = field(default_factory=OrderedDict)

    def begin(self, session: Session) -> str:
        """Take a session in and return its cookie; beyond `MAX_SESSIONS`, the one that was unused for longest ends."""
        cookie = self.token_hex(32)
        session.seen_s = self.mono_s()
        same = (each.account for each in self._found.values() if each.account.token == session.account.token)
        session.account = next(same, session.account)
        self._found[_digest(cookie)] = session
        while len(self._found) > MAX_SESSIONS:
            self._found.popitem(last=False)
        return cookie

    def of(self, cookie: str) -> Session | None:
        """Return the session of a cookie, or None if there is none any more."""
        key, now_s = _digest(cookie), self.mono_s()
        session = self._found.get(key)
        if session is None:
            return None
        if now_s - session.seen_s > IDLE_S:
            del self._found[key]
            return None
        session.seen_s = now_s
        self._found.move_to_end(key)
        return session

    def end(self, cookie: str) -> None:
        """Forget a session, and its credential with it."""
        self._found.pop(_digest(cookie), None)


def _digest(cookie: str) -> bytes:
    return hashlib.sha256(cookie.encode("utf-8", "surrogateescape")).digest()
