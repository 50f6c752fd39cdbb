"""Warns about the mutable objects that all attempts inherit through a context variable."""

import sys
from collections.abc import Iterator
from contextvars import Context, ContextVar, copy_context
from dataclasses import fields
from enum import Enum
from functools import lru_cache
from numbers import Number
from pathlib import PurePath
from types import FunctionType, ModuleType, NoneType
from typing import Any, Final

from fencepost.worker.engine.python_tasks.integrations import optional
from fencepost.worker.task import CURRENT_RUN, CURRENT_TRACKER, EXITING_HOOKS
from fencepost.worker.task_registrations import log_once

# ruff: noqa: ANN401 - a context variable can hold anything
ASGIREF_LOCAL: Final = "asgiref.local"
"""The name of the variable behind each of asgiref's `Local` objects, in which Django keeps its per-thread state."""
MAX_DEPTH: Final = 20
"""Stops at a value that contains itself."""
_IMMUTABLE_TYPES: Final = (NoneType, type(...), str, bytes, Number, Enum, PurePath, range, type, FunctionType, sentinel)
_IMMUTABLE_MODULES: Final = frozenset({"datetime", "ipaddress", "re", "uuid", "zoneinfo"})
"""Named instead of imported, which would slow the start of every isolated task."""

# With pydantic's cache, the only exemptions from the warning. test_attempt_context.py requires a test of each.
_OWN_VARIABLES: Final = (CURRENT_RUN, CURRENT_TRACKER, EXITING_HOOKS)
_MANAGED_CLASSES: Final = frozenset(
    {
        "django.core.cache.backends.base.BaseCache",
        "django.db.backends.base.base.BaseDatabaseWrapper",
        "django.utils.translation.trans_real.DjangoTranslation",
    }
)
"""Objects that can remain in a `Local`: clients that no attempt can reach, and a language's read-only catalog."""
_STATELESS_CLASSES: Final = frozenset(
    {"django.tasks.backends.immediate.ImmediateBackend", "django_tasks.backends.immediate.ImmediateBackend"}
)
"""Defining a task of Django 6 or its backport leaves this in a `Local`. It holds only settings, but a subclass may not."""


def warn_about_shared_objects(inherited: Context) -> None:
    """Warn once about each mutable object that the current context still has from `inherited`."""
    for variable, value in copy_context().items():
        for location, shared in _shared_objects(variable, value, inherited):
            if not is_immutable(shared):
                log_once(
                    f"all attempts share the {type(shared).__name__} in {location};"
                    " if tasks change it, set it in an `around_task` hook instead of at import"
                )


def _shared_objects(variable: ContextVar[Any], value: Any, inherited: Context) -> Iterator[tuple[str, object]]:
    """Yield the inherited objects in a variable, each after a description of where it is."""
    if variable in _OWN_VARIABLES or variable not in inherited or _is_pydantic_cache(variable):
        return
    is_local = variable.name == ASGIREF_LOCAL or type(value).__module__ == "asgiref.local"
    if is_local:  # a copy of its storage still has the same members
        for name, member in _members_of_local(value).items():
            classes = _class_names(member)
            if _MANAGED_CLASSES.isdisjoint(classes) and classes[0] not in _STATELESS_CLASSES:
                yield f"the attribute {name!r} of an asgiref Local", member
    elif value is not inherited[variable]:
        return
    elif "opentelemetry.context.context.Context" in _class_names(value):
        for member in value.values():  # the context is read-only, and so is the dictionary of its baggage
            for each in member.values() if type(member) is dict else [member]:
                yield "the OpenTelemetry context", each
    elif not issubclass(type(value), _IMMUTABLE_TYPES):  # spares the search for its module
        yield _describe_variable(variable), value


def _is_pydantic_cache(variable: ContextVar[Any]) -> bool:
    """Some releases of pydantic cache the classes of generic models in a variable. It holds no data of a task."""
    return variable is getattr(sys.modules.get("pydantic._internal._generics"), "_GENERIC_TYPES_CACHE", None)


@lru_cache(maxsize=1_024)
def _describe_variable(variable: ContextVar[Any]) -> str:
    """Name a variable and, if it is a global, its module. A name such as "state" does not identify a library."""
    description = f"the context variable {variable.name!r}"
    # Modules are listed as their imports finish, so the defining one precedes its importers, except for the script.
    for name, module in sorted(sys.modules.copy().items(), key=lambda item: item[0] == "__main__"):
        if not issubclass(type(module), ModuleType):
            continue
        members = object.__getattribute__(module, "__dict__").copy()  # `vars` would load a lazy module
        if any(each is variable for each in members.values()):
            return f"{description} of {name}"
    return description


def _members_of_local(storage: Any) -> dict[str, object]:
    if isinstance(storage, dict):  # before asgiref 3.12
        return storage
    members: dict[str, object] = {}
    with optional("warn about shared objects in a Local", "asgiref"):
        members.update(storage.data)
    return members


def _class_names(value: object) -> list[str]:
    return [f"{each.__module__}.{each.__qualname__}" for each in type(value).__mro__]


def is_immutable(value: Any, depth: int = 0) -> bool:
    kind = type(value)  # unlike `isinstance`, this does not evaluate a lazy proxy
    if issubclass(kind, _IMMUTABLE_TYPES) or kind is object or kind.__module__ in _IMMUTABLE_MODULES:
        return True
    if issubclass(kind, tuple | frozenset):
        members = list(value)
    elif issubclass(kind, frozendict):
        members = [*value, *value.values()]
    elif hasattr(kind, "__dataclass_params__") and kind.__dataclass_params__.frozen:
        members = [getattr(value, each.name, None) for each in fields(value)]
    else:
        return False
    return depth < MAX_DEPTH and all(is_immutable(each, depth + 1) for each in members)
