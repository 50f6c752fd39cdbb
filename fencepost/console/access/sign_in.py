"""Authenticates a request by its session cookie, or by the token that a single sign-on proxy supplies."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from aiohttp import web

from fencepost.client import api
from fencepost.client.aio import AsyncClient
from fencepost.config.invitation import PREFIX
from fencepost.console.access.links import SignInLinks
from fencepost.console.access.sessions import IDLE_S, Session, Sessions
from fencepost.console.account import VOTER_TIMEOUT_S, Account
from fencepost.console.times import duration
from fencepost.errors import Unauthenticated
from fencepost.runner.authorization import BROWSER_ROLES

MAX_TOKEN_CHARS: Final = 4_096
MACHINE_CREDENTIAL: Final = "This is a worker or voter credential. Sign in with a user credential."
MALFORMED: Final = "Invalid token. Paste a whole invitation, the token that you saved or the line in your .token file."
SESSION_EXPIRED: Final = (
    f"Your session expired: the console restarted, you were idle for {duration(IDLE_S)}, or your credential"
    " was revoked."
)
UNRECOGNIZED: Final = "This credential is unknown, expired or revoked."


@dataclass(frozen=True, slots=True)
class SignInResult:
    """A Set-Cookie `header` or an `error`.

    Attributes:
        retryable: no voter could check the token.
    """

    header: str = ""
    error: str | None = None
    retryable: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class Authenticator:
    """Signs users in and out.

    Attributes:
        cookie_name: the cookie's name; unique per console, because browsers share cookies between ports.
        encrypted: the console is served over HTTPS, so the cookie is Secure.
        token_header: the header in which a proxy supplies each user's token. It takes precedence over the cookie.
    """

    voters: AsyncClient
    sessions: Sessions
    links: SignInLinks
    wall_ms: Callable[[], int]
    cookie_name: str
    encrypted: bool
    token_header: str | None = None

    async def authenticate(self, request: web.Request) -> Session | SignInResult:
        """Return the request's session and reset its idle timer, or else the error, which is empty on a first visit."""
        key, token = self._session_key(request), self.proxy_token(request)
        if (session := self.sessions.get(key)) is not None:
            return session
        if not token:
            return SignInResult(error=SESSION_EXPIRED if key else "")
        verified = await self.verify(token)
        if isinstance(verified, Session):
            if verified.role not in BROWSER_ROLES:
                return SignInResult(error=f"A proxy cannot supply a {verified.role} credential.")
            verified.is_proxied = True
            self.sessions.create(verified, key)
        return verified

    def proxy_token(self, request: web.Request) -> str:
        """Return the token that a proxy supplied, or "". A repeated header yields a malformed token."""
        values = request.headers.getall(self.token_header, ()) if self.token_header else ()
        return ", ".join(values).removeprefix("Bearer ").strip()

    def is_signed_in(self, request: web.Request) -> bool:
        """Return whether the request's session is still valid, without resetting its idle timer."""
        return self.sessions.peek(self._session_key(request)) is not None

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
        account = self.account(token)
        if account is None or is_invitation(token):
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
        self.sessions.delete(self._session_key(request))
        return f"{self._set_cookie_header('')}; Max-Age=0"

    def _session_key(self, request: web.Request) -> str:
        token = self.proxy_token(request)
        return f"proxy {token}" if token else request.cookies.get(self.cookie_name, "")

    def _set_cookie_header(self, value: str) -> str:
        """Return a Set-Cookie header. Without a Path, it is scoped to the console's URL prefix."""
        return f"{self.cookie_name}={value}; HttpOnly; SameSite=Lax{'; Secure' if self.encrypted else ''}"


def is_invitation(text: str) -> bool:
    """Return whether pasted text is meant as an invitation, whole or not."""
    return PREFIX in text
