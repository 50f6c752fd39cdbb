"""An invitation: one line that holds all that a new host needs to take up its credential, once."""

import base64
import binascii
from typing import Final, Self

import msgspec

from fencepost.errors import Mistake
from fencepost.models.requests import Name

BEGINS: Final = "fencepost-invitation-"
MAX_CHARS: Final = 1 << 16
"""No invitation is longer."""


class Invitation(msgspec.Struct, frozen=True, kw_only=True):
    """What an invitation says. No repr shows its secret.

    Attributes:
        secret: what `fencepost join` shows to a voter, once.
        admission_urls: where it does so; a worker calls there from then on.
        management_urls: where a person's commands call, on the host of a voter.
        pools: of a worker; None for all.
        ca: the certificates that hosts of the cluster trust, in PEM; None where they speak no TLS of their own.
    """

    name: Name
    role: Name
    secret: str
    admission_urls: list[str]
    management_urls: list[str] = []
    pools: list[str] | None = None
    ca: str | None = None

    def __repr__(self) -> str:
        """Return whom it invites."""
        return f"Invitation(name={self.name!r}, role={self.role!r})"

    def line(self) -> str:
        """Return it as one word, which `read` takes back."""
        return BEGINS + base64.urlsafe_b64encode(msgspec.msgpack.encode(self)).decode("ascii").rstrip("=")

    @classmethod
    def read(cls, text: str) -> Self:
        """Return the invitation of a text; a mail program may have broken the line.

        Raises:
            Mistake: it is none. The message never repeats it.
        """
        word = "".join(text.split())
        if not word.startswith(BEGINS):
            raise Mistake(f"that is no invitation; it begins with {BEGINS}, as `fencepost worker add` printed it")
        packed = word.removeprefix(BEGINS)
        try:
            return msgspec.msgpack.decode(base64.urlsafe_b64decode(packed + "=" * (-len(packed) % 4)), type=cls)
        except (binascii.Error, ValueError, RecursionError, msgspec.MsgspecError):
            raise Mistake("the invitation is not whole; copy the line from its first letter to its last") from None
