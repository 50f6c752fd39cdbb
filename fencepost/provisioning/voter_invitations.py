"""The rules and durable state of the invitations that one voter has issued to other voters' hosts.

They are not replicated, because there is no quorum before the first election. Only the issuer can redeem them.

Before that election, a host gets the *first disk* that `init`, `restore` or `grow` left beside the issuer's. Later it
gets the ID of a replacement disk, which the issuer asks the leader to accept once it connects.
"""

import hashlib
import shutil
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

import msgspec

from fencepost.cluster.errors import Unfit
from fencepost.cluster.ports import Identity, PeerStatus, Status
from fencepost.cluster.storage.disk_identity import FolderLock, read_identity
from fencepost.config.files import NodeConfig
from fencepost.fsync import sync_folder
from fencepost.manual import cite
from fencepost.models.access.voter_invitations import VoterInvitationForm
from fencepost.provisioning.atomic_files import replace_file
from fencepost.runner.checkpoint.ops.management_ops import Line
from fencepost.runner.ids import format_timestamp

FILE_NAME: Final = "invitations.json"
LIFETIME_MS: Final = 3_600_000
"""The time for redeeming an invitation, and then for starting a replacement."""
DISK_ID_CHARS: Final = 32
CREDENTIALS_CHANGED: Final = "the file-based credentials or the CA have changed since it was issued"
_LAST_MS: Final = 253_402_300_799_999  # of the year 9999
_ACCEPTED: Final = frozenset({"voter", "catching_up"})
_GIVEN: Final = ".given-"
_START_OVER: Final = (
    "If that host was lost before the first election, create a new cluster again with `fencepost init`, or restore a"
    " backup of a restored or grown one"
)


class Issued(msgspec.Struct, frozen=True, kw_only=True):
    """The latest invitation for one voter.

    Attributes:
        digest: hex SHA-256 of its secret.
        principal: who asked for it.
        host: the voter's new address, if any.
        replaces: it is for a replacement disk, not for the first one.
        claimant: `claimant_of` the host that redeemed it.
        worker: the worker that this host sets up.
        closed: why it can no longer be used.
        credentials: the `credentials_digest` when it was issued; None if an earlier release issued it.
        redeemed_from: the IP address that last redeemed it.
        was_refused: a refused attempt to redeem it has been recorded for the audit log.
        unaudited: events of this and earlier invitations that await an owner, oldest first.
    """

    voter: str
    digest: str
    principal: str
    host: str | None
    replaces: bool
    until_ms: Annotated[int, msgspec.Meta(ge=0, le=_LAST_MS)]
    claimant: str | None = None
    worker: str | None = None
    closed: str | None = None
    credentials: str | None = None
    redeemed_from: str | None = None
    was_refused: bool = False
    unaudited: tuple[Line, ...] = ()


def credentials_digest(configs: Iterable[NodeConfig]) -> str:
    """Return a digest of the configurations' principals, tokens and CA, which an invitation is exchanged for."""
    contents = [
        (
            sorted((who.name, who.role, token) for who, token in config.principals),
            sorted(config.cluster_tokens),
            None if config.tls is None else config.tls.ca,
        )
        for config in configs
    ]
    return hashlib.sha256(msgspec.json.encode(contents)).hexdigest()


def invitation_form(issued: Issued, issuer: str) -> VoterInvitationForm:
    return VoterInvitationForm(
        voter=issued.voter,
        issuer=issuer,
        by=issued.principal,
        host=issued.host,
        state="closed" if issued.closed else "redeemed" if issued.claimant else "open",
        until=format_timestamp(issued.until_ms),
        redeemed_from=issued.redeemed_from,
        closed_because=issued.closed,
    )


def claimant_of(seed: str) -> str:
    """Return the public identity of the host with this seed. It is also the ID of that host's replacement disk."""
    return hashlib.sha256(seed.encode()).hexdigest()[:DISK_ID_CHARS]


def invitation_refusal(status: Status, voter: str, *, has_first_disk: bool) -> str | None:
    """Return why the voter with this status cannot invite a host for `voter`, with the fix; None if it can."""
    peer = find_peer(status, voter)
    if peer is None:
        return f"unknown voter {voter}; the voters are {', '.join(each.name for each in status.voters)}"
    if voter == status.name or peer.suffrage in _ACCEPTED:
        return f"{voter} is running; to replace it, stop it permanently and invite it from another voter"
    if status.term == 0 and not has_first_disk:
        return (
            f"{status.name} has seen no election and does not have the first disk of {voter}. Invite it on the host"
            f" where `fencepost init`, `restore` or `grow` ran, or start it on the host that has the disk. {_START_OVER}"
        )
    if status.term > 0 and status.leader is None:
        return (
            f"a replacement needs a majority without {voter}, and {status.name} knows no leader; bring another voter"
            f" back, or see {cite('docs/incidents/disaster-recovery.md')}"
        )
    return None


def closing_reason(issued: Issued, status: Status, now_ms: int) -> str | None:
    """Return why an invitation is, or must now be, closed; None while it is open.

    It closes as soon as the voter is seen on an accepted disk. Otherwise a replacement would evict a voter that had
    recovered, at its next restart.
    """
    peer = find_peer(status, issued.voter)
    if issued.closed is not None:
        return issued.closed
    if peer is not None and peer.suffrage in _ACCEPTED:
        has_joined = peer.disk_id == issued.claimant or (issued.claimant is not None and not issued.replaces)
        return "it was used" if has_joined else f"{issued.voter} has connected since it was issued"
    if not issued.replaces and status.term > 0:
        return "the first election has taken place"
    return "it has expired" if now_ms >= issued.until_ms else None


def redemption_refusal(issued: Issued, claimant: str, status: Status, now_ms: int) -> str | None:
    """Return why a host cannot redeem an invitation, with the fix; None if it can, or may repeat its request."""
    if issued.claimant not in {None, claimant}:
        return "another host has used this invitation; if that host is not yours, the cluster's credentials are exposed"
    if (reason := closing_reason(issued, status, now_ms)) is not None:
        return f"this invitation is closed because {reason}; `fencepost voter invite {issued.voter}` creates another"
    return None


def is_awaiting_acceptance(issued: Issued, status: Status) -> bool:
    """Return whether exactly the invited replacement disk is connected, and its invitation is still open."""
    peer = find_peer(status, issued.voter)
    return issued.closed is None and issued.replaces and peer is not None and peer.disk_id == issued.claimant


def find_peer(status: Status, voter: str) -> PeerStatus | None:
    return next((each for each in status.voters if each.name == voter), None)


def load_invitations(data_dir: Path) -> dict[str, Issued]:
    """Read the invitations by voter. Raises Unfit if the file is unusable."""
    path = data_dir / FILE_NAME
    try:
        found = msgspec.json.decode(path.read_bytes(), type=list[Issued])
        for each in found:
            bytes.fromhex(each.digest)
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, RecursionError, msgspec.MsgspecError) as error:
        raise Unfit(f"{path}: cannot be read ({error}); its invitations are void") from error
    return {each.voter: each for each in found}


def save_invitations(data_dir: Path, invitations: Mapping[str, Issued]) -> None:
    """Store the invitations durably. Raises OSError."""
    replace_file(data_dir / FILE_NAME, msgspec.json.encode([*invitations.values()]).decode() + "\n", 0o600)


@dataclass(frozen=True, slots=True)
class FirstDisks:
    """Other voters' data directories beside the issuer's.

    A directory is given to a host by renaming it to `.VOTER.given-CLAIMANT`. This is atomic, outlives any invitation,
    and keeps a voter on this host from starting with it.

    Attributes:
        identity: that of the issuer's own disk.
    """

    parent: Path
    identity: Identity

    def has(self, voter: str) -> bool:
        """Return whether the voter's first disk is here, even if it was given to a host."""
        return voter in self.identity.members and any(self._is_first(each, voter) for each in self._candidates(voter))

    def refusal(self, voter: str, claimant: str) -> str | None:
        """Return why this host cannot have the voter's first disk, or None."""
        if self._is_first(self.given(voter, claimant), voter):
            return None
        given = (each for each in self._candidates(voter) if _GIVEN in each.name)
        if any(self._is_first(each, voter) for each in given) or not self._is_first(self.parent / voter, voter):
            return f"the first disk of {voter} was given to another host; repeat `fencepost join` there. {_START_OVER}"
        return None

    def give(self, voter: str, claimant: str) -> Path:
        """Durably reserve the disk for a host that has no `refusal`, and return its new path. Idempotent.

        Raises:
            Unfit: a voter is running on it.
            OSError: it may or may not be reserved.
        """
        given = self.given(voter, claimant)
        if not self._is_first(given, voter):
            lock = FolderLock.take(self.parent / voter)
            try:
                shutil.rmtree(given, ignore_errors=True)  # left by an earlier restore
                (self.parent / voter).rename(given)
            finally:
                lock.release()
        sync_folder(self.parent)
        return given

    def given(self, voter: str, claimant: str) -> Path:
        return self.parent / f".{voter}{_GIVEN}{claimant}"

    def all_given(self) -> list[tuple[str, Path]]:
        """Return each directory that was given to a host, with its voter's name."""
        return [(voter, each) for voter in self.identity.members for each in self.parent.glob(f".{voter}{_GIVEN}*")]

    def _candidates(self, voter: str) -> list[Path]:
        return [self.parent / voter, *(path for name, path in self.all_given() if name == voter)]

    def _is_first(self, folder: Path, voter: str) -> bool:
        """Return whether the directory is the disk that was created for `voter` together with the issuer's."""
        with suppress(Unfit):
            found = read_identity(folder)
            return (found.name, found.disk_id) == (voter, self.identity.members[voter])
        return False


def is_given_disk_obsolete(voter: str, status: Status) -> bool:
    """Return whether a voter has started on its first disk, so that the issuer's copy must never be sent again."""
    peer = find_peer(status, voter)
    return status.term > 0 or (peer is not None and peer.suffrage in _ACCEPTED)
