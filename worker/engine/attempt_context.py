"""Keeps attempts from sharing the state that imports left in context variables.

An attempt runs in a copy of its worker's context, so it can read values that were set at import. That copy is shallow.
"""

import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import copy_context
from dataclasses import fields
from enum import Enum
from numbers import Number
from pathlib import PurePath
from types import FunctionType, NoneType
from typing import Any, Final

from fencepost.worker.engine.task_log import IN_TASK_PROCESS
from fencepost.worker.task import Run
from fencepost.worker.task_registrations import log_once

# ruff: noqa: ANN401 - Flask is optional, so its types cannot be named
_IMMUTABLE_TYPES: Final = (NoneType, type(...), str, bytes, Number, Enum, PurePath, range, type, FunctionType)
_IMMUTABLE_MODULES: Final = frozenset({"datetime", "ipaddress", "re", "uuid", "zoneinfo"})
"""Named instead of imported, which would slow the start of every isolated task."""
_MANAGED_PACKAGES: Final = ("asgiref", "decimal", "fencepost", "flask", "opentelemetry", "sentry_sdk", "structlog")
"""Their state is separated here, by the library itself, or by the hook that the manual gives for it."""
_MANAGED_PREFIXES: Final = ("asgiref.", "fencepost_", "structlog_")
"""Their variables that hold objects of other packages."""
_MAX_DEPTH: Final = 20
"""Stops at a value that contains itself."""


def separate_context(_run: Run) -> AbstractContextManager[None]:
    """As the outermost hook, give the attempt its own decimal context and Flask application context."""
    if not IN_TASK_PROCESS.is_set():  # an isolated attempt shares nothing
        _warn_about_shared_objects()
    if (decimal := sys.modules.get("decimal")) is not None and hasattr(decimal, "setcontext"):
        decimal.setcontext(decimal.getcontext().copy())
    # A module lacks its functions while another task is still importing it.
    flask: Any = sys.modules.get("flask")
    has_app_context = hasattr(flask, "has_app_context") and flask.has_app_context()
    return _own_app_context(flask) if has_app_context else nullcontext()


@contextmanager
def _own_app_context(flask: Any) -> Iterator[None]:
    """Push a new context of the inherited application. Its teardown closes the attempt's database session.

    Only plain data is taken from the inherited `g`, which is also where applications cache a connection.
    """
    inherited_g = flask.g._get_current_object()  # noqa: SLF001 - the documented way to unwrap a proxy
    context = flask.current_app.app_context()
    for name, value in vars(inherited_g).copy().items():
        try:
            setattr(context.g, name, _copy_plain_data(value))
        except TypeError:
            log_once(
                f"tasks do not inherit flask.g.{name}, because attempts would share that {type(value).__name__};"
                " if they need it, set it in an `around_task` hook"
            )
    with context:
        try:
            yield
        finally:
            # Many tasks push a context and never pop it, and Flask pops contexts only in order.
            while flask.g not in (context.g, inherited_g):
                flask.globals.app_ctx.pop()


def _copy_plain_data(value: Any, depth: int = 0) -> object:
    """Copy built-in containers of immutable values. Raises TypeError for any other mutable object."""
    if _is_immutable(value):
        return value
    if depth == _MAX_DEPTH or type(value) not in {dict, list, set, tuple}:
        raise TypeError(type(value).__name__)
    members = value.items() if isinstance(value, dict) else value
    return type(value)(_copy_plain_data(each, depth + 1) for each in members)


def _warn_about_shared_objects() -> None:
    for variable, value in copy_context().items():
        package = type(value).__module__.partition(".")[0]
        is_managed = package in _MANAGED_PACKAGES or variable.name.startswith(_MANAGED_PREFIXES)
        if not is_managed and not _is_immutable(value):
            log_once(
                f"all attempts share the {type(value).__name__} in the context variable {variable.name!r};"
                " if tasks change it, set the variable in an `around_task` hook instead of at import"
            )


def _is_immutable(value: Any, depth: int = 0) -> bool:
    kind = type(value)  # unlike `isinstance`, this does not evaluate a lazy proxy
    if issubclass(kind, _IMMUTABLE_TYPES) or kind is object or kind.__module__ in _IMMUTABLE_MODULES:
        return True
    if issubclass(kind, tuple | frozenset):
        members = list(value)
    elif hasattr(kind, "__dataclass_params__") and kind.__dataclass_params__.frozen:
        members = [getattr(value, each.name, None) for each in fields(value)]
    else:
        return False
    return depth < _MAX_DEPTH and all(_is_immutable(each, depth + 1) for each in members)
