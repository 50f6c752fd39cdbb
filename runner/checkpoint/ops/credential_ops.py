"""Operations on the credentials that the voters share. Only digests are in them: hex sha256 of random 256-bit values."""

from msgspec import Struct

from fencepost.runner.checkpoint.ops.management_ops import Operation


class AddCredential(Struct, frozen=True, tag="add_credential"):
    """Make a credential, which one host may take up with its invitation.

    Attributes:
        role: what it may do.
        namespaces: the tenants that it may touch; None for all.
        pools: the pools that a worker may execute; None for all.
        invitation: digest of the invitation's secret.
    """

    operation: Operation
    name: str
    role: str
    namespaces: tuple[str, ...] | None
    pools: tuple[str, ...] | None
    invitation: str


class RotateCredential(Struct, frozen=True, tag="rotate_credential"):
    """Make a new invitation for a credential; the one before it is void.

    Attributes:
        hands_out: the roles that the caller may hand out; the credential's has to be one of them.
    """

    operation: Operation
    name: str
    invitation: str
    hands_out: tuple[str, ...]


class RevokeCredential(Struct, frozen=True, tag="revoke_credential"):
    """End a credential, or only the value that it had before its newest one.

    Attributes:
        older: only the older value.
        hands_out: the roles that the caller may hand out; the credential's has to be one of them.
    """

    operation: Operation
    name: str
    older: bool
    hands_out: tuple[str, ...]


class JoinCredential(Struct, frozen=True, tag="join_credential"):
    """Take a credential up: the holder of its invitation names the value that it will present from now on.

    Attributes:
        invitation: digest of the invitation's secret.
        digest: of the new value.
        host: what the host calls itself.
    """

    operation: Operation
    invitation: str
    digest: str
    host: str


CredentialChange = AddCredential | RotateCredential | RevokeCredential | JoinCredential
