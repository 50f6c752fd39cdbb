"""Disk space and failover capacity, as pure functions of this voter's status. The results are only hints."""

from fencepost.cluster.ports import Status


def has_disk_space(status: Status) -> bool:
    """Whether a majority of voters has disk space for new work. Otherwise the space is kept for cleanup."""
    return sum(not each.low for each in status.voters) > len(status.voters) // 2


def count_healthy_peers(status: Status) -> int:
    """Count the other voters that are connected, have voting rights and whose disks are not full."""
    return sum(
        each.connected and each.suffrage == "voter" and not each.full
        for each in status.voters
        if each.name != status.name
    )


def has_successor(status: Status) -> bool:
    """Whether another voter could become the owner without this one."""
    return count_healthy_peers(status) > len(status.voters) // 2
