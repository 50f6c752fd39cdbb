"""Checks definitions against the application code that this process has imported, for `validate` and `apply`."""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from fencepost.errors import InputError, InputErrors
from fencepost.models.definitions import ApplyBody
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.runner.params import default_target, has_required_params
from fencepost.runner.workers.task_fit import first_argument_error
from fencepost.worker.engine.python_tasks.signature import BadArguments, Signature, signatures
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.shared_defaults import unset_tree
from fencepost.worker.task import registered
from fencepost.worker.task_policy import describe_unresolved, unresolved_names
from fencepost.worker.task_warnings import current_names, dropped_decorator_error, task_warnings


def checked_tasks(body: ApplyBody, tasks: Mapping[str, Signature]) -> tuple[str, ...]:
    """Return the tasks that accept the arguments of every schedule that calls them."""
    results = list(_check_calls(body, tasks))
    return tuple(sorted({call.task for _, call, _ in results} - {call.task for _, call, error in results if error}))


def check_decorators() -> None:
    """Raise InputError if a worker would refuse an imported task because of a decorator above `@task`."""
    if errors := [InputError(error) for task in current_names() if (error := dropped_decorator_error(task))]:
        raise InputErrors(errors) if len(errors) > 1 else errors[0]


def code_warnings(body: ApplyBody) -> Iterator[str]:
    """Yield the likely mistakes in the imported tasks, and in the schedules that call them."""
    for task in registered():
        yield from task_warnings(task)
    yield from call_warnings(body)


def call_warnings(body: ApplyBody) -> Iterator[str]:
    """Yield the likely mistakes in the schedules that call imported tasks. Connected workers may run other code."""
    for name, call, error in _check_calls(body, signatures(registered())):
        if error:
            yield f"{name}: task {call.task} does not take these arguments: {error}"
        if names := unresolved_names(call.retry_on or ()):
            yield f"{name}: {describe_unresolved(names)}"


def _check_calls(body: ApplyBody, tasks: Mapping[str, Signature]) -> Iterator[tuple[str, TaskTarget, str | None]]:
    """Yield each schedule that calls one of these tasks, with its call and why the owner or a worker would reject it."""
    calendars = Calendars.of(body.calendars)
    for each in body.schedules:
        if each.call is None or (task := tasks.get(each.call.task)) is None:
            continue
        try:
            spec = spec_of(each, calendars, "")
        except InvalidDefinition:  # the whole set is refused for that
            continue
        call = default_target(spec)
        assert isinstance(call, TaskTarget), "it has a call"
        yield f"{each.namespace}/{each.name}", call, None if has_required_params(spec) else _argument_error(call, task)


def _argument_error(call: TaskTarget, task: Signature) -> str | None:
    try:
        task.convert_arguments(call.args, unset_tree(call))
    except BadArguments as error:
        return str(error)
    return first_argument_error(call, task.form)


def unstable_declarations(
    first: Iterable[tuple[Path, int, Mapping[str, Any]]], second: Iterable[Mapping[str, Any]]
) -> Iterator[str]:
    """Yield a warning for each declaration that differs between two imports. It names keys only: values may be secret."""
    again = {(each["namespace"], each["name"]): each for each in second}
    for path, line, table in first:
        other = again.get((table["namespace"], table["name"]))
        keys = ["name"] if other is None else [*_different_keys(table, other)]
        if keys:
            effect = (
                "can run it again"
                if {"name", "at"} & {*keys}
                else "edits it, and its runs get the value of that moment"
            )
            yield (
                f"{path}:{line}: {table['namespace']}/{table['name']} differs at each import ({', '.join(keys)}), so"
                f" every apply {effect}; use a constant, and compute times in the task from run.instant"
            )


def _different_keys(one: Mapping[str, Any], other: Mapping[str, Any]) -> Iterator[str]:
    for key in sorted(one.keys() | other.keys()):
        left, right = one.get(key), other.get(key)
        if left != right and key in {"call", "args"} and isinstance(left, Mapping) and isinstance(right, Mapping):
            yield from (f"{key}.{each}" for each in _different_keys(left, right))
        elif left != right:
            yield key
