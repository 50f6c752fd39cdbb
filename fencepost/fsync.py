"""fsync for files and directories. Callers handle `OSError`."""

import os
import sys
from pathlib import Path


def sync_file(path: Path) -> None:
    """Fsync an existing file, but not its directory entry."""
    _sync(path, os.O_RDWR)


def sync_folder(folder: Path) -> None:
    """Make a directory's entries durable. Windows cannot open a directory."""
    if sys.platform != "win32":
        _sync(folder, os.O_RDONLY)


def _sync(path: Path, flags: int) -> None:
    """Open a path with `flags`, fsync it and close it."""
    descriptor = os.open(path, flags)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
