"""Preconditions for replacing a voter's disk: one at a time, and only if the new disk can take over.

These checks save operators from waiting for an impossible replacement. Safety comes from
`cluster/membership/voting_rights.py`.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from fencepost.cluster.entry import INITIAL_INDEX, Change, encode_change
from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.membership.configuration import Configuration


@dataclass(frozen=True, slots=True)
class LeaderView:
    """The leader's state for validating a replacement.

    Attributes:
        own: the leader's name.
        linked: the disk ID of each connected peer.
        counting: the connected peers whose acknowledgements count.
        queued: another replacement is waiting to be appended.
    """

    own: str
    members: Collection[str]
    configuration: Configuration
    applied_index: int
    linked: Mapping[str, str]
    counting: Collection[str]
    queued: bool = False


def replacement_error(name: str, disk_id: str, leader: LeaderView) -> str | None:
    """Return why the disk cannot be assigned to the voter now, with the fix; None if it can."""
    return (
        _check_target_voter(name, leader)
        or _check_no_other_replacement(name, leader)
        or _check_new_disk(name, disk_id, leader)
        or _check_majority(name, leader)
    )


def replacement_entry(name: str, disk_id: str, leader: LeaderView) -> bytes:
    """Return the configuration entry, without its type byte, that assigns the disk to the voter.

    Raises:
        NotApplied: a precondition fails; the message has the cause and fix.
    """
    if (why := replacement_error(name, disk_id, leader)) is not None:
        raise NotApplied(NotAppliedReason.NO_REPLACEMENT, why)
    return encode_change(Change(name, disk_id, leader.configuration.disk_ids()))


def _check_target_voter(name: str, leader: LeaderView) -> str | None:
    """Return a refusal message if the voter is unknown or is the leader, otherwise None."""
    if name not in leader.members:
        return f"unknown voter {name}; the voters are {', '.join(sorted(leader.members))}"
    if name == leader.own:
        return f"{name} is the leader; stop it first, and retry once another voter is elected"
    return None


def _check_no_other_replacement(name: str, leader: LeaderView) -> str | None:
    """Return a refusal message if a replacement is queued, in progress or still catching up, otherwise None."""
    disks = {each: disk for each in sorted(leader.members) if (disk := leader.configuration.disk(each)) is not None}
    for each, disk in disks.items():
        if disk.since > leader.applied_index:
            return f"a replacement of {each} (entry {disk.since}) is in progress; retry once it is committed"
        if disk.since > INITIAL_INDEX and each in leader.linked and each not in {name, leader.own, *leader.counting}:
            return f"the new disk of {each} has not caught up yet; retry once it has"
    return "another replacement is queued; retry in a moment" if leader.queued else None


def _check_new_disk(name: str, disk_id: str, leader: LeaderView) -> str | None:
    """Return a refusal message if the disk is retired or not connected to the leader, otherwise None."""
    if leader.configuration.is_retired(name, disk_id):
        return f"disk {disk_id} of {name} was replaced earlier and cannot be reused; prepare a new one"
    if leader.linked.get(name) != disk_id:
        return f"disk {disk_id} of {name} is not connected to the leader, {leader.own}; start its runner first"
    return None


def _check_majority(name: str, leader: LeaderView) -> str | None:
    """Return a refusal message if no majority is available without voter `name`, otherwise None."""
    others = {leader.own, *leader.counting} - {name}
    needed = len(leader.members) // 2 + 1
    if len(others) >= needed:
        return None
    return (
        f"a replacement needs {needed} of {len(leader.members)} voters, not counting {name} (available:"
        f" {', '.join(sorted(others))}); bring another one back first"
    )
