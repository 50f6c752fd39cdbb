"""Finds definitions of tasks that do not do what they appear to."""

import gc
import sys
from contextlib import suppress
from inspect import getattr_static
from types import CellType, CodeType, FunctionType, MethodType
from typing import Final

from fencepost.worker.task import Function, registered
from fencepost.worker.task_policy import DROPPED_DECORATOR, policy_of
from fencepost.worker.task_registrations import defining_code, registration_of

_MAX_VISITED: Final = 100


def task_warnings(name: str, *, resolve_celery: bool = True) -> list[str]:
    """Return the warnings about a registered task.

    Args:
        resolve_celery: look behind a lazy Celery task, which finalizes its application.
    """
    registration = registration_of(name)
    found = (
        later_wrapper_warning(name, resolve_celery=resolve_celery),
        registration and registration.conflict,
        missing_attempts_warning(name),
    )
    return [each for each in found if each]


def current_names() -> list[str]:
    """Return the names of the registered tasks, sorted and without their aliases."""
    # The names of one decorator share its policy, and the current name is registered last.
    in_order = sorted(registered(), key=lambda name: getattr(registration_of(name), "number", 0))
    return sorted({id(policy_of(name)): name for name in in_order}.values())


def missing_attempts_warning(name: str) -> str | None:
    policy = policy_of(name)
    if policy.retry_on is None or "attempts" in policy.retry or policy.idempotent:
        return None
    return (
        f"task {name} has retry_on but no attempts, so it is not retried unless a job or schedule sets them;"
        ' add retry={"attempts": N}'
    )


def dropped_decorator_error(name: str, outer: object = None, *, resolve_celery: bool = True) -> str | None:
    """Return an error if a decorator above `@task` wraps the function, so that workers would call it undecorated.

    Args:
        outer: the decorated function; by default, whatever has the function's name in its module.
    """
    registration = registration_of(name)
    if registration is None or not registration.has_decorator_above:
        return None
    if (code := _wrapped_code(name, outer, resolve_celery=resolve_celery)) is None:
        return None
    return (
        f"task {name} at {code.co_filename}:{code.co_firstlineno}: {DROPPED_DECORATOR}. If that decorator submits the"
        f" task, apply it under another name instead: `{code.co_name}_later = decorator({code.co_name})`"
    )


def later_wrapper_warning(name: str, outer: object = None, *, resolve_celery: bool = True) -> str | None:
    """Return a warning if a task was wrapped in another way. A profiler or a mock may do that, so it is no error."""
    registration = registration_of(name)
    if registration is None or registration.has_decorator_above:
        return None
    if (code := _wrapped_code(name, outer, resolve_celery=resolve_celery)) is None:
        return None
    return (
        f"task {name} at {code.co_filename}:{code.co_firstlineno} was wrapped after its registration, and workers call"
        " it without that wrapper; if they need it, apply it below @fencepost.task"
    )


def _wrapped_code(name: str, outer: object, *, resolve_celery: bool) -> CodeType | None:
    """Return a task's code if a wrapper other than Celery's leads to its function."""
    if (function := registered().get(name)) is None:
        return None
    with suppress(Exception):  # wrappers are arbitrary objects
        decorated = _published_as(function) if outer is None else outer
        is_readable = resolve_celery or not _is_celery_task(decorated)
        if is_readable and not all(map(_is_celery_task, _wrappers(decorated, function, {}))):
            return defining_code(function)
    return None


def _published_as(function: Function) -> object:
    found: object = sys.modules[function.__module__]
    for name in function.__qualname__.split("."):
        found = getattr_static(found, name)
    return found.__func__ if type(found) is staticmethod else found


def _wrappers(outer: object, function: Function, seen: dict[int, object]) -> list[object]:
    """Return the wrappers that lead from `outer` to the function, also without `functools.wraps`; empty if none do."""
    if outer is function or id(outer) in seen or len(seen) > _MAX_VISITED:
        return []
    seen[id(outer)] = outer
    for each in _held_callables(outer):
        if each is function or (type(each) is MethodType and each == function):
            return [outer]
        if below := _wrappers(each, function, seen):
            return [outer, *below]
    return []


def _held_callables(wrapper: object) -> list[object]:
    """Return the callables in a wrapper's closure, defaults, attributes or arguments, other than classes."""
    if _is_celery_task(wrapper):
        return [getattr(wrapper, "__wrapped__", None)]
    if type(wrapper) is FunctionType:  # its other referents include its globals
        held = gc.get_referents(wrapper.__closure__, wrapper.__defaults__, wrapper.__kwdefaults__, vars(wrapper))
    else:
        held = gc.get_referents(wrapper)
    held += gc.get_referents(*(each for each in held if type(each) in {CellType, dict, list, tuple}))
    return [each for each in held if callable(each) and not issubclass(type(each), type)]


def _is_celery_task(wrapper: object) -> bool:
    """Return whether a wrapper only offers the function to Celery, and adds nothing to a direct call."""
    return any(each.__module__.partition(".")[0] == "celery" for each in type(wrapper).__mro__)
