"""Records where each task name was registered, to tell a reload of its module from another function with that name."""

import inspect
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from itertools import count
from types import CodeType, FrameType
from typing import Final, NamedTuple

from fencepost.worker.task_logger import task_logger


class Registration(NamedTuple):
    """The latest registration of a name.

    Attributes:
        number: increases with every registration in this process.
        origin: the file and qualified name of the function behind any decorators.
        description: that function and the lines that registered it, for messages.
        load: the top-level code that was running. Each load of a module has another code object.
        since: the `number` from which the name has stood for this function or a reload of it.
        conflict: the warning about the function that it replaced then, if any.
        has_decorator_above: the decorator that registered it is not the first of its `def`.
    """

    number: int
    origin: tuple[str, str]
    description: str
    load: CodeType | None
    since: int
    conflict: str = ""
    has_decorator_above: bool = False


_SCRIPT_MODULES: Final = frozenset({"__main__", "__mp_main__", "<run_path>"})
_numbers: Final = count(1)
_registrations: Final[dict[str, Registration]] = {}


def record_registration(name: str, function: Callable[..., object], previous: Callable[..., object] | None) -> None:
    """Record a registration, and log a warning if it replaces `previous` other than by a reload."""
    frame, number, code = module_frame(), next(_numbers), defining_code(function)
    origin = ("?", repr(function)) if code is None else (code.co_filename, code.co_qualname)
    place = "" if code is None else f" at {code.co_filename}:{code.co_firstlineno}"
    if frame is not None and (code is None or code.co_name != code.co_qualname):  # perhaps made by a factory
        place += f" (registered from {frame.f_code.co_filename}:{frame.f_lineno})"
    new = Registration(
        number,
        origin,
        origin[1] + place,
        frame and frame.f_code,
        number,
        "",
        code is not None and _has_decorator_above(code),
    )
    old = None if previous is None else _registrations.get(name)
    if old is not None and (previous == function or _is_reload(old, new)):
        new = new._replace(since=old.since, conflict=old.conflict)
        _warn_about_second_import(previous, function)
    elif old is not None:
        conflict = f"{new.description} replaces {old.description}; give each function its own name, or use an argument"
        new = new._replace(conflict=f"task {name} is registered twice: {conflict}")
        log_once(new.conflict)
    _registrations[name] = new


def _has_decorator_above(code: CodeType) -> bool:
    """Return whether the code that defines a function is now applying a decorator below the function's first."""
    frame = inspect.currentframe()
    while frame is not None and not any(each is code for each in frame.f_code.co_consts):
        frame = frame.f_back
    body_lines = (line for *_, line in code.co_lines() if line is not None and line > code.co_firstlineno)
    return frame is not None and code.co_firstlineno < frame.f_lineno < min(body_lines, default=0)


def _warn_about_second_import(previous: Callable[..., object] | None, function: Callable[..., object]) -> None:
    """Warn, unless one copy is a script, which multiprocessing and its own imports routinely load again."""
    is_script = any(getattr(each, "__module__", "") in _SCRIPT_MODULES for each in (previous, function))
    if previous is not None and not is_script and (cause := describe_second_import(previous, function)):
        log_once(cause)


def describe_second_import(first: Callable[..., object], second: Callable[..., object]) -> str | None:
    """Return the cause and the fix if two functions are copies of one, from a file imported under two names."""
    code, other = defining_code(first), defining_code(second)
    if code is None or other is None or (code.co_filename, code.co_qualname) != (other.co_filename, other.co_qualname):
        return None
    names = [getattr(each, "__module__", "?") for each in (first, second)]
    if names[0] == names[1]:
        return None
    return (
        f"{code.co_filename} was imported both as {names[0]} and as {names[1]}, and only the tasks of {names[1]} are"
        " registered; import it under one name everywhere"
    )


def registration_of(name: str) -> Registration | None:
    return _registrations.get(name)


def _is_reload(old: Registration, new: Registration) -> bool:
    if old.load is None or new.load is None or old.load is new.load:
        return False
    return old.origin == new.origin and old.load.co_filename == new.load.co_filename


def defining_code(function: Callable[..., object]) -> CodeType | None:
    """Return the code of the function behind any decorators."""
    with suppress(Exception):  # a proxy may raise anything
        code = inspect.unwrap(function).__code__
        return code if isinstance(code, CodeType) else None
    return None


def module_frame() -> FrameType | None:
    """Return the innermost frame of a module's top-level code."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    return frame


@cache
def log_once(warning: str) -> None:
    """Log a warning about a task's definition, once per process."""
    task_logger().warning("%s", warning)
