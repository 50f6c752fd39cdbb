"""`fencepost voter prepare`: an empty data folder in the place of a voter's lost one, on its own host."""

from collections.abc import Callable
from pathlib import Path
from typing import Final

from fencepost.admin.atomic_files import create_whole
from fencepost.admin.requirements import require_sqlite
from fencepost.cluster.storage.disk_identity import create_disk, replacement_identity
from fencepost.cluster.storage.fsync import sync_folder
from fencepost.config.files import NodeConfig
from fencepost.errors import Failure

UNTOLD: Final = (
    "no other voter answered, so this disk is of generation 1. If the cluster was ever restored, the others refuse it: then"
    " remove its folder, and prepare it again once another voter runs"
)


def prepare(config: NodeConfig, token_hex: Callable[[int], str], generation: int = 1) -> str:
    """Create the data folder that a configuration names, with a disk that no voter has accepted yet.

    Args:
        token_hex: returns so many random bytes as hex.
        generation: of the cluster; each restore begins a later one.

    Returns:
        The new disk's identity.

    Raises:
        Failure: the folder holds anything, or cannot be written; nothing is changed then.
    """
    require_sqlite()
    disk_id = token_hex(16)
    members = config.voters.keys()
    identity = replacement_identity(
        cluster_id=config.cluster_id, name=config.name, disk_id=disk_id, members=members, generation=generation
    )

    def fill(draft: Path) -> None:
        create_disk(draft, identity)
        sync_folder(draft)

    above = config.data_dir.parent
    if not above.exists():  # a host that takes the place of a lost one has nothing yet
        try:
            above.mkdir(mode=0o700, parents=True)
            sync_folder(above.parent)
        except OSError as fault:
            raise Failure(f"{above}: cannot be created: {fault.strerror}") from fault
    create_whole(config.data_dir, "prepare", fill, token_hex)
    return disk_id


def next_steps(config: NodeConfig, path: Path, disk_id: str) -> str:
    """Return what to do with a prepared folder, for a person."""
    return "\n".join(
        [
            f"prepared {config.data_dir}: disk {disk_id}, which the cluster has not accepted as {config.name} yet",
            "next, on this host:",
            f"  fencepost runner --config {path}",
            "and then, where the operator's configuration is:",
            f"  fencepost voter replace {config.name} --disk {disk_id}",
        ]
    )
