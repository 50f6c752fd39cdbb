"""Invitations: single-use, one-line codes with everything a new host needs to obtain its credential."""

import base64
import binascii
from typing import Final, Self

import msgspec

from fencepost.errors import InputError
from fencepost.models.common import Name

PREFIX: Final = "fencepost-invitation-"
MAX_CHARS: Final = 1 << 16
"""Maximum length of an encoded invitation."""
MAX_CA_BYTES: Final = 47_000
"""Leaves 2 KiB for the other fields. A secret has room for more, so every invitation can be redeemed as one."""
VOTER: Final = "voter"
"""The role in the invitation of a voter's host."""


class IncompleteInvitation(InputError):
    """The text begins like an invitation, but is truncated or damaged."""


class Invitation(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of an invitation. Its repr omits the secret.

    Attributes:
        secret: the single-use token that `fencepost join` presents.
        admission_urls: where to join; also the URLs that a worker uses afterwards.
        management_urls: the URLs for a user's commands on a voter host.
        pools: the pools that a worker may serve; None for all.
        ca: the cluster's CA certificates in PEM; None if the cluster does not terminate TLS itself.
        cluster_id: set for a voter or worker, whose host may still have another cluster's files.
        host: for a voter, its advertised IP address or host name.
        revokes_older: the token from before the last rotation is still valid, and redeeming this revokes it.
        console_urls: the default addresses of a client secret.
        console_ca: their CA certificates, if `ca` is None because a proxy serves the workers.
    """

    name: Name
    role: Name
    secret: str
    admission_urls: list[str]
    management_urls: list[str] = []
    pools: list[str] | None = None
    ca: str | None = None
    cluster_id: str | None = None
    host: str | None = None
    revokes_older: bool = False
    console_urls: list[str] = []
    console_ca: str | None = None

    def __repr__(self) -> str:
        """Show only the name and role, so that the secret stays out of logs."""
        return f"Invitation(name={self.name!r}, role={self.role!r})"

    def encode(self) -> str:
        """Return the invitation, including its secret, as `PREFIX` and URL-safe base64; the inverse of `decode`."""
        return PREFIX + base64.urlsafe_b64encode(msgspec.msgpack.encode(self)).decode("ascii").rstrip("=")

    @classmethod
    def decode(cls, text: str) -> Self:
        """Decode an invitation, ignoring whitespace and invisible characters, such as line breaks and a byte order mark.

        Raises:
            InputError: the text is invalid. The message never includes it.
        """
        word = "".join(char for char in text if char.isprintable() and not char.isspace())
        if not word:
            raise InputError("no invitation on standard input; if another command was to print it, see its error")
        if not word.startswith(PREFIX) and not PREFIX.startswith(word):
            raise InputError(f"invalid invitation; it must begin with {PREFIX}, as `fencepost worker add` printed it")
        packed = word[len(PREFIX) :]
        try:
            return msgspec.msgpack.decode(base64.urlsafe_b64decode(packed + "=" * (-len(packed) % 4)), type=cls)
        except binascii.Error, ValueError, RecursionError, msgspec.MsgspecError:
            raise IncompleteInvitation(
                "the invitation is not whole; copy the line from its first letter to its last"
            ) from None
