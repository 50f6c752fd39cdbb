"""Confirms that the process which called a task has exited.

That process holds a lock on one byte of a directory. A worker locks its ledger's directory, and names the lock in each
receipt. An isolated task locks its output directory, and names the lock in a file there.

The kernel drops a lock only once the last thread is gone. Unlike a PID, it means the same in every container, and is
not reused. Unlike the ledger's lock, it is not released when a worker fails inside a process that lives on.

It says nothing about the task's subprocesses, so it is no proof of stop (`ledger/recovery.py`).
"""

import fcntl
import os
import secrets
import struct
from contextlib import suppress
from pathlib import Path
from typing import Final

from fencepost.worker.engine.linux import host
from fencepost.worker.engine.tracked_work import forks

_FLOCK: Final = struct.Struct("hhqqi0q")  # the type, whence, start, length and PID of fcntl(2)
_OPEN_FLAGS: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
NAME_FILE: Final = "process_lock"

_held: Final[dict[ProcessLock, int]] = {}
"""The descriptor of each lock. It keeps the object alive, so that a forked child closes its copy."""


class ProcessLock:
    """This process's lock in a directory.

    Attributes:
        name: the directory's identity and the byte; "" while the lock is not held.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.name = ""

    def acquire(self) -> None:
        """Hold the lock until `release` or the exit. Where that is not supported, the exit cannot be confirmed."""
        if not host.IS_LINUX:
            return
        offset = secrets.randbits(62)
        try:
            _held[self] = descriptor = os.open(self._folder, _OPEN_FLAGS)
            forks.close_in_children(self, ProcessLock.release)
            # The lock belongs to this descriptor. A classic one would be lost when any other to the directory is closed.
            fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, offset, 1, 0))
            self.name = f"{_identify(descriptor)}/{offset}"
        except OSError:
            self.release()

    def release(self) -> None:
        """Close the descriptor. Call it only in a forked child, or once every call under this lock has an outcome."""
        self.name = ""
        if (descriptor := _held.pop(self, None)) is not None:
            os.close(descriptor)


def hold_for_task(folder: Path) -> None:
    """Lock an isolated task's directory until this process exits. If that fails, `has_task_exited` stays False."""
    lock = ProcessLock(folder)
    lock.acquire()
    if not lock.name:
        return
    with suppress(OSError):
        # A task that calls exec is still running.
        os.set_inheritable(_held[lock], True)  # noqa: FBT003 - positional-only
        (folder / NAME_FILE).write_bytes(f"{lock.name}\n".encode())


def has_task_exited(folder: Path) -> bool:
    """Return whether the process that called `hold_for_task` has definitely exited."""
    try:
        line = (folder / NAME_FILE).read_bytes().decode("ascii", errors="replace")
    except OSError:
        return False
    # A partly written name would denote another byte, which is free.
    is_complete = line.endswith("\n")
    return is_complete and has_holder_exited(folder, line.removesuffix("\n"))


def has_holder_exited(folder: Path, name: str) -> bool:
    """Return whether the kernel that granted the named lock confirms that nobody holds it. False proves nothing."""
    directory, _, offset = name.rpartition("/")
    if not host.IS_LINUX or not offset.isdecimal():
        return False
    with suppress(OSError, ValueError, struct.error):  # the last two for an offset that is out of range
        descriptor = os.open(folder, _OPEN_FLAGS)
        try:
            if _identify(descriptor) != directory:
                return False  # a copy of the directory has no locks, and neither has another host's view of it
            wanted = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, int(offset), 1, 0)
            conflict: int = _FLOCK.unpack(fcntl.fcntl(descriptor, fcntl.F_OFD_GETLK, wanted))[0]
        finally:
            os.close(descriptor)
        return conflict == fcntl.F_UNLCK
    return False


def _identify(descriptor: int) -> str:
    """Return a directory's identity. The kernel gives it to no other while the holder has the directory open."""
    status = os.fstat(descriptor)
    return f"{host.boot_id()}/{status.st_dev}/{status.st_ino}"
