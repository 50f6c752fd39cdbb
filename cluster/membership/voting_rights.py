"""Decides which disks may vote and count toward commits, and which only replicate.

A lost disk loses its acknowledged entries and votes, so its replacement must not vote or count until it has them all.
That holds once a majority of *all* voters, excluding the new disk, has committed its assignment and the new disk has
applied it: this majority intersects every majority that counted the lost disk. Voting and counting start together.
Otherwise an entry could commit with the disk's help and later need a vote that the disk may not cast.

The newest configuration in this voter's log applies, committed or not (`cluster/membership/configuration.py`).
"""

from dataclasses import dataclass
from typing import Protocol

from fencepost.cluster.entry import CONFIGURE, INITIAL_INDEX, Entry, decode_change
from fencepost.cluster.errors import RESTORE
from fencepost.cluster.membership.configuration import Configuration, VoterDisk
from fencepost.cluster.ports import Identity


class Log(Protocol):
    """The part of the log that determines voting rights."""

    config_entries: list[Entry]


class Applied(Protocol):
    """The part of the checkpoint that determines voting rights."""

    configuration: Configuration
    applied_index: int


@dataclass(frozen=True, slots=True)
class PeerDisk:
    """A connected peer's disk.

    Attributes:
        applied_index: as reported in this voter's term or earlier, so every later leader has those entries.
    """

    disk_id: str
    applied_index: int = INITIAL_INDEX


def has_voting_rights(disk: VoterDisk | None, *, disk_id: str, applied_index: int) -> bool:
    """Return whether a disk may vote, campaign and count toward commits.

    Args:
        disk: the voter's assignment in the current configuration.
        disk_id: the disk to check.
        applied_index: that disk's applied index. If it covers the assignment, the other voters have committed it.
    """
    # Any other disk knows nothing of the votes and acknowledgements that the assigned one gave in this voter's name.
    if disk is None or disk.disk_id != disk_id:
        return False
    # Until it has applied its assignment, it may lack entries that the lost disk helped to commit. It could then elect
    # a candidate that lacks them too.
    return disk.since <= applied_index


class VotingRights:
    """The voting rights of every voter's disk, as one voter knows them from its log, its checkpoint and its links."""

    def __init__(self, identity: Identity, log: Log, checkpoint: Applied) -> None:
        self._identity = identity
        self._log = log
        self._checkpoint = checkpoint
        self._peer_disks: dict[str, PeerDisk] = {}

    @property
    def configuration(self) -> Configuration:
        """The applied configuration, updated with the log's unapplied configuration entries."""
        configuration = self._checkpoint.configuration
        applied_index = self._checkpoint.applied_index
        # An entry may be committed without this voter's knowledge. If it took effect only once applied, this voter
        # could still count the old disk while others counted the new one.
        for entry in self._log.config_entries:
            if entry.index > applied_index:
                change = decode_change(entry.command[len(CONFIGURE) :])
                configuration = configuration.with_change(entry.index, change)
        return configuration

    @property
    def may_vote(self) -> bool:
        """Whether this voter has voting rights: it may vote and become a candidate."""
        disk = self.configuration.disk(self._identity.name)
        return has_voting_rights(disk, disk_id=self._identity.disk_id, applied_index=self._checkpoint.applied_index)

    def record_peer_disk(self, peer: str, disk_id: str) -> bool:
        """Record a connected peer's disk and reset its applied index; return whether the disk is new or changed."""
        known = self._peer_disks.get(peer)
        # The peer may have restarted with older data, so its reports over an earlier link no longer count.
        self._peer_disks[peer] = PeerDisk(disk_id)
        return known is None or known.disk_id != disk_id

    def record_applied_index(self, peer: str, applied_index: int) -> None:
        """Advance, never lower, a peer's applied index, as reported in this voter's term or earlier."""
        known = self._peer_disks[peer]
        if applied_index > known.applied_index:
            self._peer_disks[peer] = PeerDisk(known.disk_id, applied_index)

    def is_on_assigned_disk(self, peer: str) -> bool:
        """Whether the peer connected from its assigned disk, so that its vote counts.

        A disk never votes before it has applied its own assignment.
        """
        disk = self.configuration.disk(peer)
        linked = self._peer_disks.get(peer)
        return disk is not None and linked is not None and disk.disk_id == linked.disk_id

    def counts_for_commit(self, peer: str) -> bool:
        """Whether a peer uses its assigned disk and has applied that assignment, so its acknowledgements count."""
        linked = self._peer_disks.get(peer)
        if linked is None:
            return False
        disk = self.configuration.disk(peer)
        # The peer's own applied index decides, as it does for its vote. If the peer counted sooner, an entry could
        # commit with its help, and the next election need a vote that it may not cast.
        return has_voting_rights(disk, disk_id=linked.disk_id, applied_index=linked.applied_index)

    def voting_status(self, name: str, disk_id: str) -> str:
        """Classify our own or a connected peer's disk: `voter`, `catching_up`, `not_accepted` or `retired`.

        A replacement disk learns all assignments from the entry that assigns it. Until then, a peer may be `unknown`.
        """
        configuration = self.configuration
        is_own = name == self._identity.name
        if configuration.is_retired(name, disk_id):
            return "retired"
        disk = configuration.disk(name)
        if disk is None or disk.disk_id != disk_id:
            own = configuration.disk(self._identity.name)
            is_informed = own is not None and own.disk_id == self._identity.disk_id
            return "not_accepted" if is_informed or is_own else "unknown"
        applied_index = self._checkpoint.applied_index if is_own else self._peer_disks[name].applied_index
        return "voter" if disk.since <= applied_index else "catching_up"

    def retired_disk_error(self, name: str, disk_id: str) -> str | None:
        """Return why a connection from this disk is rejected, or None.

        Only an applied entry retires a disk, because an uncommitted one can be truncated.
        """
        disk = self._checkpoint.configuration.disk(name)
        if disk is None or not self._checkpoint.configuration.is_retired(name, disk_id):
            return None
        return (
            f"{retired_disk_prefix(name)} {disk.disk_id} (entry {disk.since}) and cannot be"
            " reused; stop this voter and delete its data directory"
        )

    @property
    def no_vote_reason(self) -> str | None:
        """Why this voter has no voting rights, for operators; None if it has them."""
        if self.may_vote:
            return None
        name = self._identity.name
        disk_id = self._identity.disk_id
        disk = self.configuration.disk(name)
        if self.configuration.is_retired(name, disk_id):
            return f"this disk of {name} was replaced by another one; stop this voter and delete its data directory"
        if disk is not None and disk.disk_id == disk_id:
            return f"this disk is assigned to {name} by entry {disk.since}, which is not applied here yet"
        return (
            f"this disk is not accepted as {name} yet; run `fencepost voter replace {name} --disk {disk_id}` against"
            f" another voter; if a majority has lost its disks, {RESTORE}"
        )


def retired_disk_prefix(name: str) -> str:
    """Return the start of the handshake rejection for a retired disk. Rejections have no code, so it must not change."""
    return f"this disk of {name} was replaced by disk"
