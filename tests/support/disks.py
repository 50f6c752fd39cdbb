"""Real mounts, in a private mount namespace. They need root."""

import ctypes
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp

import pytest

LAYOUTS = ("mount", "bind mount", "link", "link to a mount")
_CLONE_FS = 0x200
_CLONE_NEWNS = 0x20000


@contextmanager
def private_mounts() -> Iterator[None]:
    """Move this process to a new mount namespace. Its mounts vanish with it, even if the process is killed."""
    libc, cwd = ctypes.CDLL(None), Path.cwd()
    with Path("/proc/self/ns/mnt").open("rb") as original:
        if libc.unshare(_CLONE_NEWNS) != 0:
            pytest.skip("cannot create a mount namespace")
        try:
            mount("--make-rprivate", "/")
            yield
        finally:
            assert libc.unshare(_CLONE_FS) == 0  # from threads that were started meanwhile, as setns requires
            assert libc.setns(original.fileno(), _CLONE_NEWNS) == 0
            os.chdir(cwd)


def mount(*arguments: str | Path) -> None:
    subprocess.run(["mount", "--no-mtab", *arguments], check=True)


def mount_blank_disk(folder: Path, size: str = "2g") -> None:
    """Mount a file system that looks like a new ext4."""
    folder.mkdir(parents=True, exist_ok=True)
    mount("-t", "tmpfs", "-o", f"size={size},mode=755", "disk", folder)
    (folder / "lost+found").mkdir(mode=0o700)


def move_to_disk(folder: Path, layout: str, home: Path) -> Path:
    """Give a folder, which may be missing, a disk in one of `LAYOUTS`. Return that disk's own path under `home`."""
    disk = Path(mkdtemp(prefix="disk-", dir=home))
    if layout in {"mount", "link to a mount"}:
        mount_blank_disk(disk)
    folder.mkdir(parents=True, exist_ok=True)
    for each in sorted(folder.iterdir()):
        shutil.move(each, disk)
    if layout.startswith("link"):
        folder.rmdir()
        folder.symlink_to(disk)
    else:
        mount("--bind", disk, folder)
    return disk
