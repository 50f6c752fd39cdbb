"""`fencepost voter prepare`: creates an empty data folder to replace a voter's lost one."""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

from fencepost.cluster.storage.disk_identity import FolderLock, create_disk, replacement_identity
from fencepost.cluster.storage.raft_db_schema import FILE_NAME as RAFT
from fencepost.config.files import NodeConfig
from fencepost.config.packaged import start_command
from fencepost.errors import Failure
from fencepost.fsync import sync_folder
from fencepost.provisioning.atomic_files import create_folder
from fencepost.provisioning.data_dirs import install, is_vacant, move_aside
from fencepost.provisioning.mounts import is_anchored
from fencepost.provisioning.requirements import require_sqlite

UNKNOWN_GENERATION_WARNING: Final = (
    "no other voter answered, so generation 1 is assumed. If the cluster was ever restored, this disk will be rejected:"
    " remove its folder, and prepare it again once another voter runs"
)


def prepare(config: NodeConfig, token_hex: Callable[[int], str], generation: int = 1) -> str:
    """Create the voter's data folder with a new disk ID, which the cluster has yet to accept. Return that ID.

    Args:
        token_hex: like `secrets.token_hex`.
        generation: the cluster's generation, which each restore increases.

    Raises:
        Failure: the folder is not empty or cannot be written; nothing was changed.
    """
    require_sqlite()
    disk_id = token_hex(16)
    members = config.voters.keys()
    identity = replacement_identity(
        cluster_id=config.cluster_id, name=config.name, disk_id=disk_id, members=members, generation=generation
    )

    def populate(draft: Path) -> None:
        create_disk(draft, identity)
        sync_folder(draft)

    if is_anchored(config.data_dir):
        _prepare_in_place(config.data_dir, populate)
        return disk_id
    parent = config.data_dir.parent
    if not parent.exists():  # as on a replacement host
        try:
            parent.mkdir(mode=0o700, parents=True)
            sync_folder(parent.parent)
        except OSError as error:
            raise Failure(f"{parent}: cannot be created: {error.strerror}") from error
    create_folder(config.data_dir, "prepare", populate, token_hex)
    return disk_id


def _prepare_in_place(data_dir: Path, populate: Callable[[Path], None]) -> None:
    """Fill a mounted or linked data directory that has no voter's files, except those of an interrupted try."""
    draft = data_dir / ".preparing"
    lock = FolderLock.take(data_dir)
    try:
        if not is_vacant(data_dir):
            was_interrupted = (draft / RAFT).exists() and not (data_dir / RAFT).exists()
            if not was_interrupted:
                raise Failure(f"{data_dir}: already has a voter's files; prepare overwrites nothing, so empty it first")
            move_aside(data_dir)
        shutil.rmtree(draft, ignore_errors=True)
        draft.mkdir(mode=0o700)
        populate(draft)
        install(draft, data_dir, "prepare")
    except OSError as error:
        raise Failure(f"{data_dir}: cannot be prepared: {error.strerror}") from error
    finally:
        lock.release()


def next_steps(config: NodeConfig, path: Path, disk_id: str) -> str:
    return "\n".join(
        [
            f"prepared {config.data_dir}: disk {disk_id}, which the cluster has not accepted as {config.name} yet",
            "next, on this host:",
            f"  {start_command('runner', path)}",
            "and then, where the operator's configuration is:",
            f"  fencepost voter replace {config.name} --disk {disk_id}",
        ]
    )
