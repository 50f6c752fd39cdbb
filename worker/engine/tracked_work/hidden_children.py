"""Hides the worker's own child processes from the calls that wait for any child, and from psutil's list of children.

Only PID 1 needs this, because it adopts every orphan. A task could otherwise take a sentinel's exit status for that of
its own child. A wait for one particular process is never changed.
"""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache, wraps
from importlib import import_module
from math import inf
from time import monotonic
from types import ModuleType
from typing import Any, Final

from fencepost.worker.engine.python_tasks.integrations import optional
from fencepost.worker.engine.tracked_work.builtin_wrapper import BuiltinWrapper

# ruff: noqa: ANN401 - the wrappers forward arbitrary arguments

_LINGER_S: Final = 5.0
"""A thread that has reaped a hidden child needs time to look it up. The kernel reuses a PID only after all others."""
_WAITS: Final[dict[str, Callable[..., bool]]] = {
    "wait": lambda: True,
    "wait3": lambda *_, **__: True,
    "wait4": lambda pid, *_, **__: pid <= 0,
    "waitpid": lambda pid, *_: pid <= 0,
    "waitid": lambda kind, *_: kind in {os.P_ALL, os.P_PGID},
}
"""The functions of `os`, each with a test of whether its arguments leave the choice of a child to the kernel."""

_hidden_until_s: Final[dict[int, float]] = {}


def hide(pid: int) -> None:
    """Hide a child before it can exit. Call `forget` once it has been reaped."""
    if os.getpid() == 1:
        _hidden_until_s[pid] = inf


def forget(pid: int) -> None:
    now_s = monotonic()
    _hidden_until_s[pid] = now_s + _LINGER_S
    for each, until_s in _hidden_until_s.copy().items():
        if until_s < now_s:
            _hidden_until_s.pop(each, None)


def _is_hidden(pid: int) -> bool:
    is_fork = os.getpid() != 1  # its copy of the table is never updated
    return not is_fork and monotonic() < _hidden_until_s.get(pid, -inf)


@cache
def install() -> None:
    """Wrap the calls, also in the modules that have already run `from os import wait`."""
    wrappers = {id(getattr(os, name)): _wrap_wait(getattr(os, name), test) for name, test in _WAITS.items()}
    for module in sys.modules.copy().values():
        if issubclass(type(module), ModuleType):
            members = object.__getattribute__(module, "__dict__")  # `vars` would load a lazy module
            members |= {name: wrappers[id(each)] for name, each in members.copy().items() if id(each) in wrappers}
    with optional("hide its idle sh process", "psutil"), suppress(ImportError):
        _wrap_children(import_module("psutil").Process)  # now, because a task may import it only when it runs


def _wrap_wait(original: Callable[..., Any], takes_any_child: Callable[..., bool]) -> BuiltinWrapper:
    @wraps(original)
    def wait(*args: Any, **kwargs: Any) -> Any:
        while True:
            result = original(*args, **kwargs)  # starts with the PID, but `waitid` may return None
            if result is None or not _is_hidden(result[0]) or not takes_any_child(*args, **kwargs):
                return result
            with suppress(ChildProcessError):  # after WNOWAIT, the same status would be returned again
                os.waitpid(result[0], os.WNOHANG | os.WUNTRACED | os.WCONTINUED)

    return BuiltinWrapper(wait, "os")


def _wrap_children(process_class: Any) -> None:
    original = process_class.children

    @wraps(original)
    def children(*args: Any, **kwargs: Any) -> list[Any]:
        return [each for each in original(*args, **kwargs) if not _is_hidden(each.pid)]

    process_class.children = children
