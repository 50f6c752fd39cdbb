"""A credential's row as an immutable record. Times are Unix milliseconds."""

from enum import StrEnum

from msgspec import Struct


class InvitationState(StrEnum):
    """The state of a credential's latest invitation."""

    OPEN = "open"
    USED = "used"
    CONTESTED = "contested"
    """A second host presented it."""


class Credential(Struct, frozen=True, kw_only=True):
    """A replicated credential. Tokens are stored only as SHA-256 hex digests.

    Attributes:
        namespaces: the namespaces that it may access; None for all.
        pools: the pools that a worker may execute; None for all.
        digest: of the current token; None until a host has joined.
        joined_ms: when that token was registered.
        older: the digest of the previous token, valid until `older_until_ms`.
        invitation: the digest of its newest invitation.
        invited_by: who made that.
        targets: target patterns that it may schedule, such as `task:billing.*`; None for all.
        rate_limit: changes per second; None for the default.
    """

    name: str
    role: str
    namespaces: tuple[str, ...] | None
    pools: tuple[str, ...] | None
    added_ms: int
    added_by: str
    digest: str | None = None
    joined_ms: int | None = None
    older: str | None = None
    older_until_ms: int | None = None
    invitation: str
    invited: InvitationState
    invited_by: str
    invited_until_ms: int
    revision: int = 0
    targets: tuple[str, ...] | None = None
    rate_limit: int | None = None
