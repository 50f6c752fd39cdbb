"""Describes a hold on the cluster version, in the status and in the refusals that it causes."""

from collections.abc import Mapping
from typing import Final

HOLD_VARIABLE: Final = "FENCEPOST_HOLD_CLUSTER_VERSION"  # Keeps the cluster version from rising above this number, so that an upgrade can be rolled back. The packaged units read it from `/etc/default/fencepost`.
RELEASE_HOLD: Final = "To unpin the version, unset the variable and restart those voters one at a time"


def describe_holders(held_versions: Mapping[str, int]) -> str:
    """Return each setting and its voters, as in `FENCEPOST_HOLD_CLUSTER_VERSION=7 on node1, node2`."""
    voters: dict[int, list[str]] = {}
    for name, version in held_versions.items():
        voters.setdefault(version, []).append(name)
    return " and ".join(f"{HOLD_VARIABLE}={version} on {', '.join(voters[version])}" for version in sorted(voters))
