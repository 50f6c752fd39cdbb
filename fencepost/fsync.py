"""fsync for files and directories. Callers handle `OSError`."""

import os
import sys
import tempfile
from pathlib import Path


def sync_file(path: Path) -> None:
    """Fsync an existing file, but not its directory entry."""
    _sync(path, os.O_RDWR)


def sync_folder(folder: Path) -> None:
    """Make a directory's entries durable. Windows cannot open a directory."""
    if sys.platform != "win32":
        _sync(folder, os.O_RDONLY)


def replace_private_file(path: Path, content: bytes) -> None:
    """Atomically replace a file with a synced one of mode 0600. Its directory entry is not synced."""
    descriptor, draft = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(descriptor)
        Path(draft).replace(path)
    finally:
        Path(draft).unlink(missing_ok=True)


def _sync(path: Path, flags: int) -> None:
    """Open a path with `flags`, fsync it and close it."""
    descriptor = os.open(path, flags)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
