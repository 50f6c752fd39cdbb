"""Signing in: who holds a credential that the voters know gets a cookie, and nobody else."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from aiohttp import web

from fencepost.client.aio import AsyncClient
from fencepost.config.invitation import BEGINS, Invitation
from fencepost.console.account import VOTER_TIMEOUT_S, Account
from fencepost.console.links import SignInLinks
from fencepost.console.sessions import IDLE_S, Session, Sessions
from fencepost.console.times import duration
from fencepost.errors import Mistake, Unrecognised

MAX_TOKEN_CHARS: Final = 4_096
MACHINE_CREDENTIAL: Final = "This credential is not for people: it is a worker’s, or a voter’s."
MALFORMED: Final = "That is no credential: it is the one line that a .token file holds."
SESSION_EXPIRED: Final = (
    f"Your sign-in has ended: the console was started again, you had not looked for {duration(IDLE_S)}, or your credential"
    " has ended."
)
UNRECOGNIZED: Final = "No voter knows this credential, or it has ended."


@dataclass(frozen=True, slots=True)
class SignInResult:
    """Whether somebody is let in: a header that sets their cookie, or why not.

    Attributes:
        invited: whom an invitation is for that somebody took for a credential.
    """

    header: str = ""
    trouble: str | None = None
    invited: str | None = None


@dataclass(frozen=True, slots=True, eq=False)
class Authenticator:
    """Knows who has signed in.

    Attributes:
        name: of the cookie. A browser has the same ones for all ports of a host, and so for all consoles there.
        encrypted: browsers reach the console by https alone, and must send the cookie no other way.
    """

    voters: AsyncClient
    sessions: Sessions
    links: SignInLinks
    wall_ms: Callable[[], int]
    name: str
    encrypted: bool

    def who(self, request: web.Request) -> Session | None:
        """Return who asks, or None for somebody who has not signed in."""
        return self.sessions.of(request.cookies.get(self.name, ""))

    def gone(self, request: web.Request) -> str:
        """Return what to say to who is not there any more; nothing if they never were, or signed out."""
        return SESSION_EXPIRED if request.cookies.get(self.name) else ""

    def account(self, token: str) -> Account | None:
        """Return the account of who holds a credential, whoever that is; None if the text is none."""
        token = token.strip()
        if not token or not token.isascii() or not token.isprintable() or " " in token or len(token) > MAX_TOKEN_CHARS:
            return None
        return Account(self.voters, token.encode(), self.wall_ms)

    async def let_in(self, token: str, zone: str) -> SignInResult:
        """Ask the voters whose credential this is; an invitation goes nowhere, since it works once."""
        if token.strip().startswith(BEGINS):
            return _reject_invitation(token)
        account = self.account(token)
        if account is None:
            return SignInResult(trouble=MALFORMED)
        try:
            status = await account.ask("/v1/status", answer_s=VOTER_TIMEOUT_S)
        except Unrecognised:
            return SignInResult(trouble=UNRECOGNIZED)
        if status.forbidden:
            return SignInResult(trouble=MACHINE_CREDENTIAL)
        if status.content is None:
            return SignInResult(trouble=f"Nobody can say whose credential this is: {status.trouble}")
        caller = status.content["caller"]
        session = Session(account, caller["name"], caller["role"], caller["namespaces"] is not None)
        session.take_own_zone(zone)
        return SignInResult(self._cookie(self.sessions.begin(session)))

    def forget(self, request: web.Request) -> str:
        """End a session, and return the header that takes its cookie back."""
        self.sessions.end(request.cookies.get(self.name, ""))
        return f"{self._cookie('')}; Max-Age=0"

    def _cookie(self, value: str) -> str:
        """Return the header for a value; without a path, it is for the folder of the page that sent it, prefix included."""
        return f"{self.name}={value}; HttpOnly; SameSite=Lax{'; Secure' if self.encrypted else ''}"


def _reject_invitation(line: str) -> SignInResult:
    try:
        invitation = Invitation.read(line)
    except Mistake as fault:
        return SignInResult(trouble=f"{str(fault).capitalize()}.")
    if invitation.role == "worker":
        return SignInResult(trouble=MACHINE_CREDENTIAL)
    return SignInResult(trouble="That is an invitation, and no credential yet.", invited=invitation.name)
