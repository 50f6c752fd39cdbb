"""Confirms that the process which called an in-process task has exited.

That process holds a lock on one byte of its ledger's directory, and each receipt names the lock. The kernel drops it
only once the last thread is gone. Unlike a PID, it means the same in every container, and is not reused. Unlike the
ledger's lock, it is not released when a worker fails inside a process that lives on.

It says nothing about the task's subprocesses, so it is no proof of stop (`ledger/recovery.py`).
"""

import fcntl
import os
import secrets
import struct
from contextlib import suppress
from pathlib import Path
from typing import Final

from fencepost.worker.engine import forks, host

_FLOCK: Final = struct.Struct("hhqqi0q")  # the type, whence, start, length and PID of fcntl(2)
_OPEN_FLAGS: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC

_held: Final[dict["ProcessLock", int]] = {}
"""The descriptor of each lock. It keeps the object alive, so that a forked child closes its copy."""


class ProcessLock:
    """This process's lock in a ledger's directory.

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


def has_holder_exited(folder: Path, name: str) -> bool:
    """Return whether the kernel that granted the named lock confirms that nobody holds it. False proves nothing."""
    directory, _, offset = name.rpartition("/")
    if not host.IS_LINUX or not offset.isdecimal():
        return False
    with suppress(OSError):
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
