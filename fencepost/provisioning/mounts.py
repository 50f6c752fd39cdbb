"""Recognizes the folders that give access to a separate disk: mount points and symbolic links."""

import os
import re
from pathlib import Path
from typing import Final

LOST_AND_FOUND: Final = "lost+found"
_MOUNT_TABLE: Final = Path("/proc/self/mountinfo")
_MOUNT_POINT_FIELD: Final = 4


def is_anchored(folder: Path) -> bool:
    """Return whether a folder must stay where it is, so that only its contents can be replaced.

    A mount point cannot be renamed. A link can, but its successor would be on another disk.
    """
    return folder.is_dir() and (folder.is_symlink() or _is_mount_point(folder))


def _is_mount_point(folder: Path) -> bool:
    if os.path.ismount(folder):
        return True
    # A bind mount can have its parent's device, and then only the kernel's table shows it.
    try:
        lines = _MOUNT_TABLE.read_bytes().split(b"\n")
    except OSError:  # not Linux
        return False
    path = os.fsencode(os.path.realpath(folder))
    escaped = re.sub(rb"[ \t\n\\]", lambda found: b"\\%03o" % ord(found[0]), path)
    return any(line.split(b" ")[_MOUNT_POINT_FIELD] == escaped for line in lines if line)


def has_only_blank_disks(folder: Path) -> bool:
    """Return whether a folder is an empty disk, or contains such disks and nothing else. Raises OSError."""
    if not folder.is_dir():
        return False
    entries = [each for each in folder.iterdir() if each.name != LOST_AND_FOUND]
    if not entries:
        return is_anchored(folder)
    return all(map(has_only_blank_disks, entries))


def give_to_owner(path: Path, folder: Path) -> None:
    """As root, give a path to the owner of `folder`. The voter's unit does that too, but follows no links."""
    if os.geteuid() == 0:
        owner = folder.stat()
        os.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)
