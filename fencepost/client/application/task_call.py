"""A task with its arguments, in a form that type checkers can verify."""

import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Concatenate, ParamSpec, overload

from fencepost.worker.run_parameter import task_parameters
from fencepost.worker.task import Function, Run, behind_async_to_sync, registered

P = ParamSpec("P")


@dataclass(frozen=True, slots=True)
class TaskCall:
    """The result of `fencepost.call`. The repr omits the arguments, which may hold secrets."""

    task: str
    args: Mapping[str, object] = field(repr=False)


@overload
def call(task: Callable[Concatenate[Run, P], object], /, *args: P.args, **kwargs: P.kwargs) -> TaskCall: ...
@overload
def call(task: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> TaskCall: ...
def call(task: Function, /, *args: object, **kwargs: object) -> TaskCall:
    """Pair a `@task` function with its arguments, without the run, for a job or schedule. Nothing is called.

    Arguments are sent by name. Defaults are not sent, so those of the worker's version apply.

    Raises:
        TypeError: the function is not registered under exactly one name, or the arguments do not fit its parameters.
    """
    name, function = _find_task(task)
    parameters = task_parameters(name, behind_async_to_sync(function))
    try:
        bound = inspect.Signature(parameters.arguments).bind(*args, **kwargs)
    except TypeError as error:
        reason = "; ".join(filter(None, (str(error), parameters.ambiguity)))
        raise TypeError(f"invalid call of task {name}: {reason}") from None
    return TaskCall(name, dict(bound.arguments))


def _find_task(task: Function) -> tuple[str, Function]:
    """Return a task's name and registered function, looking through decorators above `@task`."""
    if not callable(task):
        raise TypeError(f"task must be a @fencepost.task function, not {type(task).__name__}; pass a name to submit")
    tasks = registered()
    function = inspect.unwrap(task, stop=lambda each: each in tasks.values())
    names = [name for name, each in tasks.items() if each == function]
    label = getattr(task, "__qualname__", type(task).__name__)
    if not names:
        raise TypeError(f"{label} is not a task; decorate it with @fencepost.task(NAME)")
    if len(names) > 1:
        raise TypeError(f"{label} is registered as {' and '.join(names)}; pass one of these names and args instead")
    return names[0], function
