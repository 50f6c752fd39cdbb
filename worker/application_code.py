"""Tells an application's own code from the libraries that it uses."""

import sys
from collections.abc import Collection
from contextlib import suppress
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from types import CodeType
from typing import Final

_INSTALLED: Final = ("/site-packages/", "/dist-packages/")


def is_application_code(module: str, code: CodeType, task_package: str) -> bool:
    """Return whether code is in the task's package, or outside the standard library, Fencepost and installed packages."""
    package = module.partition(".")[0]
    is_library = (
        package in sys.stdlib_module_names or package == "fencepost" or _is_installed(package, code.co_filename)
    )
    return package == task_package or not is_library


def is_application_package(package: str, task_packages: Collection[str]) -> bool:
    """Return whether a top-level package has tasks, was installed with one that has, or is in no installed distribution.

    It imports nothing. A package that cannot be found is taken for an optional library.
    """
    if package in sys.stdlib_module_names or package in {"fencepost", "__main__"}:
        return False
    if package in task_packages:
        return True
    if (file := _find_source(package)) is None:
        return False
    if not _is_installed(package, file):
        return True
    records = {_find_record(each, source) for each in task_packages if (source := _find_source(each))} - {None}
    return bool(records) and _find_record(package, file) in records


def _find_source(package: str) -> str | None:
    """Return a file of a top-level module or package. Any folder can be imported, but one without code is no package."""
    try:
        spec = find_spec(package)
    except ValueError:  # it is loaded, but not by the import system
        return None
    if spec is None:
        return None
    if spec.has_location:
        return spec.origin
    files = (file for folder in spec.submodule_search_locations or () for file in Path(folder).rglob("*.py"))
    return next(map(str, files), None)


@cache
def _is_installed(package: str, file: str) -> bool:
    """Return whether a file belongs to an installed distribution, including one from `pip install --target`."""
    return any(each in file for each in _INSTALLED) or _find_record(package, file) is not None


@cache
def _find_record(package: str, file: str) -> Path | None:
    """Return the RECORD of the distribution that installed a file."""
    path = Path(file)
    with suppress(OSError):
        for root in (each.parent for each in (path, *path.parents) if each.stem == package):
            entry = b"\n%s," % path.relative_to(root).as_posix().encode(errors="surrogateescape")
            for record in root.glob("*.dist-info/RECORD"):
                if entry in b"\n" + record.read_bytes():
                    return record
    return None
