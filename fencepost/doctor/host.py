"""Measures this host's ports, disks and limits, without lasting changes."""

import errno
import os
import socket
import tempfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from fencepost import linux
from fencepost.cluster.errors import Unfit
from fencepost.cluster.storage.disk_identity import lock_holder
from fencepost.config.address import Address
from fencepost.config.files import WorkerConfig
from fencepost.doctor.facts import Disk, Port
from fencepost.full_disk import available_bytes
from fencepost.process import host_limits
from fencepost.worker.ledger.copies import instance_folders
from fencepost.worker.protocol.kinds import DEFAULT_KINDS

SYNCS: Final = 20
MAX_SECRETS: Final = 10_000
_BLOCK: Final = bytes(4096)
_OTHERS: Final = 0o077
_FULL_ACCESS: Final = os.R_OK | os.W_OK | os.X_OK
_CONNECT_TIMEOUT_S: Final = 1.0


def port_state(address: Address) -> Port:
    """Return "elsewhere" if the host is not local, "taken" if the port accepts a connection, else "free".

    It connects, because binding the port could make a concurrent start fail.
    """
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    with socket.socket(family) as local:
        try:
            local.bind((address.host, 0))
        except OSError:
            return "elsewhere"
    with socket.socket(family) as client:
        client.settimeout(_CONNECT_TIMEOUT_S)
        return "free" if client.connect_ex((address.local.host, address.port)) else "taken"


def has_stopped(folder: Path, marker: str) -> bool:
    """Return whether a data directory was used before and is unlocked now; False if that is unknown.

    Args:
        marker: a file that the first start creates.
    """
    try:
        return (folder / marker).exists() and lock_holder(folder) is None
    except OSError:
        return False


def has_worker_stopped(data_dir: Path) -> bool:
    """As `has_stopped` for a standalone worker, unless an instance now runs in its data directory instead."""
    try:
        return has_stopped(data_dir, "ledger.db") and all(
            lock_holder(each) is None for each in instance_folders(data_dir)
        )
    except OSError:
        return False


def measure_disk(folder: Path, mono_s: Callable[[], float]) -> Disk:
    """Measure free space and fsync latency, using an anonymous temporary file.

    An OSError is returned in `error`, except that a full disk or quota is reported as no free space.
    """
    try:
        free_bytes = available_bytes(folder)
        with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
            syncs_s = tuple(_time_fdatasync(file.fileno(), mono_s) for _ in range(SYNCS))
    except OSError as error:
        if error.errno in {errno.ENOSPC, errno.EDQUOT}:
            return Disk(folder=folder)
        return Disk(folder=folder, error=error.strerror or type(error).__name__)
    return Disk(folder=folder, free_bytes=free_bytes, syncs_s=syncs_s)


def _time_fdatasync(descriptor: int, mono_s: Callable[[], float]) -> float:
    """Write one block and return the seconds that its fdatasync takes."""
    os.write(descriptor, _BLOCK)
    started_s = mono_s()
    linux.fdatasync(descriptor)
    return mono_s() - started_s


def find_unwritable_output(data_dir: Path) -> str | None:
    """Describe the first directory under a worker's `output` in which it cannot store job output, if any.

    Root can write anywhere, so permissions are then judged for the owner of `data_dir`, who runs the worker.
    """
    root = folder = data_dir / "output"
    try:
        owner = data_dir.stat()
        for folder in [root, *sorted(filter(Path.is_dir, root.iterdir()))]:
            found = folder.stat()
            shift = 6 if found.st_uid == owner.st_uid else 3 if found.st_gid == owner.st_gid else 0
            is_denied = (
                os.geteuid() == 0 and owner.st_uid != 0 and found.st_mode >> shift & _FULL_ACCESS != _FULL_ACCESS
            )
            if is_denied or not os.access(folder, _FULL_ACCESS):
                return f"the worker's user cannot write to {folder}"
        return None if available_bytes(root) else f"{root} has no free space"
    except FileNotFoundError:  # the worker creates and prunes these directories
        return None
    except OSError as error:
        return f"{folder} cannot be used ({error.strerror})"


def connections_per_listener(data_dir: Path) -> int:
    """Return the limit of the voter that is running in `data_dir`, or else of one started by this process."""
    with suppress(OSError):
        if (pid := lock_holder(data_dir)) and (pool := host_limits.connection_pool_of(pid)):
            return pool.per_listener
    return host_limits.reserve_connection_pool().per_listener


def check_limits(config: WorkerConfig) -> str | None:
    """Raise the soft open file limit as a worker would; return why the limits fall short, or None."""
    try:
        host_limits.ensure_limits(config.slots, DEFAULT_KINDS if config.serves is None else config.serves)
    except Unfit as error:
        return str(error)
    return None


def exposed_secrets(folder: Path) -> tuple[Path, ...]:
    """Return up to `MAX_SECRETS` secret files that other users can access."""
    return tuple(sorted(islice(_exposed_files(folder), MAX_SECRETS)))


def _exposed_files(folder: Path) -> Iterator[Path]:
    """Yield the files in the folder's direct subfolders that other users can access."""
    for path in folder.glob("*/*"):
        try:
            if path.is_file() and path.stat().st_mode & _OTHERS:
                yield path
        except OSError:  # gone meanwhile
            continue
