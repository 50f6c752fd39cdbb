"""Exchanges a token that the voters accept for a session cookie."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from aiohttp import web

from fencepost.client import api
from fencepost.client.aio import AsyncClient
from fencepost.config.invitation import PREFIX, Invitation
from fencepost.console.account import VOTER_TIMEOUT_S, Account
from fencepost.console.links import SignInLinks
from fencepost.console.sessions import IDLE_S, Session, Sessions
from fencepost.console.times import duration
from fencepost.errors import InputError, Unauthenticated

MAX_TOKEN_CHARS: Final = 4_096
MACHINE_CREDENTIAL: Final = "This is a worker or voter credential. Sign in with a user credential."
MALFORMED: Final = "Invalid token. Paste the single line from your .token file."
SESSION_EXPIRED: Final = (
    f"Your session expired: the console restarted, you were idle for {duration(IDLE_S)}, or your credential"
    " was revoked."
)
UNRECOGNIZED: Final = "This credential is unknown, expired or revoked."


@dataclass(frozen=True, slots=True)
class SignInResult:
    """A Set-Cookie `header` or an `error`.

    Attributes:
        invited: the credential's name, if an invitation was pasted.
        retryable: no voter could check the token.
    """

    header: str = ""
    error: str | None = None
    invited: str | None = None
    retryable: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class Authenticator:
    """Signs users in and out.

    Attributes:
        cookie_name: the cookie's name; unique per console, because browsers share cookies between ports.
        encrypted: the console is served over HTTPS, so the cookie is Secure.
    """

    voters: AsyncClient
    sessions: Sessions
    links: SignInLinks
    wall_ms: Callable[[], int]
    cookie_name: str
    encrypted: bool

    def session(self, request: web.Request) -> Session | None:
        """Return the request's session and reset its idle timer; None if it is not signed in."""
        return self.sessions.get(request.cookies.get(self.cookie_name, ""))

    def is_signed_in(self, request: web.Request) -> bool:
        """Return whether the request's session is still valid, without resetting its idle timer."""
        return self.sessions.peek(request.cookies.get(self.cookie_name, "")) is not None

    def expiry_message(self, request: web.Request) -> str:
        """For a request without a session, return `SESSION_EXPIRED` if it still has a cookie, otherwise ""."""
        return SESSION_EXPIRED if request.cookies.get(self.cookie_name) else ""

    def account(self, token: str) -> Account | None:
        """Return a new `Account`, which calls the API with this token; None if it is malformed. Contacts no voter."""
        token = token.strip()
        if not token or not token.isascii() or not token.isprintable() or " " in token or len(token) > MAX_TOKEN_CHARS:
            return None
        return Account(self.voters, token.encode(), self.wall_ms)

    async def sign_in(self, token: str, zone: str) -> SignInResult:
        """Verify a token with the voters and store a new session; return its Set-Cookie header, or the error."""
        session = await self.verify(token)
        if isinstance(session, SignInResult):
            return session
        session.set_browser_zone(zone)
        return SignInResult(self._set_cookie_header(self.sessions.create(session)))

    async def verify(self, token: str) -> Session | SignInResult:
        """Check a token with the voters; return an unsaved session or the error. An invitation is never sent.

        A credential that may not read the cluster status, such as a worker's, is rejected.
        """
        if token.strip().startswith(PREFIX):
            return _reject_invitation(token)
        account = self.account(token)
        if account is None:
            return SignInResult(error=MALFORMED)
        try:
            status = await account.fetch(api.status(), VOTER_TIMEOUT_S)
        except Unauthenticated:
            return SignInResult(error=UNRECOGNIZED)
        if status.forbidden:
            return SignInResult(error=MACHINE_CREDENTIAL)
        if status.value is None:
            return SignInResult(error=f"Cannot verify the credential: {status.error}", retryable=True)
        caller = status.value.caller
        return Session(account, caller.name, caller.role, caller.namespaces is not None)

    def sign_out(self, request: web.Request) -> str:
        """Delete the session and return the Set-Cookie header that clears its cookie."""
        self.sessions.delete(request.cookies.get(self.cookie_name, ""))
        return f"{self._set_cookie_header('')}; Max-Age=0"

    def _set_cookie_header(self, value: str) -> str:
        """Return a Set-Cookie header. Without a Path, it is scoped to the console's URL prefix."""
        return f"{self.cookie_name}={value}; HttpOnly; SameSite=Lax{'; Secure' if self.encrypted else ''}"


def _reject_invitation(line: str) -> SignInResult:
    """Return the sign-in error for an invitation entered in place of a token."""
    try:
        invitation = Invitation.decode(line)
    except InputError as error:
        return SignInResult(error=f"{str(error).capitalize()}.")
    if invitation.role == "worker":
        return SignInResult(error=MACHINE_CREDENTIAL)
    return SignInResult(error="That is an invitation. Redeem it first to get a token.", invited=invitation.name)
