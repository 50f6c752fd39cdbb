"""Operations on replicated credentials. They contain only SHA-256 hex digests of random 256-bit tokens."""

from msgspec import UNSET, Struct, UnsetType

from fencepost.runner.checkpoint.ops.management_ops import Operation


class AddCredential(Struct, frozen=True, tag="add_credential"):
    """Create a credential that one host can redeem with its invitation.

    Attributes:
        namespaces: the namespaces that it may access; None for all.
        pools: the pools that a worker may execute; None for all.
        invitation: digest of the invitation's secret.
        targets: the target patterns that it is limited to.
        rate_limit: changes per second.
    """

    operation: Operation
    name: str
    role: str
    namespaces: tuple[str, ...] | None
    pools: tuple[str, ...] | None
    invitation: str
    targets: tuple[str, ...] | UnsetType = UNSET
    rate_limit: int | UnsetType = UNSET


class RotateCredential(Struct, frozen=True, tag="rotate_credential"):
    """Replace a credential's invitation.

    Attributes:
        hands_out: the roles that the caller may manage.
    """

    operation: Operation
    name: str
    invitation: str
    hands_out: tuple[str, ...]


class RevokeCredential(Struct, frozen=True, tag="revoke_credential"):
    """Revoke a credential or its previous token.

    Attributes:
        older: revoke only the previous token.
        hands_out: the roles that the caller may manage.
    """

    operation: Operation
    name: str
    older: bool
    hands_out: tuple[str, ...]


class SetWorkerPools(Struct, frozen=True, tag="set_worker_pools"):
    """Replace the pools that a worker's credential may serve.

    Attributes:
        hands_out: the roles that the caller may manage.
    """

    operation: Operation
    name: str
    pools: tuple[str, ...]
    hands_out: tuple[str, ...]


class JoinCredential(Struct, frozen=True, tag="join_credential"):
    """Redeem an invitation by registering a new token.

    Attributes:
        invitation: digest of the invitation's secret.
        digest: of the new token.
        host: the host's self-reported name.
    """

    operation: Operation
    invitation: str
    digest: str
    host: str


CredentialChange = AddCredential | RotateCredential | RevokeCredential | JoinCredential | SetWorkerPools
