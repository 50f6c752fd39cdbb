"""Builds a voter's status between ticks."""

from collections.abc import Collection

from fencepost.cluster.membership.voting_rights import VotingRights
from fencepost.cluster.messages import VoterStatus
from fencepost.cluster.ports import Identity, PeerStatus, Status
from fencepost.cluster.raft.cluster_version import allowed_version
from fencepost.cluster.raft.integrity import IntegrityMonitor
from fencepost.cluster.raft.peers import Peers
from fencepost.cluster.raft.voter import Voter
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.disk_space import DiskSpace
from fencepost.cluster.storage.raft_db import LogStore


def status_message(
    log: LogStore,
    checkpoint: CheckpointStore,
    peers: Peers,
    disk_space: DiskSpace,
    integrity: IntegrityMonitor,
    *,
    slow_sync_ms: int | None,
) -> VoterStatus:
    """Assemble the status that this voter sends to its peers."""
    last_index = log.last_index if log.detached is None and not disk_space.full else log.synced_index
    return VoterStatus(
        last_index,
        version=allowed_version(checkpoint, peers),
        low=disk_space.low,
        doubts=integrity.is_corrupt,
        tzdata=peers.own_tzdata,
        disk_bytes=disk_space.reported_bytes,
        version_without_hold=None if peers.own_held_version is None else checkpoint.supported_version,
        slow_sync_ms=slow_sync_ms,
    )


def build_status(
    identity: Identity,
    log: LogStore,
    checkpoint: CheckpointStore,
    voter: Voter,
    peers: Peers,
    voting_rights: VotingRights,
    *,
    not_ready_reason: str | None,
    outdated: Collection[str],
    disk_space: DiskSpace,
    slow_sync_ms: int | None,
) -> Status:
    """Assemble the local status. `not_ready_reason` is why the voter is not ready; `outdated` names the refused peers."""
    name, disk_id, applied_index = identity.name, identity.disk_id, checkpoint.applied_index
    voting_status = voting_rights.voting_status
    own = PeerStatus(
        name,
        connected=True,
        applied_index=applied_index,
        disk_id=disk_id,
        suffrage=voting_status(name, disk_id),
        full=disk_space.full,
        low=disk_space.low,
        version=checkpoint.supported_version,
        held_version=peers.own_held_version,
        slow_sync_ms=slow_sync_ms,
        tzdata=peers.own_tzdata,
        behind=peers.own_lag_problem is not None,
        disk_bytes=disk_space.reported_bytes,
    )
    return Status(
        name=name,
        role=voter.role,
        term=voter.term,
        leader=voter.leader,
        commit_index=log.commit_index,
        applied_index=applied_index,
        last_index=log.last_index,
        digest=checkpoint.digest.hex(),
        voters=tuple(sorted((own, *peers.statuses(voting_status, outdated)), key=lambda each: each.name)),
        trouble=not_ready_reason,
        cluster_version=checkpoint.cluster_version,
        no_tables="it is waiting for a snapshot from the leader"
        if checkpoint.is_placeholder
        else voting_rights.no_vote_reason,
        is_retired=voting_rights.retired_disk_error(name, disk_id) is not None,
    )
