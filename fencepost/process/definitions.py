"""Loads definitions from schedule files and from the Python modules that declare them."""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import redirect_stdout, suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from fencepost.client.application.declared_schedules import declared_entries
from fencepost.errors import InputError, InputErrors
from fencepost.models.definitions import ApplyBody
from fencepost.process.code_checks import checked_tasks, unstable_declarations
from fencepost.process.source_files import imported_folders
from fencepost.process.task_modules import discover_tasks
from fencepost.process.task_settings import invalid_setting_notes
from fencepost.schedules.schedule_set import load_schedule_files
from fencepost.worker.engine.signature import Signature
from fencepost.worker.errors import Unfit
from fencepost.worker.task import registered
from fencepost.worker.task_warnings import undeclared_tasks

IMPORT_TIMEOUT_S: Final = 120


class _Loaded(msgspec.Struct):
    """The output of a loading process."""

    body: ApplyBody = ApplyBody()
    errors: list[str] = []
    folders: list[str] = []
    declared: int = 0
    undeclared_tasks: list[str] = []
    invalid_settings: list[str] = []
    tables: list[dict[str, Any]] = []


def load_definitions(files: Sequence[Path], modules: Sequence[str], *, allow_empty: bool = False) -> ApplyBody:
    """Import the modules as a worker would, and merge the schedules that they declare with those of the files.

    Raises:
        InputError: a module, task or definition is invalid, or there are no definitions.
    """
    tasks = _import_tasks(modules)
    declared = declared_entries()
    if not (declared or files or allow_empty):
        raise InputError(
            "no schedules are declared; call fencepost.schedule(...) at the top level of a task module,"
            " or delete the last one with `apply --prune --namespace NS`"
        )
    body = load_schedule_files(files, declared, allow_empty=allow_empty)
    return msgspec.structs.replace(body, checked_tasks=checked_tasks(body, tasks) or msgspec.UNSET)


def compare_second_import(modules: Sequence[str]) -> list[str]:
    """Import the modules again in a new process, and return warnings about the declarations that then differ."""
    if not (declared := declared_entries()):
        return []
    time.sleep(1)  # a time that is cut to whole seconds differs too
    loaded = _ask_new_process(
        None, modules, allow_empty=True, env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    )
    if loaded.errors:
        return [f"the declarations were not compared with a second import: {loaded.errors[-1]}"]
    return list(unstable_declarations(declared, loaded.tables))


def _import_tasks(modules: Sequence[str]) -> Mapping[str, Signature]:
    try:
        with redirect_stdout(sys.stderr):  # the command's own output may be JSON
            return discover_tasks(modules)
    except Unfit as error:
        raise InputError(str(error)) from error


def load_in_new_process(
    files: Sequence[Path],
    modules: Sequence[str],
    *,
    allow_empty: bool,
    note_folders: Callable[[list[str]], object] = lambda _: None,
    note_declared: Callable[[int], object] = lambda _: None,
    note_undeclared_tasks: Callable[[list[str]], object] = lambda _: None,
    note_invalid_settings: Callable[[list[str]], object] = lambda _: None,
) -> ApplyBody:
    """Like `load_definitions`, for a supervisor, which must not be changed by the application's imports.

    Args:
        note_folders: receives the folders of the application's modules.
        note_declared: receives the number of schedules from code, which precede those of the files.
        note_undeclared_tasks: receives the tasks that should declare `idempotent`.
        note_invalid_settings: receives the notes on tasks whose defaults a voter would refuse.
    """
    loaded = _ask_new_process([*map(os.fspath, files)], modules, allow_empty=allow_empty)
    if loaded.errors:
        raise InputErrors([*map(InputError, loaded.errors)])
    note_folders(loaded.folders)
    note_declared(loaded.declared)
    note_undeclared_tasks(loaded.undeclared_tasks)
    note_invalid_settings(loaded.invalid_settings)
    return loaded.body


def try_import(modules: Sequence[str]) -> tuple[list[str], list[str]]:
    """Import task modules in a new process; return the errors, and the folders of the application's modules."""
    loaded = _ask_new_process(None, modules, allow_empty=True)
    return loaded.errors, loaded.folders


def _ask_new_process(
    files: list[str] | None, modules: Sequence[str], *, allow_empty: bool, env: Mapping[str, str] | None = None
) -> _Loaded:
    """Run `_main`. If `files` is None, it only lists the declarations, without checking them."""
    argv, request = [sys.executable, "-m", __name__], msgspec.json.encode([files, modules, allow_empty])
    try:
        done = subprocess.run(  # noqa: S603 - this module
            argv, input=request, env=env, capture_output=True, check=False, timeout=IMPORT_TIMEOUT_S
        )
        return msgspec.json.decode(done.stdout, type=_Loaded)
    except subprocess.TimeoutExpired:
        reason = f"the import has not finished after {IMPORT_TIMEOUT_S} s"
    except msgspec.MsgspecError:
        reason = done.stderr.decode(errors="replace").strip().rpartition("\n")[2] or f"exit status {done.returncode}"
    return _Loaded(errors=[f"--tasks {', '.join(modules)} cannot be imported: {reason}"])


def _main() -> None:
    """Answer `_ask_new_process`, and exit without waiting for threads that the application has started."""
    files, modules, allow_empty = msgspec.json.decode(sys.stdin.buffer.read())
    with os.fdopen(os.dup(1), "wb") as output:
        os.dup2(2, 1)
        loaded = _Loaded()
        try:
            if files is None:
                _import_tasks(modules)
                with suppress(InputError):
                    loaded.tables = [table for _, _, table in declared_entries()]
            else:
                loaded.body = load_definitions([*map(Path, files)], modules, allow_empty=allow_empty)
                loaded.declared = len(declared_entries())
                loaded.undeclared_tasks = undeclared_tasks(registered())
                loaded.invalid_settings = invalid_setting_notes(registered())
        except InputError as error:
            loaded.errors = [*error.lines]
        loaded.folders = imported_folders()
        output.write(msgspec.json.encode(loaded))
    os._exit(0)


if __name__ == "__main__":
    _main()
