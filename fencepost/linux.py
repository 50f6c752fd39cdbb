"""Linux system calls that some Python builds lack, such as conda-forge's, which target older systems."""

import ctypes
import os
from functools import cache
from typing import Final

_MFD_CLOEXEC: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36
_PR_GET_CHILD_SUBREAPER: Final = 37
_PIDFD_SEND_SIGNAL: Final = 424  # called by number, because glibc has pidfd wrappers only since 2.36
_PIDFD_OPEN: Final = 434


@cache
def _libc() -> ctypes.CDLL:
    """Load the C library on first use, so that this module can be imported on Windows."""
    return ctypes.CDLL(None, use_errno=True)


def become_subreaper() -> bool:
    """Make this process the parent of its orphaned descendants; return False if the kernel refuses."""
    return bool(_libc().prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0)


def is_subreaper() -> bool:
    """Return whether this process adopts its orphaned descendants, other than by being PID 1."""
    flag = ctypes.c_int()
    _libc().prctl(_PR_GET_CHILD_SUBREAPER, ctypes.byref(flag), 0, 0, 0)
    return bool(flag.value)


def stop_being_subreaper() -> None:
    """Undo `become_subreaper`. The orphans adopted so far remain children of this process."""
    _libc().prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


def fdatasync(descriptor: int) -> None:
    """Make a file's data durable. macOS has only fsync, which does not flush the drive's own cache."""
    getattr(os, "fdatasync", os.fsync)(descriptor)


def memfd_create(name: str) -> int:
    """Return a close-on-exec descriptor of a new in-memory file. Raises OSError."""
    return _raise_on_errno(_libc().memfd_create(name.encode(), _MFD_CLOEXEC))


def pidfd_open(pid: int) -> int:
    """Return a close-on-exec descriptor of a process, which is immune to PID reuse. Raises OSError."""
    return _raise_on_errno(_libc().syscall(_PIDFD_OPEN, pid, 0))


def pidfd_send_signal(handle: int, number: int) -> None:
    """Send signal `number` to the process behind a pidfd. Raises OSError."""
    _raise_on_errno(_libc().syscall(_PIDFD_SEND_SIGNAL, handle, number, None, 0))


def _raise_on_errno(result: int) -> int:
    """Return a libc call's result; raise OSError from errno if it is negative."""
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
