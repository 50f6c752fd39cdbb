"""A task with its arguments, in a form that type checkers can verify."""

import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Concatenate, overload

from fencepost.worker.protocol.task_form import describe_run_annotation
from fencepost.worker.run_parameter import function_namespace, require_parameter_imports, task_parameters
from fencepost.worker.task import Function, Run, behind_async_to_sync, registered
from fencepost.worker.task_registrations import describe_second_import, log_once, registration_of
from fencepost.worker.task_warnings import (
    dropped_decorator_error,
    later_wrapper_warning,
    missing_attempts_warning,
    task_warnings,
)


@dataclass(frozen=True, slots=True)
class TaskCall:
    """The result of `fencepost.call`. The repr omits the arguments, which may hold secrets."""

    task: str
    args: Mapping[str, object] = field(repr=False)
    _registration: int | None = field(default=None, repr=False, compare=False)


@overload
def call[**P](task: Callable[Concatenate[Run, P], object], /, *args: P.args, **kwargs: P.kwargs) -> TaskCall: ...
@overload
def call[**P](task: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> TaskCall: ...
def call(task: Function, /, *args: object, **kwargs: object) -> TaskCall:
    """Pair a `@task` function with its arguments, without the run, for a job or schedule. Nothing is called.

    A function with several names is called by that of its outermost `@task`. Arguments are sent by name.
    Defaults are not sent, so those of the worker's version apply. Nor is a sentinel that is its parameter's default.

    Raises:
        TypeError: the function is not registered, or the arguments do not fit its parameters.
        ImportError: the type of the first parameter, or of one that is passed, needs a lazy import that fails.
    """
    name, function = _find_task(task)
    if error := dropped_decorator_error(name, task):
        raise TypeError(error)
    for warning in filter(None, (later_wrapper_warning(name, task), missing_attempts_warning(name))):
        log_once(warning)
    declared = behind_async_to_sync(function)
    parameters = task_parameters(name, declared)
    try:
        bound = inspect.Signature(parameters.arguments).bind(*args, **kwargs)
    except TypeError as error:
        fix = f"; {describe_run_annotation(parameters.former_run)}" if parameters.former_run else ""
        raise TypeError(f"invalid call of task {name}: {error}{fix}") from None
    if (former_run := parameters.former_run) and former_run not in bound.arguments:
        raise TypeError(f"invalid call of task {name}: pass {former_run}; {describe_run_annotation(former_run)}")
    sent = {}
    for key, value in bound.arguments.items():
        parameter = bound.signature.parameters[key]
        if not (isinstance(value, sentinel) and value is parameter.default):
            require_parameter_imports(name, parameter, function_namespace(declared))
            sent[key] = value
    return TaskCall(name, sent, _registration_number(name) or None)


def is_replaced(task: object) -> bool:
    """Return whether this is a call of a function whose name another function has taken since."""
    if not isinstance(task, TaskCall) or (number := task._registration) is None:  # noqa: SLF001 - hidden from users
        return False
    current = registration_of(task.task)
    return current is not None and bool(current.conflict) and number < current.since


def check_current(task: TaskCall) -> None:
    """Raise TypeError if a call would run another function than the one it was made for."""
    if is_replaced(task) and (current := registration_of(task.task)) is not None:
        raise TypeError(f"this call would run another function, because {current.conflict}")


def check_task(name: str) -> None:
    """Check a task that is submitted by name, if this process has imported it. Raises TypeError, or logs warnings."""
    if number := _registration_number(name):
        if error := dropped_decorator_error(name, resolve_celery=False):
            raise TypeError(error)
        _warn_about_registration(name, number)


@lru_cache(maxsize=1_024)
def _warn_about_registration(name: str, _number: int) -> None:
    for warning in task_warnings(name, resolve_celery=False) if name in registered() else ():
        log_once(warning)


def _registration_number(name: str) -> int:
    registration = registration_of(name)
    return 0 if registration is None else registration.number


def _find_task(task: Function) -> tuple[str, Function]:
    """Return a task's name and registered function, looking through decorators above `@task`."""
    if not callable(task):
        raise TypeError(f"task must be a @fencepost.task function, not {type(task).__name__}; pass a name to submit")
    tasks = registered()
    function = inspect.unwrap(task, stop=lambda each: each in tasks.values())
    names = [name for name, each in tasks.items() if each == function]
    label = getattr(task, "__qualname__", type(task).__name__)
    if not names:
        for each in tasks.values():
            if cause := describe_second_import(function, each):
                raise TypeError(f"this copy of {label} is not a task: {cause}")
        raise TypeError(
            f"{label} is not a task; decorate it with @fencepost.task(NAME), and give no other function that name"
        )
    return max(names, key=_registration_number), function
