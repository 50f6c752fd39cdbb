"""A task with its arguments, in a form that type checkers can verify."""

import inspect
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Concatenate, NamedTuple, overload

import msgspec

from fencepost.client.application.encoding.imported_task import imported_task
from fencepost.client.application.encoding.task_arguments import encode_arguments
from fencepost.client.application.encoding.unset_fields import with_unset_fields
from fencepost.worker.engine.python_tasks.encoding.values import to_json
from fencepost.worker.protocol.call_limits import find_oversized_arguments, find_oversized_defaults, find_unstorable
from fencepost.worker.protocol.targets import LARGEST, SharedDefaults, TaskTarget
from fencepost.worker.task import Function, Run, registered
from fencepost.worker.task_policy import policy_of
from fencepost.worker.task_registrations import describe_second_import, log_once, registration_of
from fencepost.worker.task_warnings import (
    dropped_decorator_error,
    later_wrapper_warning,
    missing_attempts_warning,
    task_warnings,
)


class _Checked(NamedTuple):
    given: Mapping[str, object]
    encoded: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class TaskCall[T = Any]:
    """The result of `fencepost.call`, for a task that returns a `T`. The repr omits the arguments, which may hold secrets."""

    task: str
    args: Mapping[str, object] = field(repr=False)
    _registration: int | None = field(default=None, repr=False, compare=False)
    _checked: _Checked | None = field(default=None, repr=False, compare=False)


@overload
def call[**P, T](
    task: Callable[Concatenate[Run, P], Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs
) -> TaskCall[T]: ...
@overload
def call[**P, T](task: Callable[Concatenate[Run, P], T], /, *args: P.args, **kwargs: P.kwargs) -> TaskCall[T]: ...
@overload
def call[**P, T](task: Callable[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs) -> TaskCall[T]: ...
@overload
def call[**P, T](task: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> TaskCall[T]: ...
def call(task: Function, /, *args: object, **kwargs: object) -> TaskCall:
    """Pair a `@task` function with its arguments, except `run`, for a job or schedule. Nothing is sent.

    The task will receive values equal to those that the arguments have now, except that a tuple may arrive as a list.
    `call` checks that by converting them as a worker would, so the validators of their types run here too.

    If a function has several `@task` decorators, the outermost one's name is used. Arguments are sent by name. For one
    that you omit, or set to a sentinel that is its default, the default in the worker's code applies.

    Raises:
        TypeError: the function is not registered, or it would reject an argument, or receive it changed.
        ValueError: the arguments exceed 64 KiB, or hold a number that cannot be stored, such as NaN.
        ImportError: the annotation of the first parameter, or of one that you pass, needs a lazy import that fails.
    """
    name, function = _find_task(task)
    if error := dropped_decorator_error(name, task):
        raise TypeError(error)
    for warning in filter(None, (later_wrapper_warning(name, task), missing_attempts_warning(name))):
        log_once(warning)
    given = imported_task(name, function).bind(args, kwargs)
    encoded = encode_arguments(name, given, is_input=False)
    _check_limits(name, encoded)
    return TaskCall(name, given, _registration_number(name) or None, _Checked(given, encoded))


def _check_limits(task: str, encoded: Mapping[str, object]) -> None:
    """Raise ValueError if a voter would not store these arguments, whatever the job's timeout."""
    stored = msgspec.json.decode(to_json(with_unset_fields({"args": encoded}, allow_null=True)))
    defaults = msgspec.convert(stored["defaults"], dict[str, SharedDefaults]) if "defaults" in stored else msgspec.UNSET
    store_result = policy_of(task).store_result or msgspec.UNSET
    target = TaskTarget(task, stored["args"], timeout_ms=LARGEST, defaults=defaults, store_result=store_result)
    problem = find_unstorable(target.args, allow_null=True) or find_oversized_arguments(target)
    if problem := problem or find_oversized_defaults(target):
        raise ValueError(f"invalid arguments of task {task}: {problem}")


def encoded_arguments(task: TaskCall) -> dict[str, object]:
    """Return the arguments as `call` encoded them, unless this is a copy that has others."""
    checked = task._checked  # noqa: SLF001 - hidden from users
    if checked is None or checked.given is not task.args:
        return encode_arguments(task.task, task.args)
    return {**checked.encoded}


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
