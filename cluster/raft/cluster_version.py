"""The cluster version: the highest command version that every voter can apply.

A voter stops at a command that it cannot apply. During an upgrade, the leader therefore accepts newer commands only
after an entry has raised the cluster version, which it appends once every voter has announced support. Releases older
than the cluster version refuse to start.

A voter with a hold announces the held version instead of its own, so that the older release can still come back.

The exception is a cluster below the state machine's lowest version. Its leader raises it to that version at once, so
that a lost voter cannot prevent every owner. `outdated_voters.py` keeps out the voters that could not follow.
"""

from collections.abc import Collection

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.raft.peers import Peers
from fencepost.cluster.raft.proposals import Proposals
from fencepost.cluster.storage.checkpoint_db import CheckpointStore


def allowed_version(checkpoint: CheckpointStore, peers: Peers) -> int:
    """Return the highest version to which this voter lets the cluster rise. It may be below the current one."""
    supported = checkpoint.supported_version
    return supported if peers.own_held_version is None else min(supported, peers.own_held_version)


def propose_version_raise(
    proposals: Proposals, checkpoint: CheckpointStore, peers: Peers, counting: Collection[str]
) -> None:
    """Queue a cluster version increase if every voter is connected, may vote and allows a higher version.

    The increase to the lowest version waits for nobody.
    The leader repeats this until the entry is applied. The version never falls, so a repeat changes nothing.
    `counting` names the connected peers that have voting rights.
    """
    agreed_version = min(allowed_version(checkpoint, peers), peers.common_version(counting))
    version = max(agreed_version, checkpoint.lowest_version)
    if version > checkpoint.cluster_version:
        proposals.enqueue_version_raise(version)


def check_version(version: int, checkpoint: CheckpointStore) -> None:
    """Raise `NotApplied` if a command needs a version that the cluster has not reached."""
    if version > checkpoint.cluster_version:
        detail = f"the cluster is at version {checkpoint.cluster_version} until every voter can apply {version}"
        raise NotApplied(NotAppliedReason.NOT_YET, detail)
