"""Kills a command before each rename, unlink, mkdir and rmdir: `python -m tests.support.kill_points FOLDER ARG…`.

Each run starts from a copy of FOLDER/before. The run in `whole` completes; the run in folder N is killed before its
Nth change.
"""

import os
import shutil
import subprocess
import sys
from itertools import count
from pathlib import Path

from fencepost.main import main
from tests.support.disks import mount_blank_disk
from tests.support.processes import ENVIRON

_CHANGES = {"os.rename", "os.remove", "os.mkdir", "os.rmdir"}
_KILLED = 9


def kill_at_each_change(home: Path, *argv: str) -> list[Path]:
    """Run a `fencepost` command once per kill point; return the folder that each kill left, in order."""
    line = [sys.executable, "-m", "tests.support.kill_points", str(home), *argv]
    subprocess.run(line, env=ENVIRON, check=True, timeout=120, stdout=subprocess.DEVNULL)
    return sorted((each for each in home.iterdir() if each.name.isdigit()), key=lambda each: int(each.name))


def _kill_before(change: int) -> None:
    """Exit this process immediately before its Nth directory change."""
    left = change

    def watch(event: str, _: tuple[object, ...]) -> None:
        """Count directory changes, and exit without cleanup at the chosen one."""
        nonlocal left
        left -= event in _CHANGES
        if left == 0:
            os._exit(_KILLED)

    sys.addaudithook(watch)


def _copy(source: Path, target: Path) -> None:
    """Copy a folder, with a new disk for each one that a test has mounted inside it."""
    for each in filter(Path.is_mount, source.rglob("*")):
        mount_blank_disk(target / each.relative_to(source))
    shutil.copytree(source, target, dirs_exist_ok=True)


def _run(home: Path, argv: list[str]) -> None:
    """Run the command to completion, then in forked children killed at change 1, 2, … until one survives."""
    _copy(home / "before", home / "whole")
    os.chdir(home / "whole")
    assert main(argv) == 0  # also imports every module before forking
    for change in count(1):
        folder = home / str(change)
        _copy(home / "before", folder)
        child = os.fork()
        if child == 0:
            os.chdir(folder)
            _kill_before(change)
            os._exit(main(argv))
        _, status = os.waitpid(child, 0)
        if os.waitstatus_to_exitcode(status) != _KILLED:
            folder.rename(home / "survived")
            return


if __name__ == "__main__":
    _run(Path(sys.argv[1]), sys.argv[2:])
