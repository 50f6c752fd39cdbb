"""Discovers Python tasks in named modules and in the entry points of installed packages."""

import os
import sys
import traceback
from collections.abc import Callable, Iterable, Mapping
from importlib import import_module
from importlib.metadata import entry_points
from pathlib import Path
from typing import Final

from fencepost.errors import InputError
from fencepost.process.worker.green_threads import LATE_PATCH_FIX, has_patched_threads
from fencepost.worker import deferred_imports
from fencepost.worker.engine.python_tasks.signature import Signature, signatures
from fencepost.worker.errors import port_fix
from fencepost.worker.task import registered
from fencepost.worker.task_logger import task_logger

GROUP: Final = "fencepost.tasks"
"""Entry points of this group name modules with tasks."""
DJANGO_APP: Final = "fencepost.django"
"""As a task module, it stands for the Django project of `DJANGO_SETTINGS_MODULE`."""
_DJANGO_FIX: Final = (
    f"set DJANGO_SETTINGS_MODULE and put `--tasks {DJANGO_APP}` first, or use `manage.py fencepost_dev`"
)


class ImportFailure(InputError):
    """An exception in the application's imports. Its lines are the traceback, and then the one-line message."""

    def __init__(self, subject: str, error: Exception, fix: str = "") -> None:
        report = traceback.TracebackException.from_exception(error)
        # Without the import machinery's frames, none remain if the module's name was only mistyped.
        machinery = (__file__, deferred_imports.__file__, "<frozen importlib", import_module.__code__.co_filename)
        report.stack[:] = [frame for frame in report.stack if not frame.filename.startswith(machinery)]
        modules = [frame for frame in report.stack if frame.name == "<module>"]
        headline, _, details = str(error).partition("\n")
        if modules and not isinstance(error, SyntaxError):  # which names its own line
            headline += f" ({Path(modules[-1].filename).name}, line {modules[-1].lineno})"
        super().__init__(f"{subject} cannot be imported: {type(error).__name__}: {headline}{fix or port_fix(error)}")
        self._traceback = "".join(report.format()).splitlines() if report.stack or details else []

    @property
    def lines(self) -> tuple[str, ...]:
        return (*self._traceback, str(self))


def discover_tasks(modules: Iterable[str], on_import: Callable[[str], None] | None = None) -> Mapping[str, Signature]:
    """Import these modules and all task entry points, and return every registered task.

    The working directory is added to `sys.path` if any module is named.

    Args:
        on_import: called with each of `modules` once it is imported.

    Raises:
        InputError: a module cannot be imported.
        fencepost.worker.errors.Unfit: a task has a parameter that a schedule cannot supply.
    """
    named = [*modules]
    was_patched = has_patched_threads()
    if named and os.getcwd() not in sys.path:  # noqa: PTH109 -- as sys.path has it
        sys.path.insert(0, os.getcwd())  # noqa: PTH109 -- the same
    for module in [*named, *(each.module for each in entry_points(group=GROUP))]:
        try:
            import_module(module)
            if module == DJANGO_APP:
                _set_up_django()
            deferred_imports.load_lazy_imports(module)  # now, so that their schedules belong to this module
        except Exception as error:
            where = f"--tasks {module}" if module in named else f"the entry point {module} of {GROUP}"
            fix = f"; {_DJANGO_FIX}" if module != DJANGO_APP and _is_django_setup_error(error) else ""
            if isinstance(error, RuntimeError) and has_patched_threads() and not was_patched:  # it broke an import lock
                fix = f"; {LATE_PATCH_FIX}"
            raise ImportFailure(where, error, fix) from error
        if on_import is not None and module in named:
            on_import(module)
    try:
        deferred_imports.run_deferred_imports()
    except Exception as error:
        raise ImportFailure("the project's tasks", error) from error
    return signatures(registered())


def warn_if_django_is_not_set_up() -> None:
    """Warn if the task modules use Django without having set it up, so that they would fail only when they run."""
    if _django_awaits_setup():
        task_logger().warning("the task modules import Django, which is not set up; %s", _DJANGO_FIX)


def _django_awaits_setup() -> bool:
    return "django.db" in sys.modules and not import_module("django.apps").apps.ready


def _is_django_setup_error(error: Exception) -> bool:
    return type(error).__name__ in {"AppRegistryNotReady", "ImproperlyConfigured"} and _django_awaits_setup()


def _set_up_django() -> None:
    """Load the project's apps as `manage.py` would, which also registers its task discovery."""
    apps = import_module("django.apps").apps
    if not apps.ready:
        import_module("django").setup()
    if not apps.is_installed(DJANGO_APP):
        raise LookupError(f'add "{DJANGO_APP}" to INSTALLED_APPS')
