"""Removes argument values, which may be secret, from the errors of `pydantic.validate_call`. Never imports pydantic."""

import sys
import traceback
from contextlib import suppress
from typing import Any, Final

_VALIDATE_CALL: Final = "pydantic._internal._validate_call"


def hide_arguments(fault: BaseException) -> BaseException:
    """Return an exception or its replacement, so that no such error in its chain or group quotes a value."""
    if _VALIDATE_CALL in sys.modules:
        with suppress(Exception):  # exceptions are user code
            return _hide(fault, {})
    return fault


def _hide(fault: BaseException, seen: dict[int, tuple[BaseException, BaseException]]) -> BaseException:
    """`seen` maps an `id` to the visited exception, held so that the `id` is not reused, and its replacement."""
    if id(fault) in seen:
        return seen[id(fault)][1]
    seen[id(fault)] = fault, fault  # a member of a group may have that group as its context
    hidden = fault
    if isinstance(fault, BaseExceptionGroup):
        members = [_hide(each, seen) for each in fault.exceptions]
        if any(new is not old for new, old in zip(members, fault.exceptions, strict=True)):
            hidden = fault.derive(members)
    elif _is_from_validate_call(fault):
        hidden = _without_input(fault)
    seen[id(fault)] = fault, hidden
    links = {name: getattr(fault, name) for name in ("__cause__", "__context__", "__suppress_context__")}
    for name, link in links.items():
        # Assignment would fail on an exception that is a frozen dataclass.
        BaseException.__setattr__(hidden, name, _hide(link, seen) if isinstance(link, BaseException) else link)
    return BaseException.with_traceback(hidden, fault.__traceback__)


def _is_from_validate_call(fault: BaseException) -> bool:
    """Return whether `validate_call` itself raised a validation error, and not the function that it wraps."""
    if not isinstance(fault, sys.modules["pydantic_core"].ValidationError):
        return False
    modules = [frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(fault.__traceback__)]
    return modules[-1:] == [_VALIDATE_CALL]


def _without_input(error: Any) -> BaseException:  # noqa: ANN401 - pydantic is optional
    """Return a `ValidationError` with the same locations, types and messages."""
    custom = sys.modules["pydantic_core"].PydanticCustomError
    problems = [
        {"type": custom(each["type"], each["msg"]), "loc": each["loc"], "input": None} for each in error.errors()
    ]
    hidden: BaseException = error.from_exception_data(error.title, problems, hide_input=True)
    return hidden
