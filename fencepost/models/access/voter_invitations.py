"""Requests and responses with which a voter's host joins."""

from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from fencepost.models.access.credentials import Digest
from fencepost.models.calls import Mutation, Read
from fencepost.models.common import Name

SEED_PATTERN: Final = r"^[0-9a-f]{64}\Z"
Seed = Annotated[str, Meta(pattern=SEED_PATTERN)]


class InviteVoterBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/voters/invite.

    Attributes:
        invitation: hex SHA-256 of the single-use invitation secret.
        host: the new host's IP address or name; null to keep the voter's current address.
    """

    voter: Name
    invitation: Digest
    host: Annotated[str, Meta(max_length=255)] | None = None


class VoterInvited(Struct, frozen=True):
    """Where and until when the invitation can be redeemed.

    Attributes:
        url: the voter's cluster URL once it has joined.
        replaces: the host gets a new disk; false if it gets the voter's first disk.
        admission_url: the inviting voter's admission listener. No other voter knows the invitation.
        ca: the cluster's CA certificates in PEM.
    """

    voter: str
    url: str
    replaces: bool
    until: str
    admission_url: str
    ca: str
    cluster_id: str


class VoterInvitationForm(Struct, frozen=True, kw_only=True):
    """The latest invitation that one voter has issued for another, without its secret.

    Attributes:
        issuer: the voter that issued it.
        by: the principal that asked for it.
        host: the invited voter's new address; null if it keeps its address.
        state: `open` until it is redeemed; `redeemed` while only that host can still use it; then `closed`.
        until: when it expires, unless it closes earlier.
        redeemed_from: the IP address that last redeemed it, if any.
        closed_because: why it can no longer be used; null unless it is closed.
    """

    voter: str
    issuer: str
    by: str
    host: str | None
    state: Literal["open", "redeemed", "closed"]
    until: str
    redeemed_from: str | None
    closed_because: str | None


class VoterInvitationsForm(Struct, frozen=True):
    """The invitations of every voter that the responding one could ask.

    Attributes:
        unanswered: voters whose invitations are missing, because they are unreachable or run an earlier release.
    """

    invitations: list[VoterInvitationForm]
    unanswered: list[str]


class JoinVoterBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/voters/join, sent with the invitation secret as the bearer token.

    Attributes:
        seed: a random secret that identifies the host, so that only it can repeat the request.
        worker: the worker that the host will register; refused if the name is taken.
    """

    seed: Seed
    worker: Name | None = None


class VoterFiles(Struct, frozen=True):
    """Everything that a voter's host needs. It includes the CA key and all file-based tokens.

    Attributes:
        config: the voter's configuration file.
        files: the other files of its directory, by relative path.
        disk_id: the ID of the replacement disk to create; null for a first disk.
        disk_files: the files of a first disk, to download from /v1/voters/join/disk.
    """

    config: str
    files: dict[str, str]
    generation: int
    disk_id: str | None
    disk_files: list[str]

    def __repr__(self) -> str:
        """Omit the files, which contain secrets."""
        return f"VoterFiles(disk_id={self.disk_id!r})"


class DiskFileBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/voters/join/disk; `seed` as in `JoinVoterBody`, and `file` from `disk_files`."""

    seed: Seed
    file: Annotated[str, Meta(max_length=255)]


INVITE_VOTER: Final = Mutation("/v1/voters/invite", InviteVoterBody, VoterInvited)
JOIN_VOTER: Final = Mutation("/v1/voters/join", JoinVoterBody, VoterFiles)
DOWNLOAD_DISK_FILE: Final = Mutation("/v1/voters/join/disk", DiskFileBody, dict[str, str])
LIST_VOTER_INVITATIONS: Final = Read("/v1/voters/invitations", VoterInvitationsForm)
