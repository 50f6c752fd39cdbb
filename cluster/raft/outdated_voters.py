"""Refuses the voters that cannot run at the state machine's lowest cluster version (DESIGN.md, Versions).

A leader raises the cluster to that version without waiting for anyone. An outdated voter would stop at that entry, so
it gets no link. It therefore never helps to elect such a leader, and its own data stays usable for its own release.
"""

from dataclasses import dataclass
from typing import Final

from fencepost.cluster.messages import Hello, VoterStatus
from fencepost.cluster.ports import Clock, Link
from fencepost.cluster.raft.peers import Peers
from fencepost.cluster.storage.checkpoint_db import CheckpointStore

STOPPED_AFTER_S: Final = 5.0
"""A refused voter counts as stopped after this long without a handshake. A running one has several each second."""


@dataclass(slots=True)
class _Announcement:
    """The status of a process that allows less than the lowest version. It cannot change until that restarts."""

    life: str
    supported_version: int
    seen_mono_s: float


class OutdatedVoters:
    """The peers that run a release, or have a hold, below the lowest cluster version."""

    def __init__(self, checkpoint: CheckpointStore, peers: Peers, clock: Clock, voter_count: int) -> None:
        self._checkpoint = checkpoint
        self._peers = peers
        self._clock = clock
        self._majority = voter_count // 2 + 1
        self._refused: dict[str, _Announcement] = {}

    def check_status(self, link: Link, status: VoterStatus) -> str | None:
        """Return why a linked peer with this status is refused, or None. A hello does not have its versions."""
        self._refused.pop(link.peer, None)
        if status.version >= self._checkpoint.lowest_version:
            return None
        supported_version = status.version_without_hold or status.version
        announcement = _Announcement(link.life, supported_version, self._clock.mono_s())
        self._refused[link.peer] = announcement
        return self._refusal(link.peer, announcement)

    def check_hello(self, hello: Hello) -> str | None:
        """Return why a process that was already refused is refused again, or None; record that it is still running.

        Refusing the handshake slows down its reconnections, and makes both voters log the reason only once.
        """
        announcement = self._refused.get(hello.name)
        if announcement is None or announcement.life != hello.life:
            return None
        announcement.seen_mono_s = self._clock.mono_s()
        return self._refusal(hello.name, announcement)

    def may_be_outdated(self, peer: str) -> bool:
        """Whether to ignore a linked peer until its status arrives.

        A leader's first heartbeat precedes its status. Following an outdated one would put off the election.
        """
        return self._must_rise and self._peers.supported_version_of(peer) == 0

    def running(self) -> list[str]:
        """Return the refused voters that have not stopped, by name."""
        since_s = self._clock.mono_s() - STOPPED_AFTER_S
        return sorted(
            peer
            for peer, announcement in self._refused.items()
            if announcement.seen_mono_s > since_s and self._refusal(peer, announcement) is not None
        )

    @property
    def blocked_reason(self) -> str | None:
        """Why this voter must not lead, which would end a cluster that still runs an old release; or None."""
        if not self._must_rise:
            return None
        latest = self._checkpoint.supported_version
        upgraded_peers = sum(self._peers.supported_version_of(peer) >= latest for peer in self._peers.links)
        if 1 + upgraded_peers >= self._majority:
            return None
        outdated = self.running()
        return self._cannot_rise(", ".join(outdated)) if outdated else None

    @property
    def _must_rise(self) -> bool:
        """Whether this voter's data is below the lowest version."""
        return self._checkpoint.cluster_version < self._checkpoint.lowest_version

    def _refusal(self, peer: str, announcement: _Announcement) -> str | None:
        """Return why a peer that allows less than the lowest version is refused, or None."""
        if self._must_rise:
            return self._cannot_rise(peer)
        # A forgotten hold does no harm once the cluster has risen above it.
        if announcement.supported_version >= self._checkpoint.lowest_version:
            return None
        return (
            f"the cluster version is {self._checkpoint.cluster_version}, but the release on {peer} supports only"
            f" {announcement.supported_version}; upgrade it"
        )

    def _cannot_rise(self, voters: str) -> str:
        lowest = self._checkpoint.lowest_version
        return (
            f"{voters} cannot rise to cluster version {lowest}, so a rolling upgrade is impossible: stop every process,"
            f" upgrade, remove any pin below {lowest}, and start"
        )
