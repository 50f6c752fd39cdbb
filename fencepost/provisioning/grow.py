"""`fencepost grow`: converts a stopped one-voter cluster to three voters, keeping all its data.

New files are staged inside the voter's data folder. Renaming the staging folder to `grown` is the commit point: the old
voter can never start again, and only moving the staged files into place remains. A `grow` interrupted before that point
has changed nothing; one interrupted after it is completed by the next.

Workers keep their folders, ledgers and running commands. Only their configuration changes.
"""

import glob
import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from fencepost.cluster.snapshot.lone_voter import fully_applied_tables
from fencepost.cluster.storage.disk_identity import GROWN, FolderLock, check_identity, read_identity, require_disk
from fencepost.cluster.storage.disk_space import LOW_BYTES, free_space_probe
from fencepost.cluster.storage.raft_db_schema import FILE_NAME as RAFT
from fencepost.config.address import HIGHEST_PORT
from fencepost.config.files import NodeConfig
from fencepost.config.layout import CA, CA_KEY
from fencepost.config.toml_file import TomlFile
from fencepost.errors import Failure, InputError
from fencepost.fsync import sync_file, sync_folder
from fencepost.provisioning.atomic_files import replace_file, require_unused_path, write_new
from fencepost.provisioning.data_dirs import LEAVING, install, is_vacant, move_aside, require_replaceable, workspace
from fencepost.provisioning.grown_config import GrownConfig, Placement
from fencepost.provisioning.init import write_certificates
from fencepost.provisioning.mounts import is_anchored
from fencepost.provisioning.remote_access import follow_voter
from fencepost.provisioning.requirements import require_sqlite
from fencepost.provisioning.voter_folders import create_disks, load_voter_files, load_voters, names_after_growth
from fencepost.runner.checkpoint.apply.machine import Checkpoint

_DRAFT: Final = ".growing"
_FILES: Final = "files"
"""In `grown`: files for the cluster folder. Removed last, so its presence marks an unfinished `grow`."""
_OWN: Final = "own"
"""In `grown`: the original voter's new data folder."""
_COPIED: Final = ".copied"
"""In `grown`: the suffix of another voter's folder, once its own disk has a complete copy."""


@dataclass(frozen=True, slots=True)
class Host:
    """The clock, randomness and port probe that `grow` uses.

    Attributes:
        token_hex: like `secrets.token_hex`.
        is_port_free: whether a port can be bound.
    """

    now_ms: int
    token_hex: Callable[[int], str]
    is_port_free: Callable[[int], bool]


def grow(folder: Path, hosts: Sequence[tuple[str, str]], host: Host) -> str:
    """Convert one voter to three, or resume an interrupted conversion. Return instructions for the operator.

    Args:
        folder: the cluster folder created by `init`, `dev` or `up`.
        hosts: (voter name, host) pairs; empty if all voters stay on this machine.

    Raises:
        InputError, Failure, Unfit: either nothing has changed, or the message asks to repeat the command.
    """
    require_sqlite()
    node = None
    if (interrupted := _find_interrupted(folder)) is not None:
        data_dir, old = interrupted
    else:
        node = _load_only_voter(folder)
        data_dir = old = node.data_dir
    lock = FolderLock.take(data_dir if is_anchored(data_dir) else old)
    try:
        if node is not None:
            with _os_errors_as_failure("nothing has changed"):
                _stage_and_commit(folder, node, _place_voters(node, hosts, host), host)
        with _os_errors_as_failure("repeat `fencepost grow` after fixing this"):
            _install_staged(old / GROWN, folder, data_dir)
    finally:
        lock.release()
    notes = [_next_steps(folder, data_dir)]
    own = next(file for file, voter in load_voter_files(folder).items() if voter.data_dir == data_dir)
    follow_voter(own, notes.append)
    return "\n".join(notes)


def _find_interrupted(folder: Path) -> tuple[Path, Path] | None:
    """Return the original and current path of the old data folder, if a `grow` stopped after its commit point."""
    for path in sorted(folder.glob("*.toml")):
        table = TomlFile.read(path).table
        if "voters" in table and isinstance(table.get("data_dir"), str):
            data_dir = folder.absolute() / table["data_dir"]
            moved = sorted(workspace(data_dir).glob(f"{glob.escape(data_dir.name)}.old-*"))
            for old in (data_dir, data_dir / LEAVING, *moved):
                if (old / GROWN / _FILES).exists() and not _is_superseded(old, data_dir):
                    return data_dir, old
    return None


def _is_superseded(old: Path, data_dir: Path) -> bool:
    """Return whether another command, such as `restore`, has moved an unfinished `grow` aside and replaced it."""
    is_replaced = (data_dir / RAFT).exists() if is_anchored(data_dir) else data_dir.exists()
    is_still_staged = (old / GROWN / _OWN / RAFT).exists()
    return old != data_dir and is_replaced and is_still_staged


def _load_only_voter(folder: Path) -> NodeConfig:
    """Return the cluster's only voter. Raises Failure if it has several, and Unfit if the data folder is missing."""
    node, *others = load_voters(folder).values()
    if others or len(node.voters) > 1:
        raise Failure(
            f"{folder}: this cluster has {len(node.voters)} voters already; only a one-voter cluster can grow"
        )
    require_disk(node.data_dir)
    return node


@contextmanager
def _os_errors_as_failure(advice: str) -> Iterator[None]:
    """Re-raise an OSError as a Failure that gives the path, the cause and `advice`."""
    try:
        yield
    except OSError as error:
        raise Failure(f"{error.filename}: {error.strerror}; {advice}") from error


def _place_voters(node: NodeConfig, hosts: Sequence[tuple[str, str]], host: Host) -> dict[str, Placement]:
    """Name the new voters, and choose a host and a non-overlapping port offset for each of the three.

    Without `hosts`, it probes this machine for free ports. Raises InputError unless `hosts` names all or none.
    """
    names = names_after_growth(node.name)
    if hosts and sorted(name for name, _ in hosts) != sorted(names):
        raise InputError(f"--host: name each of {', '.join(names)} once, or none if all stay on this machine")
    ports = {address.port for address in node.listen.addresses.values()}
    taken, offsets = set(ports), [0]
    for offset in range(1, HIGHEST_PORT - max(ports) + 1):
        wanted = {port + offset for port in ports}
        if not wanted & taken and (hosts or all(map(host.is_port_free, wanted))):
            taken |= wanted
            offsets.append(offset)
            if len(offsets) == len(names):
                break
    else:
        raise Failure(f"no ports above {max(ports)} are free for two more voters; give {node.name} lower ones")
    return {name: Placement(dict(hosts).get(name), offset) for name, offset in zip(names, offsets, strict=True)}


# ---- before the commit point: nothing changes


def _stage_and_commit(folder: Path, node: NodeConfig, placements: Mapping[str, Placement], host: Host) -> None:
    """Stage all new files in the old voter's data folder, then commit, which retires that folder permanently.

    It stages three data folders, the configuration files and any new certificates. One rename is the commit.
    """
    identity = read_identity(node.data_dir)
    check_identity(identity, node.data_dir, name=node.name, cluster_id=node.cluster_id, members=node.voters.keys())
    others = placements.keys() - {node.name}
    new_dirs = [node.data_dir.with_name(name) for name in sorted(others)]
    require_replaceable(node.data_dir, new_dirs)
    for new_dir in new_dirs:
        require_unused_path(new_dir, "grow")
    files = [TomlFile.read(path) for path in sorted(folder.glob("*.toml"))]
    (own,) = (file for file in files if "voters" in file.table)
    growth = GrownConfig(node, own, placements)
    new = [*(f"{name}.toml" for name in others), *((CA, CA_KEY) if growth.enables_tls else ())]
    for name in new:
        if (folder / name).exists():
            raise Failure(f"{folder / name}: already exists; grow overwrites nothing, so move it away")
    draft = node.data_dir / _DRAFT
    shutil.rmtree(draft, ignore_errors=True)  # left by an interrupted `grow`
    try:
        tables = fully_applied_tables(node.data_dir, identity, Checkpoint(node.cluster_id))
        draft.mkdir(mode=0o700)
        disks = {name: draft / (_OWN if name == node.name else name) for name in placements}
        create_disks(disks, tables, node.cluster_id, identity.generation, host.token_hex)
        _require_space_for_copies(draft / _OWN, node.data_dir, new_dirs)
        (draft / _FILES / "credentials").mkdir(mode=0o700, parents=True)
        for name, text in _config_texts(growth, files).items():
            write_new(draft / _FILES / name, text, 0o644)
        if growth.enables_tls:
            workers = [file.table["name"] for file in files if "admission_urls" in file.table]
            write_certificates(draft / _FILES, node.cluster_id, workers, host.now_ms)
        for directory, _, _ in os.walk(draft):
            sync_folder(Path(directory))
        draft.rename(node.data_dir / GROWN)
    finally:
        shutil.rmtree(draft, ignore_errors=True)  # gone by now if it was renamed


def _needs_copy(data_dir: Path, new_dir: Path) -> bool:
    """Return whether a folder staged in `data_dir` may be on another disk than its destination."""
    return is_anchored(data_dir) or is_anchored(new_dir)


def _require_space_for_copies(staged: Path, data_dir: Path, new_dirs: Sequence[Path]) -> None:
    """Raise Failure if a disk would fill up after the commit point. Each copy is as large as `staged`."""
    size = sum(file.stat().st_size for file in staged.iterdir())
    folders = [workspace(each) for each in new_dirs if _needs_copy(data_dir, each)]
    devices = [folder.stat().st_dev for folder in folders]
    for folder, device in zip(folders, devices, strict=True):
        needed = size * devices.count(device) + LOW_BYTES
        if (free := free_space_probe(folder)()) < needed:
            raise Failure(
                f"{folder}: {free >> 20} MiB are free, and the new voters take {needed >> 20} MiB; free disk space and"
                " retry. Nothing was changed"
            )


def _config_texts(growth: GrownConfig, files: Iterable[TomlFile]) -> dict[str, str]:
    texts = {f"{name}.toml": growth.voter_text(name) for name in growth.placements if name != growth.node.name}
    for file in files:
        if file is growth.file:
            texts[file.path.name] = growth.voter_text(growth.node.name)
        elif "admission_urls" in file.table:
            texts[file.path.name] = growth.worker_text(file)
        elif "management_urls" in file.table:
            texts[file.path.name] = growth.client_text(file)
    return texts


# ---- after the commit point: every step is idempotent


def _install_staged(grown: Path, folder: Path, data_dir: Path) -> None:
    """Move the staged files into place, the original voter's new data folder last. Idempotent.

    It overwrites the configuration files in `folder`, and keeps the old data folder as `NAME.old-N`.
    """
    sync_folder(grown.parent)
    for part in sorted(grown.iterdir()):
        if part.name not in {_OWN, _FILES}:
            _install_other_voter(part, data_dir)
    for directory, _, names in os.walk(grown / _FILES, topdown=False):  # credentials before the files that use them
        for name in names:
            file = Path(directory, name)
            target = folder / file.relative_to(grown / _FILES)
            mode = (target if target.exists() else file).stat().st_mode & 0o777
            replace_file(target, file.read_text(encoding="utf-8"), mode)
            file.unlink()
    if (grown / _OWN).exists():
        if grown.parent in {data_dir, data_dir / LEAVING}:
            grown = move_aside(data_dir) / GROWN
        install(grown / _OWN, data_dir, "grow")
    shutil.rmtree(grown / _FILES)
    sync_folder(grown)


def _install_other_voter(staged: Path, data_dir: Path) -> None:
    """Move a new voter's folder beside `data_dir`, by way of a copy if that may be another disk. Idempotent."""
    new_dir = data_dir.with_name(staged.name.removesuffix(_COPIED))
    draft = workspace(new_dir) / f".{new_dir.name}.grow"
    if staged.suffix != _COPIED:
        if not _needs_copy(data_dir, new_dir):
            install(staged, new_dir, "grow")
            return
        if not is_vacant(new_dir):
            raise Failure(f"{new_dir}: is in use, and grow overwrites nothing; empty it and repeat `fencepost grow`")
        _copy_durably(staged, draft)
        # Recorded before the copy can start: a second copy would be the same voter without its votes.
        staged = staged.rename(staged.with_suffix(_COPIED))
        sync_folder(staged.parent)
    if draft.exists():
        install(draft, new_dir, "grow")
    shutil.rmtree(staged)


def _copy_durably(source: Path, target: Path) -> None:
    shutil.rmtree(target, ignore_errors=True)  # left by an interrupted `grow`
    target.mkdir(mode=0o700)
    for file in source.iterdir():
        shutil.copy(file, target)
        sync_file(target / file.name)
    sync_folder(target)
    sync_folder(target.parent)


def _next_steps(folder: Path, data_dir: Path) -> str:
    """Read the voters' configuration and return the summary and instructions to print after `grow`."""
    nodes = load_voters(folder)
    own = next(node for node in nodes.values() if node.data_dir == data_dir)
    hosts = {name: urlsplit(url).hostname or "" for name, url in own.voters.items()}
    lines = [f"{own.name} has grown into {', '.join(hosts)}, keeping all its data", "next:"]
    if len(set(hosts.values())) == 1:
        return "\n".join([*lines, "  start them: `fencepost dev` and `up` run all three"])
    others = {name: host for name, host in hosts.items() if name != own.name}
    if own.tls is not None and own.tls.admission:
        config = folder / "operator.toml"
        moves = [f"  start {own.name}, and invite the others; the first election needs all three:"] + [
            f"    fencepost voter invite {name} --config {config} | ssh {host} fencepost join /etc/fencepost --start"
            for name, host in others.items()
        ]
    else:
        moves = [
            f"  move {name}.toml and {nodes[name].data_dir} to {host}, and copy the other TOML files and credentials"
            for name, host in others.items()
        ] + ["  start all three voters: the first election needs each of them"]
    return "\n".join(
        [
            *lines,
            f"  in your firewall, allow the voters to connect to {', '.join(own.voters.values())}",
            f"  and the workers to {', '.join(own.admission_urls)}",
            *moves,
        ]
    )
