"""Requests and responses for credentials and invitations."""

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.models.access.scope import MAX_PATTERNS, RateLimit
from fencepost.models.calls import Mutation
from fencepost.models.common import Decided
from fencepost.worker.protocol.slots import MAX_POOLS

Digest = Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]
"""Hex sha256 of a random 256-bit value, which itself never leaves the host that drew it."""


class CredentialForm(Struct, frozen=True, kw_only=True):
    """A credential, without its token.

    Attributes:
        namespaces: namespaces that it may access; null for all.
        pools: pools that a worker may serve; null for all.
        targets: patterns of the work that the credential may schedule, such as `task:billing.*`; null for all.
        rate_limit: changes per second; null for the default.
        added: creation time; null if it is defined in the voters' configuration files.
        by: who added it; null if it is defined in the configuration files.
        joined: when the current token was activated; null before the first join or if defined in the files.
        older_until: after a rotation, when the previous token expires; null if there is none.
        invitation: `open` until `invited_until`, `ended` if it expired unused, `used`, or `contested` if a second host
            presented it. Null if the credential is defined in the files.
        open_attempts: the worker's unfinished attempts; null for other roles.
    """

    name: str
    role: str
    namespaces: tuple[str, ...] | None
    pools: tuple[str, ...] | None
    targets: tuple[str, ...] | None = None
    rate_limit: int | None = None
    added: str | None = None
    by: str | None = None
    joined: str | None = None
    older_until: str | None = None
    invitation: Literal["open", "ended", "used", "contested"] | None = None
    invited_until: str | None = None
    open_attempts: int | None = None


class AddCredentialBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/credentials/add.

    Attributes:
        invitation: hex SHA-256 of a secret that you generate. The new user or host redeems it once, at `POST /v1/join`.
        targets: patterns of the work that the credential may schedule, such as `task:billing.*`; null for all.
        rate_limit: changes per second; null for the default.
    """

    name: str
    role: str
    invitation: Digest
    namespaces: list[str] | None = None
    pools: list[str] | None = None
    targets: Annotated[list[str], Meta(min_length=1, max_length=MAX_PATTERNS)] | None = None
    rate_limit: RateLimit | None = None


class RotateCredentialBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/credentials/rotate; `invitation` as in `AddCredentialBody`."""

    name: str
    invitation: Digest


class Invited(Decided):
    """The credential's scope and the invitation's expiry time.

    Attributes:
        namespaces: namespaces that it may access; null for all.
        pools: pools that a worker may serve; null for all.
        admission_urls: URLs for workers and joining hosts.
        ca: the cluster's CA certificates in PEM; null without TLS.
    """

    credential: str
    role: str
    namespaces: list[str] | None
    pools: list[str] | None
    until: str
    admission_urls: list[str]
    ca: str | None


class RevokeCredentialBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/credentials/revoke; `older` revokes only the token from before the last rotation."""

    name: str
    older: bool = False


class Revoked(Decided):
    """The credential, or its previous token, is revoked.

    Attributes:
        had_older: present if the request set `older` to revoke only the token from before a rotation: whether one existed.
        open_attempts: the worker's unfinished attempts; null for other roles.
        uninvited: credentials whose pending invitations were issued by this one and are now void.
        let_in: credentials that joined through this one's invitations; they remain valid.
    """

    credential: str
    had_older: bool | UnsetType = UNSET
    open_attempts: int | UnsetType | None = UNSET
    uninvited: list[str] | UnsetType = UNSET
    let_in: list[str] | UnsetType = UNSET


class WorkerPoolsBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/credentials/pools; `pools` replaces the pools that the worker `name` may serve."""

    name: str
    pools: Annotated[list[str], Meta(min_length=1, max_length=MAX_POOLS)]


class PoolsChanged(Decided):
    """The worker's credential allows these pools."""

    credential: str
    pools: list[str]


class JoinBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/join, sent with the invitation secret as the bearer token.

    Attributes:
        digest: hex SHA-256 of the bearer token that the host will use.
        host: the host's self-reported name.
        certificate_request: certificate signing request in PEM, if the cluster uses TLS.
    """

    digest: Digest
    host: Annotated[str, Meta(max_length=255)]
    certificate_request: Annotated[str, Meta(max_length=4096)] | None = None


class Joined(Decided):
    """The host's credential is active.

    Attributes:
        certificate: host certificate in PEM, if requested and the cluster uses TLS.
    """

    credential: str
    certificate: str | UnsetType = UNSET


ADD_CREDENTIAL: Final = Mutation("/v1/credentials/add", AddCredentialBody, Invited)
ROTATE_CREDENTIAL: Final = Mutation("/v1/credentials/rotate", RotateCredentialBody, Invited)
REVOKE_CREDENTIAL: Final = Mutation("/v1/credentials/revoke", RevokeCredentialBody, Revoked)
SET_WORKER_POOLS: Final = Mutation("/v1/credentials/pools", WorkerPoolsBody, PoolsChanged)
JOIN_CLUSTER: Final = Mutation("/v1/join", JoinBody, Joined)
