"""Bearer token authentication. Tokens are looked up by digest and never printed."""

import hashlib
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.cluster.errors import Unfit
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.token_file import check_token

INVITED: Final = "invited"
"""The role of an invitation, which may only be redeemed for its credential."""


@dataclass(frozen=True, slots=True)
class Principal:
    """An authenticated identity.

    Attributes:
        name: shown in events and logs.
        role: checked against each route's `access.Access`.
        namespaces: the namespaces that it may access; None for all.
        pools: the pools whose jobs it may run; None for all.
        targets: the target kinds and names that it may schedule; None for all.
        rate_limit: sustained changes per second; None for the default.
    """

    name: str
    role: str
    namespaces: frozenset[str] | None = None
    pools: frozenset[str] | None = None
    targets: tuple[str, ...] | None = None
    rate_limit: int | None = None

    @property
    def account(self) -> str:
        """The name for rate limits and auditing: `name`, or "the invitation of NAME" for an invitation.

        An invitation, possibly a used one, is separate from its credential.
        """
        return f"the invitation of {self.name}" if self.role == INVITED else self.name


ANYONE: Final = Principal("anyone", "anyone")
"""An unauthenticated caller. No configured principal can have this role."""


class Authenticator:
    """A listener's credentials. Only digests are stored, so tokens cannot leak from it.

    Attributes:
        refresh_replicated: refreshes the replicated credentials through `set_replicated`; called for unknown tokens.
            It returns whether they are now current.
    """

    def __init__(self, entries: Iterable[tuple[Principal, bytes]]) -> None:
        """Load the local credentials; raises like `set_local`."""
        self._local: dict[bytes, Principal] = {}
        self._replicated: dict[bytes, Principal] = {}
        self._invitations: dict[bytes, Principal] = {}
        self.refresh_replicated: Callable[[], Awaitable[bool]] | None = None
        self.set_local(entries)

    def set_local(self, entries: Iterable[tuple[Principal, bytes]]) -> None:
        """Validate and replace the credentials from this voter's configuration. A principal may have several.

        Raises:
            Unfit: a token is weak or shared by two principals. The old credentials remain, and the message never quotes
                a token.
        """
        principals: dict[bytes, Principal] = {}
        for principal, token in entries:
            check_token(token, f"the credential of principal {principal.name!r}")
            digest = _digest(token)
            if digest in principals:
                raise Unfit(
                    f"principals {principals[digest].name!r} and {principal.name!r} hold the same token; "
                    "give each a credential file of its own"
                )
            principals[digest] = principal
        self._local = principals
        self.set_replicated(self._replicated)

    def set_replicated(self, principals: Mapping[bytes, Principal]) -> None:
        """Replace the replicated credentials, keyed by token SHA-256.

        Local principals override those of the same name.
        """
        local_names = {principal.name for principal in self._local.values()}
        self._replicated = dict(principals)
        others = {digest: principal for digest, principal in principals.items() if principal.name not in local_names}
        self._principals = self._invitations | others | self._local

    def set_invitations(self, principals: Mapping[bytes, Principal]) -> None:
        """Replace the invitations that only this voter knows, keyed by the SHA-256 of their secrets."""
        self._invitations = dict(principals)
        self.set_replicated(self._replicated)

    @property
    def local_principals(self) -> tuple[Principal, ...]:
        """The distinct principals in this voter's configuration."""
        return tuple(dict.fromkeys(self._local.values()))

    async def authenticate_with_refresh(self, authorization: Sequence[bytes]) -> Principal | None:
        """Authenticate; on failure, refresh the replicated credentials and retry, in case the token is new.

        Raises:
            Problem: 503 if the token is unknown, but this voter may lack recent credentials.
        """
        found = self.authenticate(authorization)
        if found is not None or self.refresh_replicated is None or not _parse_bearer_token(authorization):
            return found
        is_current = await self.refresh_replicated()
        found = self.authenticate(authorization)
        if found is None and not is_current:
            detail = (
                "This voter does not know the token, and cannot confirm with the owner that it is invalid;"
                " check the token, or try another voter."
            )
            raise Problem(503, "Service Unavailable", detail, "not_done", code="token_unverified")
        return found

    def names_with_role(self, role: str) -> frozenset[str]:
        """Return the names of the principals that have a role."""
        return frozenset(each.name for each in self._principals.values() if each.role == role)

    def principals_with_role(self, role: str) -> dict[str, Principal]:
        """Return the principals that have a role, by name."""
        return {each.name: each for each in self._principals.values() if each.role == role}

    def scoped_namespaces(self, role: str) -> frozenset[str]:
        """Return the namespaces to which some principal with this role is limited."""
        principals = (each for each in self._principals.values() if each.role == role)
        return frozenset(name for each in principals for name in each.namespaces or ())

    def authenticate(self, authorization: Sequence[bytes]) -> Principal | None:
        """Return the principal for a request's raw Authorization headers, or None.

        The lookup is by digest. It takes the same time for any number of credentials, and its timing does not help an
        attacker, who cannot choose the digest.
        """
        return self._principals.get(_digest(_parse_bearer_token(authorization)))


def bearer_token_digest(authorization: bytes) -> bytes:
    """Return the sha256 digest of the token in the value of an Authorization header."""
    return _digest(_parse_bearer_token([authorization]))


def _parse_bearer_token(authorization: Sequence[bytes]) -> bytes:
    """Return the token of a single `Bearer` header; otherwise an empty token, which never authenticates."""
    if len(authorization) != 1:
        return b""
    scheme, _, rest = authorization[0].partition(b" ")
    return rest.strip(b" ") if scheme.lower() == b"bearer" else b""


def _digest(token: bytes) -> bytes:
    """Return the token's SHA-256."""
    return hashlib.sha256(token).digest()
