"""Loads definitions from schedule files and from the Python modules that declare them."""

import os
import subprocess
import sys
from collections.abc import Sequence
from contextlib import redirect_stdout
from pathlib import Path

import msgspec

from fencepost.client.application.declared_schedules import declared_entries
from fencepost.errors import InputError, InputErrors
from fencepost.models.definitions import ApplyBody
from fencepost.process.task_modules import discover_tasks
from fencepost.schedules.schedule_set import load_schedule_files
from fencepost.worker.errors import Unfit


class _Loaded(msgspec.Struct):
    """The output of a loading process."""

    body: ApplyBody = ApplyBody()
    errors: list[str] = []


def load_definitions(files: Sequence[Path], modules: Sequence[str], *, allow_empty: bool = False) -> ApplyBody:
    """Import the modules as a worker would, and merge the schedules that they declare with those of the files.

    Raises:
        InputError: a module, task or definition is invalid, or there are no definitions.
    """
    try:
        with redirect_stdout(sys.stderr):  # the command's own output may be JSON
            discover_tasks(modules)
    except Unfit as error:
        raise InputError(str(error)) from error
    declared = declared_entries()
    if not (declared or files or allow_empty):
        raise InputError("no schedules are declared; call fencepost.schedule(...) at the top level of a task module")
    return load_schedule_files(files, declared, allow_empty=allow_empty)


def load_in_new_process(files: Sequence[Path], modules: Sequence[str], *, allow_empty: bool) -> ApplyBody:
    """Like `load_definitions`, for a supervisor, which must not be changed by the application's imports."""
    request = msgspec.json.encode([[*map(os.fspath, files)], modules, allow_empty])
    done = subprocess.run([sys.executable, "-m", __name__], input=request, capture_output=True, check=False)  # noqa: S603 - this module
    try:
        loaded = msgspec.json.decode(done.stdout, type=_Loaded)
    except msgspec.MsgspecError:
        reason = done.stderr.decode(errors="replace").strip().rpartition("\n")[2] or f"exit status {done.returncode}"
        raise InputError(f"--tasks {', '.join(modules)} cannot be imported: {reason}") from None
    if loaded.errors:
        raise InputErrors([*map(InputError, loaded.errors)])
    return loaded.body


def _main() -> None:
    """Answer `load_in_new_process`, and exit without waiting for threads that the application has started."""
    files, modules, allow_empty = msgspec.json.decode(sys.stdin.buffer.read())
    with os.fdopen(os.dup(1), "wb") as output:
        os.dup2(2, 1)
        try:
            loaded = _Loaded(load_definitions([*map(Path, files)], modules, allow_empty=allow_empty))
        except InputError as error:
            loaded = _Loaded(errors=[*error.lines])
        output.write(msgspec.json.encode(loaded))
    os._exit(0)


if __name__ == "__main__":
    _main()
