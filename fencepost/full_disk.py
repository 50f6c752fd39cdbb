"""Measures free space, and recognizes a full disk after a failed write, which SQLite may report as "disk I/O error"."""

import os
from pathlib import Path
from typing import Final

_FULL_BYTES: Final = 1 << 20  # a failed write may leave a few blocks free


def available_bytes(folder: Path | str) -> int:
    """Return the space that unprivileged users can still use on a directory's file system. Raises OSError."""
    found = os.statvfs(folder)
    return found.f_bavail * found.f_frsize


def full_disk_advice(folder: Path) -> str | None:
    """Return the problem and its fix if the directory's file system has no space or no inodes left; else None."""
    try:
        found = os.statvfs(folder)
    except OSError:
        return None
    free_bytes = found.f_bavail * found.f_frsize
    if found.f_blocks and free_bytes < _FULL_BYTES:  # some file systems report no sizes
        left = f"{free_bytes >> 10} KiB"
    elif found.f_files and not found.f_favail:
        left = "no inodes"
    else:
        return None
    return f"disk full: {left} free on the file system of {folder}; free disk space by deleting other files"
