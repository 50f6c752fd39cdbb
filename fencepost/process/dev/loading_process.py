"""Loads definitions in a new process, for a supervisor, which must not be changed by the application's imports."""

import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from fencepost.errors import InputError, InputErrors
from fencepost.models.definitions import ApplyBody

IMPORT_TIMEOUT_S: Final = 120
_PROGRAM: Final = "fencepost.process.definitions"


class Loaded(msgspec.Struct):
    """The output of a loading process.

    Attributes:
        is_imported: a worker could start with the modules, whatever the `errors` of the definitions.
        folders: the folders of the application's modules.
        declared: the number of schedules from code, which precede those of the files.
        notes: the result of `source_notes`.
    """

    body: ApplyBody = ApplyBody()
    errors: list[str] = []
    is_imported: bool = False
    folders: list[str] = []
    declared: int = 0
    notes: list[str] = []
    tables: list[dict[str, Any]] = []


def load_in_new_process(files: Sequence[Path], modules: Sequence[str], *, allow_empty: bool) -> Loaded:
    """Run `definitions.load_definitions` in a new process. Raises InputError as it does."""
    loaded = ask_new_process([*map(os.fspath, files)], modules, allow_empty=allow_empty)
    if loaded.errors:
        raise InputErrors([*map(InputError, loaded.errors)])
    return loaded


def ask_new_process(
    files: list[str] | None, modules: Sequence[str], *, allow_empty: bool, env: Mapping[str, str] | None = None
) -> Loaded:
    """Run a loading process. If `files` is None, it only lists the declarations, without checking them."""
    argv, request = [sys.executable, "-m", _PROGRAM], msgspec.json.encode([files, modules, allow_empty])
    try:
        done = subprocess.run(  # noqa: S603 - our own program
            argv, input=request, env=env, capture_output=True, check=False, timeout=IMPORT_TIMEOUT_S
        )
        return msgspec.json.decode(done.stdout, type=Loaded)
    except subprocess.TimeoutExpired:
        reason = f"the import has not finished after {IMPORT_TIMEOUT_S} s"
    except msgspec.MsgspecError:
        reason = done.stderr.decode(errors="replace").strip().rpartition("\n")[2] or f"exit status {done.returncode}"
    return Loaded(errors=[f"--tasks {', '.join(modules)} cannot be imported: {reason}"])
