"""`fencepost.schedule`: schedules that an application declares in its code. Declaring one sends nothing."""

import inspect
import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Unpack, cast

from fencepost.client.application.arguments import (
    Duration,
    RetryOn,
    split_name,
    to_call,
    to_retry_on,
    with_durations,
    without_none,
)
from fencepost.client.application.encoding.task_arguments import base64_arguments
from fencepost.client.application.schedule_options import ScheduleOptions
from fencepost.client.application.task_call import TaskCall, is_replaced
from fencepost.errors import InputError, InputErrors
from fencepost.worker.engine.python_tasks.encoding.values import to_json


@dataclass(frozen=True, slots=True)
class _Declaration:
    path: Path
    line: int
    name: str
    task: TaskCall | str | None
    call: Mapping[str, object]
    settings: Mapping[str, object]


_declarations: Final[list[_Declaration]] = []


def schedule(
    name: str,
    task: TaskCall | str | None = None,
    *,
    args: Mapping[str, object] | None = None,
    run_timeout: Duration | None = None,
    retry_on: RetryOn | None = None,
    cron: str | None = None,
    every: Duration | None = None,
    **settings: Unpack[ScheduleOptions],
) -> None:
    """Declare the schedule `NAMESPACE/NAME`. `fencepost apply --tasks MODULE` validates and applies it; no worker does.

    Args:
        task: `fencepost.call(...)`, or a task's name, with `args`.
        settings: other keys of a schedule file, such as `timezone`, `retry` or `webhook`.
    """
    frame = inspect.currentframe()
    caller = frame and frame.f_back
    path, line = ("?", 0) if caller is None else (caller.f_code.co_filename, caller.f_lineno)
    call = without_none({"args": args, "timeout": run_timeout, "retry_on": retry_on})
    _declarations.append(
        _Declaration(Path(path), line, name, task, call, without_none({"cron": cron, "every": every, **settings}))
    )


def declared_entries() -> list[tuple[Path, int, dict[str, Any]]]:
    """Return the file, line and `[[schedule]]` table of each declaration. A module that was loaded twice counts once.

    Raises:
        InputError: a value cannot be encoded. It has one line per declaration.
    """
    entries, errors = dict[tuple[Path, int, str], None](), list[InputError]()
    latest = {(each.path, each.line, str(each.name)): each for each in _declarations}
    for each in _declarations:
        if is_replaced(each.task) and latest[each.path, each.line, str(each.name)] is not each:
            continue  # an application factory has declared it again, with its new function
        try:
            entries[each.path, each.line, _encode(_table(each))] = None
        except (TypeError, ValueError) as error:
            errors.append(InputError(f"{each.path}:{each.line}: {error}"))
    if errors:
        raise InputErrors(errors) if len(errors) > 1 else errors[0]
    return [(path, line, json.loads(text)) for path, line, text in entries]


def declared_names() -> list[str]:
    """Return the NAMESPACE/NAME of each declaration, as it was given."""
    return [str(each.name) for each in _declarations]


def _encode(table: Mapping[str, object]) -> str:
    """Return a table as JSON, or raise TypeError or ValueError. No owner checks its bytes, so their task must be known."""
    converted = with_durations(table)
    if isinstance(call := converted.get("call"), Mapping) and (names := base64_arguments(call.get("args"))):
        raise TypeError(
            f"argument {names[0]!r} has bytes, but it is not known how task {call.get('task')} reads them;"
            " import the task, or pass a str"
        )
    return to_json(converted)


def _table(declaration: _Declaration) -> dict[str, object]:
    """Return a declaration under the keys of a schedule file, or raise TypeError or ValueError."""
    if not isinstance(given_name := cast("object", declaration.name), str):
        raise TypeError(f"the first argument is the name, such as 'shop/report', not {type(given_name).__name__}")
    namespace, name = split_name(given_name)
    table: dict[str, object] = {"namespace": namespace, "name": name}
    if declaration.task is not None:
        call = declaration.call
        table["call"] = {**call, **to_call(declaration.task, call.get("args")), **to_retry_on(call.get("retry_on"))}
    elif declaration.call:
        raise TypeError("args, run_timeout and retry_on require a task")
    if repeated := table.keys() & declaration.settings.keys():
        raise TypeError(f"{min(repeated)} is already set by another argument; remove it")
    return {**table, **declaration.settings}
