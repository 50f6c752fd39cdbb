"""Finds a cluster folder's voters, and recreates their data folders from existing tables."""

from collections.abc import Callable, Mapping
from pathlib import Path

from fencepost.cluster.ports import Identity
from fencepost.cluster.storage.disk_identity import Tables, create_disk
from fencepost.config.files import NodeConfig, load_node
from fencepost.config.toml_file import TomlFile
from fencepost.errors import InputError
from fencepost.manual import cite


def load_voters(folder: Path, load: Callable[[Path], NodeConfig] = load_node) -> dict[str, NodeConfig]:
    """Return the voters of `load_voter_files` by name."""
    return {node.name: node for node in load_voter_files(folder, load).values()}


def load_voter_files(folder: Path, load: Callable[[Path], NodeConfig] = load_node) -> dict[Path, NodeConfig]:
    """Return the voters whose configuration is in a folder, by file.

    Raises:
        InputError: there is none, or they are of several clusters.
    """
    if folder.is_file():
        raise InputError(f"{folder}: expected the folder that contains the voter configuration, not a file")
    files = [file for file in sorted(folder.glob("*.toml")) if "voters" in TomlFile.read(file).table]
    nodes = {file: load(file) for file in files}
    if not nodes:
        raise InputError(
            f"{folder}: no voter configuration found; use the folder that `fencepost init` or `dev` made. If it is lost with"
            f" all voters, recreate it with --cluster-id (see {cite('docs/incidents/disaster-recovery.md')})"
        )
    if len({(node.cluster_id, *sorted(node.voters)) for node in nodes.values()}) > 1:
        raise InputError(f"{folder}: contains files of several clusters; use one folder per cluster")
    return nodes


def names_after_growth(name: str) -> list[str]:
    """Return the three voters that `grow` makes of a single one, which comes first."""
    second, third, *_ = (each for each in ("node1", "node2", "node3") if each != name)
    return [name, second, third]


def create_disks(
    folders: Mapping[str, Path], tables: Tables, cluster_id: str, generation: int, token_hex: Callable[[int], str]
) -> None:
    """Create all voters' data folders with new disk IDs and identical tables. Raises Unfit or OSError."""
    members = {name: token_hex(16) for name in folders}
    for name, folder in folders.items():
        folder.mkdir(mode=0o700)
        create_disk(folder, Identity(cluster_id, generation, name, members[name], members), tables)
