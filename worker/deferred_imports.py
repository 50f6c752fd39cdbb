"""Completes an application's registrations, by importing the modules that it or its framework has left for later."""

import inspect
import sys
from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec
from types import LazyImportType, ModuleType
from typing import Final

from fencepost.worker.application_code import is_application_package
from fencepost.worker.task import registered

_importers: Final[dict[Callable[..., None], None]] = {}


class AllImportsLazy(RuntimeError):
    """Python makes every import lazy, so a worker would load its own code late, and could mix two releases."""


def defer_import(importer: Callable[..., None]) -> None:
    """Register a function that imports a framework's task modules. Only `run_deferred_imports` calls it."""
    _importers[importer] = None


def run_deferred_imports(*, is_embedded: bool = False) -> None:
    """Import the task modules that frameworks know of, then `load_lazy_imports`. For processes that run or apply tasks.

    Args:
        is_embedded: import only what is safe inside the application. A later call imports the rest.
    """
    for importer in tuple(_importers):
        importer(is_embedded=is_embedded)
        if not is_embedded:
            _importers.pop(importer, None)
    load_lazy_imports()


def load_lazy_imports(*task_modules: str) -> None:
    """Import the application's own modules that were imported lazily, and then theirs. Libraries stay lazy.

    The names stay unresolved, so each still gets the value that it has at its first use.

    Args:
        task_modules: belong to the application even if they are installed and define no task themselves.

    Raises:
        AllImportsLazy: see there.
        Exception: whatever an eager import would.
    """
    loaded = set[str]()
    while True:
        if sys.get_lazy_imports() == "all":
            raise AllImportsLazy(
                "tasks cannot be loaded while every import is lazy;"
                ' remove PYTHON_LAZY_IMPORTS, -X lazy_imports or sys.set_lazy_imports("all")'
            )
        if not (names := _lazy_names_in_application(task_modules) - loaded):
            return
        for name in sorted(names):  # Python does not keep their order, and hooks must nest alike in every process
            _load(name)
        loaded |= names


def _lazy_names_in_application(task_modules: tuple[str, ...]) -> set[str]:
    """Return the full names of the application's modules, and of their members, that lazy imports have yet to load."""
    defining = (str(getattr(inspect.unwrap(each), "__module__", "")) for each in [*registered().values()])
    task_packages = {*map(_package_of, (*task_modules, *defining))}
    names = sys.lazy_modules.copy()
    packages = {each for each in {*map(_package_of, names)} if is_application_package(each, task_packages)}
    return {each for each in names if _package_of(each) in packages}


def _package_of(name: str) -> str:
    return name.partition(".")[0]


def _load(name: str) -> None:
    """Import a module, or check that its parent has a member of that name."""
    parent_name, _, member = name.rpartition(".")
    if not parent_name:
        _import(name)
        return
    parent = _import(parent_name)
    if member in vars(parent) and not _is_lazy(vars(parent)[member]):
        return
    if name in sys.modules or (hasattr(parent, "__path__") and find_spec(name)):
        _import(name)
    elif not (member in vars(parent) or _is_initializing(parent) or hasattr(parent, member)):
        raise ImportError(f"cannot import name {member!r} from {parent_name!r}, which a lazy import asks for")


def _import(name: str) -> ModuleType:
    """Import a module, which would replace the export of a package that has `lazy from .render import render`."""
    parent_name, _, member = name.rpartition(".")
    members = vars(_import(parent_name)) if parent_name else {}
    export = members.get(member)
    module = import_module(name)
    if _is_lazy(export):
        members[member] = export
    return module


def _is_lazy(value: object) -> bool:
    return type(value) is LazyImportType  # `isinstance` would evaluate a proxy, such as Django's settings


def _is_initializing(module: ModuleType) -> bool:
    """Return whether a module's top-level code is still running, as when it starts an embedded worker."""
    return getattr(module.__spec__, "_initializing", False)
