"""Decides whether a SIGTERM to an isolated task may also have stopped one of its subprocesses.

Any subprocess counts, however it was started or exited, unless it is known to have been gone well before the signal.
"""
# ruff: noqa: ANN401 - the wrappers forward arbitrary arguments

import asyncio
import os
import resource
import subprocess
import threading
from collections.abc import Callable
from functools import wraps
from math import inf
from pathlib import Path
from time import monotonic
from typing import Any

from fencepost.worker.engine.tracked_work.builtin_wrapper import BuiltinWrapper
from fencepost.worker.engine.tracked_work.subprocess_exits import SIGNAL_WAIT_S


class ReapedChildren:
    """Dates the exits of this process's children. Create it before the task is called."""

    def __init__(self) -> None:
        self._usage = _children_usage()  # changes whenever a child is reaped
        self._reaped_s = -inf
        self._has_orphans = False

    def install(self) -> None:
        """Wrap the calls that wait for a subprocess. `Popen.wait` and `multiprocessing` use `os.waitpid`."""
        for name in ("waitpid", "system"):
            setattr(os, name, BuiltinWrapper(self._checking_after(getattr(os, name)), "os"))
        subprocess.Popen.poll = self._checking_after(subprocess.Popen.poll)  # type: ignore[method-assign]  # no hook exists
        wait = asyncio.subprocess.Process.wait

        @wraps(wait)
        async def wait_and_check(process: asyncio.subprocess.Process) -> int:
            status = await wait(process)
            self._check()
            return status

        asyncio.subprocess.Process.wait = wait_and_check  # type: ignore[method-assign,assignment]  # no hook exists

    def may_have_been_signalled(self) -> bool:
        """Return whether a subprocess may have been running when the signal that is being handled was sent."""
        try:
            os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            has_undated_exit = _children_usage() != self._usage
            return has_undated_exit or self._has_orphans or monotonic() - self._reaped_s < SIGNAL_WAIT_S
        return True

    def _checking_after(self, wait: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(wait)
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            result = wait(*args, **kwargs)
            self._check()
            return result

        return wrapper

    def _check(self) -> None:
        """Date the children that were reaped since the last check.

        Only the main thread can do so. Another may run while a long C call delays the handler of an earlier signal.
        """
        if threading.current_thread() is threading.main_thread() and (usage := _children_usage()) != self._usage:
            self._has_orphans = _keeper_may_have_orphans()
            self._reaped_s = monotonic()
            self._usage = usage  # last, because the handler can run between any two of these lines


def _children_usage() -> resource.struct_rusage:
    return resource.getrusage(resource.RUSAGE_CHILDREN)


def _keeper_may_have_orphans() -> bool:
    """Return whether a subprocess may have left a process behind, as `ssh -f` does. The keeper inherits those."""
    keeper = os.getppid()
    try:
        return Path(f"/proc/{keeper}/task/{keeper}/children").read_text().split() != [str(os.getpid())]
    except OSError:
        return True
