"""Checks of the SQLite library and the kernel, shared by `init`, startup and `doctor`."""

import platform
import sqlite3
from typing import Final

from fencepost.errors import Failure
from fencepost.manual import cite

MIN_SQLITE: Final = (3, 37, 0)
"""The first version with STRICT tables, which voters use."""


def sqlite_problem() -> str | None:
    """Return why a voter cannot use this Python's SQLite, and the fix; None if it can."""
    if sqlite3.sqlite_version_info >= MIN_SQLITE:
        return None
    return (
        f"this Python uses SQLite {sqlite3.sqlite_version}, but voters need {'.'.join(map(str, MIN_SQLITE))} or newer;"
        " install Fencepost with a Python that includes its own SQLite, such as conda-forge's"
        f" (see {cite('docs/reference/system-requirements.md')})"
    )


def require_sqlite() -> None:
    """Raise Failure if SQLite is too old to create or open a voter's data folder."""
    if (problem := sqlite_problem()) is not None:
        raise Failure(problem)


def kernel_warning() -> str | None:
    """Return the unmet kernel requirement and its fix; None if all are met or this is not Linux.

    It probes instead of comparing versions, because distributions backport system calls and sandboxes block them.
    """
    if platform.system() != "Linux":
        return None
    from fencepost.worker.engine.linux.host import has_pidfd  # noqa: PLC0415 - Linux only

    if has_pidfd():
        return None
    return (
        f"pidfd_open is unavailable on this kernel ({platform.release()}), so workers signal jobs by PID, with a small"
        " risk of hitting a reused PID; use Linux 5.3 or newer, and allow the call in any seccomp profile"
    )
