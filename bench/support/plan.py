"""The shared configuration of a benchmark Raft cluster, stored in a private file."""

import os
import secrets
import uuid
from pathlib import Path

import msgspec

from fencepost.cluster.ports import Identity
from fencepost.cluster.storage.disk_identity import create_disk

NAMES = ("voter1", "voter2", "voter3")


class Plan(msgspec.Struct, frozen=True):
    """A cluster on loopback.

    Attributes:
        folder: the parent of the voters' data directories.
        token: the bearer token of voters and clients.
    """

    cluster_id: str
    folder: str
    ports: dict[str, int]
    token: str


def create(folder: Path, ports: list[int]) -> tuple[Plan, Path]:
    """Create a cluster with random IDs and token: data directories and plan.json. Return the plan and its path."""
    cluster_id = str(uuid.UUID(bytes=secrets.token_bytes(16), version=4))
    plan = Plan(cluster_id, str(folder), dict(zip(NAMES, ports, strict=True)), secrets.token_hex(32))
    members = {name: secrets.token_hex(16) for name in NAMES}
    for name in NAMES:
        identity = Identity(cluster_id=cluster_id, generation=1, name=name, disk_id=members[name], members=members)
        create_disk(folder / name, identity)
    path = folder / "plan.json"
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(msgspec.json.encode(plan))
    return plan, path
