"""Removes argument values, which may be secret, from the errors of `pydantic.validate_call`. Never imports pydantic."""

import sys
import traceback
from contextlib import suppress
from functools import cache
from typing import Any, cast

from fencepost.worker.engine.python_tasks.integrations import optional


def hide_arguments(fault: BaseException) -> BaseException:
    """Return an exception or its replacement, so that no such error in its chain or group quotes a value."""
    if "pydantic" in sys.modules and "pydantic_core" in sys.modules:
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
    module = _validate_call_module()
    if module is None:
        return True  # any validation error may then quote an argument
    return _raising_module(fault) == module


@cache
def _validate_call_module() -> str | None:
    """Provoke an error to find the private module in which `validate_call` raises. None if that fails."""

    def takes_nothing() -> None: ...

    module = None
    with optional("show the input of any ValidationError", "pydantic"):
        try:
            sys.modules["pydantic"].validate_call(takes_nothing)("Fencepost's probe")
        except sys.modules["pydantic_core"].ValidationError as error:
            module = _raising_module(error)
    return None if module == __name__ else module  # a wrapper in native code would have no frame


def _raising_module(fault: BaseException) -> str | None:
    frames = [frame for frame, _ in traceback.walk_tb(fault.__traceback__)]
    return frames[-1].f_globals.get("__name__") if frames else None


def _without_input(error: Any) -> BaseException:  # noqa: ANN401 - pydantic is optional
    """Return a `ValidationError` with the same locations, types and messages, or failing that, its base class."""
    hidden: BaseException = ValueError("pydantic rejected a value; the details are hidden because they may quote it")
    with optional("show the details of a ValidationError", "pydantic"):
        custom = sys.modules["pydantic_core"].PydanticCustomError
        problems = [
            {"type": custom(each["type"], each["msg"]), "loc": each["loc"], "input": None} for each in error.errors()
        ]
        hidden = cast("BaseException", error.from_exception_data(error.title, problems, hide_input=True))
    return hidden  # noqa: RET504 - `optional` may have skipped the second assignment
