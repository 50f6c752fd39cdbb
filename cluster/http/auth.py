"""Bearer token authentication. Tokens are looked up by digest and never printed."""

import hashlib
import os
import stat
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from fencepost.cluster.errors import Unfit

MIN_TOKEN_BYTES: Final = 16
MAX_TOKEN_BYTES: Final = 4096
MAX_TOKENS: Final = 2
LONGEST_SUFFIX: Final = 8
"""Longest plausible file extension. A name without one may be a token pasted in place of a path."""
_PRINTABLE: Final = frozenset(range(0x21, 0x7F))
_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO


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
        """The name for rate limits and auditing.

        An invitation, possibly a used one, is separate from its credential.
        """
        return f"the invitation of {self.name}" if self.role == INVITED else self.name


ANYONE: Final = Principal("anyone", "anyone")
"""An unauthenticated caller. No configured principal can have this role."""


class Bearers:
    """A listener's credentials. Only digests are stored, so tokens cannot leak from it.

    Attributes:
        catch_up: refreshes the replicated credentials through `share`; called for unknown tokens.
    """

    def __init__(self, entries: Iterable[tuple[Principal, bytes]]) -> None:
        """Load the local credentials; raises like `keep`."""
        self._local: dict[bytes, Principal] = {}
        self._shared: dict[bytes, Principal] = {}
        self.catch_up: Callable[[], Awaitable[None]] | None = None
        self.keep(entries)

    def keep(self, entries: Iterable[tuple[Principal, bytes]]) -> None:
        """Validate and replace the credentials from this voter's configuration. A principal may have several.

        Raises:
            Unfit: a token is weak or shared by two principals. The old credentials remain, and the message never quotes
                a token.
        """
        holders: dict[bytes, Principal] = {}
        for principal, token in entries:
            _check_token(token, f"the credential of principal {principal.name!r}")
            digest = _digest(token)
            if digest in holders:
                raise Unfit(
                    f"principals {holders[digest].name!r} and {principal.name!r} hold the same token; "
                    "give each a credential file of its own"
                )
            holders[digest] = principal
        self._local = holders
        self.share(self._shared)

    def share(self, holders: Mapping[bytes, Principal]) -> None:
        """Replace the replicated credentials, keyed by token SHA-256.

        Local principals override those of the same name.
        """
        own = {principal.name for principal in self._local.values()}
        self._shared = dict(holders)
        others = {digest: principal for digest, principal in holders.items() if principal.name not in own}
        self._holders = others | self._local

    @property
    def own(self) -> tuple[Principal, ...]:
        """The distinct principals in this voter's configuration."""
        return tuple(dict.fromkeys(self._local.values()))

    async def recognise(self, authorization: Sequence[bytes]) -> Principal | None:
        """Authenticate; on failure, refresh the replicated credentials and retry, in case the token is new."""
        found = self.authenticate(authorization)
        if found is None and self.catch_up is not None:
            await self.catch_up()
            found = self.authenticate(authorization)
        return found

    def names(self, role: str) -> frozenset[str]:
        """Return the names of the principals that have a role."""
        return frozenset(each.name for each in self._holders.values() if each.role == role)

    def authenticate(self, authorization: Sequence[bytes]) -> Principal | None:
        """Return the principal for a request's raw Authorization headers, or None.

        The lookup is by digest. It takes the same time for any number of credentials, and its timing does not help an
        attacker, who cannot choose the digest.
        """
        return self._holders.get(_digest(_token_of(authorization)))


def digest_of(authorization: bytes) -> bytes:
    """Return the sha256 digest of the token in the value of an Authorization header."""
    return _digest(_token_of([authorization]))


def load_token(path: Path) -> bytes:
    """Return the current (first) token in a credential file. Raises like `load_tokens`."""
    return load_tokens(path)[0]


def load_tokens(path: Path) -> tuple[bytes, ...]:
    """Read a credential file: the current token and, during a rotation, the previous one on a second line.

    Raises:
        Unfit: the file is unreadable, invalid or accessible to other users. The message never quotes a token.
    """
    what = f"credential file {path}"
    # Non-blocking: a named pipe without a writer must not block the start.
    try:
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK), "rb") as file:
            mode = stat.S_IMODE(os.fstat(file.fileno()).st_mode)
            content = file.read(2 * (MAX_TOKEN_BYTES + 2) + 1)
    except OSError as error:
        if _may_be_token(path):
            folder = next(each for each in path.parents if os.path.isdir(each))  # noqa: PTH112 - unlike Path, accepts overlong names
            raise Unfit(
                f"a credential file in {folder} does not exist, and its name (not shown) may be a token itself; put the token "
                "in a file, and the file's path in the configuration"
            ) from None
        raise Unfit(
            f"{what} cannot be read ({error.strerror}); create it with mode 0600 or correct its path in the configuration"
        ) from None
    if mode & _OTHERS:
        raise Unfit(f"{what} is accessible to other users (mode {mode:04o}); run: chmod 600 {path}")
    tokens = tuple(line.removesuffix(b"\r") for line in content.removesuffix(b"\n").split(b"\n"))
    for token in tokens:
        _check_token(token, what)
    if len(tokens) > MAX_TOKENS:
        raise Unfit(f"{what} has more than {MAX_TOKENS} lines; keep only the new token, followed by the previous one")
    return tuple(dict.fromkeys(tokens))


def _may_be_token(path: Path) -> bool:
    """Whether a nonexistent path looks like a token pasted by mistake."""
    return (
        len(path.name) >= MIN_TOKEN_BYTES and not 1 < len(path.suffix) <= LONGEST_SUFFIX and not os.path.lexists(path)
    )


def _token_of(authorization: Sequence[bytes]) -> bytes:
    """Return the token of a single `Bearer` header; otherwise an empty token, which never authenticates."""
    if len(authorization) != 1:
        return b""
    scheme, _, rest = authorization[0].partition(b" ")
    return rest.strip(b" ") if scheme.lower() == b"bearer" else b""


def _check_token(token: bytes, what: str) -> None:
    """Raise `Unfit`, naming the source `what`, if a token has an invalid length or characters."""
    if not token:
        raise Unfit(f"{what} is empty; write a random token of at least {MIN_TOKEN_BYTES} characters into it")
    if not _PRINTABLE.issuperset(token):
        raise Unfit(f"{what} must contain only printable ASCII without spaces; write a new random token into it")
    if not MIN_TOKEN_BYTES <= len(token) <= MAX_TOKEN_BYTES:
        raise Unfit(f"{what} has a length outside {MIN_TOKEN_BYTES} to {MAX_TOKEN_BYTES}; write a new random token")


def _digest(token: bytes) -> bytes:
    return hashlib.sha256(token).digest()
