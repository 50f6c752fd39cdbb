"""Loads definitions from schedule files and from the Python modules that declare them."""

import os
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import redirect_stdout, suppress
from pathlib import Path

import msgspec

from fencepost.client.application.declared_schedules import declared_entries, declared_names
from fencepost.errors import InputError
from fencepost.models.definitions import ApplyBody, SourceBody
from fencepost.process.code_checks import checked_tasks, unstable_declarations
from fencepost.process.dev.loading_process import Loaded, ask_new_process
from fencepost.process.dev.source_files import imported_folders
from fencepost.process.source_notes import source_notes
from fencepost.process.task_modules import discover_tasks
from fencepost.schedules.django_zone import zone_notes
from fencepost.schedules.schedule_set import load_schedule_files
from fencepost.worker.engine.python_tasks.signature import Signature
from fencepost.worker.errors import Unfit


def load_definitions(files: Sequence[Path], modules: Sequence[str], *, allow_empty: bool = False) -> ApplyBody:
    """Import the modules as a worker would, and merge the schedules that they declare with those of the files.

    Raises:
        InputError: a module, task or definition is invalid, or there are no definitions.
    """
    return _merge_definitions(files, modules, *_import_tasks(modules), allow_empty=allow_empty)


def _merge_definitions(
    files: Sequence[Path],
    modules: Sequence[str],
    tasks: Mapping[str, Signature],
    importers: Mapping[str, str],
    *,
    allow_empty: bool,
) -> ApplyBody:
    declared = declared_entries()
    if not (declared or files or allow_empty):
        raise InputError(
            "no schedules are declared; call fencepost.schedule(...) at the top level of a task module,"
            " or delete the last one with `apply --prune --namespace NS`"
        )
    body = load_schedule_files(files, declared, allow_empty=allow_empty)
    sources = (*_module_sources(modules, body.definition_names[: len(declared)], importers), *(body.sources or ()))
    return msgspec.structs.replace(body, checked_tasks=checked_tasks(body, tasks) or msgspec.UNSET, sources=sources)


def _module_sources(modules: Sequence[str], names: Sequence[str], importers: Mapping[str, str]) -> list[SourceBody]:
    """Give each schedule to the module whose import declared it. The last also has those that were declared later."""
    owned: dict[str, list[str]] = {module: [] for module in modules}
    for name in names:
        owned[importers.get(name, modules[-1])].append(name)
    return [SourceBody("code", module, tuple(each)) for module, each in owned.items()]


def compare_second_import(modules: Sequence[str]) -> list[str]:
    """Import the modules again in a new process, and return warnings about the declarations that then differ."""
    if not (declared := declared_entries()):
        return []
    time.sleep(1)  # a time that is cut to whole seconds differs too
    loaded = ask_new_process(
        None, modules, allow_empty=True, env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    )
    if loaded.errors:
        return [f"the declarations were not compared with a second import: {loaded.errors[-1]}"]
    return list(unstable_declarations(declared, loaded.tables))


def _import_tasks(modules: Sequence[str]) -> tuple[Mapping[str, Signature], Mapping[str, str]]:
    """Return the tasks, and for each declared schedule the module whose import declared it."""
    importers: dict[str, str] = {}

    def record_importer(module: str) -> None:
        for name in declared_names():
            importers.setdefault(name, module)

    try:
        with redirect_stdout(sys.stderr):  # the command's own output may be JSON
            return discover_tasks(modules, record_importer), importers
    except Unfit as error:
        raise InputError(str(error)) from error


def _main() -> None:
    """Answer `ask_new_process`, and exit without waiting for threads that the application has started."""
    files, modules, allow_empty = msgspec.json.decode(sys.stdin.buffer.read())
    with os.fdopen(os.dup(1), "wb") as output:
        os.dup2(2, 1)
        loaded = Loaded()
        try:
            tasks, importers = _import_tasks(modules)
            loaded.is_imported = True
            if files is None:
                with suppress(InputError):
                    loaded.tables = [table for _, _, table in declared_entries()]
            else:
                paths = [*map(Path, files)]
                loaded.body = _merge_definitions(paths, modules, tasks, importers, allow_empty=allow_empty)
                declared = declared_entries()
                loaded.declared = len(declared)
                loaded.notes = source_notes(loaded.body, has_modules=True) + zone_notes(loaded.body, paths, declared)
        except InputError as error:
            loaded.errors = [*error.lines]
        loaded.folders = imported_folders()
        output.write(msgspec.json.encode(loaded))
    os._exit(0)


if __name__ == "__main__":
    _main()
