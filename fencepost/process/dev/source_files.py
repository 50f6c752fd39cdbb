"""Finds an application's Python files, for `fencepost dev` to watch."""

import os
import sys
import sysconfig
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeAlias

_INSTALLED: Final = frozenset({"site-packages", "dist-packages"})

Versions: TypeAlias = dict[str, tuple[int, ...]]
"""By path, a value that changes whenever the file is saved."""


def imported_folders() -> list[str]:
    """Return the folders of this process's modules, except those of Python, Fencepost and installed distributions."""
    found = set[Path]()
    for name, module in sys.modules.copy().items():
        if name == "__main__" or name.partition(".")[0] == "fencepost":
            continue
        with suppress(AttributeError, KeyError, TypeError):  # it has no file
            attributes = object.__getattribute__(module, "__dict__")  # does not load a lazy module
            found.update(map(Path, attributes.get("__path__") or [Path(attributes["__file__"]).parent]))
    return _without_installed(found)


def search_folders() -> list[str]:
    """Return the folders in which a new process would look for the application's modules."""
    return _without_installed(map(Path, ["", *sys.path]))


def _without_installed(folders: Iterable[Path]) -> list[str]:
    stdlib = sysconfig.get_path("stdlib")
    own = [each for each in folders if _INSTALLED.isdisjoint(each.parts) and not each.is_relative_to(stdlib)]
    return [str(each.absolute()) for each in own]


def scan_sources(folders: Iterable[str]) -> Versions:
    """Return the Python files in these folders and in the packages below them, which a task may import only later."""
    versions: Versions = {}
    pending, seen = [*folders], set[str]()
    while pending:
        if (folder := pending.pop()) in seen:
            continue
        seen.add(folder)
        with suppress(OSError), os.scandir(folder) as entries:
            for each in entries:
                with suppress(OSError):  # deleted meanwhile
                    if each.name.endswith(".py") and not each.name.startswith("."):  # editors hide their own files
                        stat = each.stat()
                        versions[each.path] = stat.st_mtime_ns, stat.st_size, stat.st_ino
                    elif each.is_dir(follow_symlinks=False) and Path(each.path, "__init__.py").exists():
                        pending.append(each.path)
    return versions
