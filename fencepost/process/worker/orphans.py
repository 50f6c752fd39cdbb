"""Makes a standalone worker the parent of its tasks' orphans, reaps them, and kills them at the end.

As a child subreaper, the worker stays an ancestor of every process that a task starts, whatever its session, group,
user or environment. Having no children therefore proves that none is left.
"""

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import wraps
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from fencepost import linux
from fencepost.worker.engine.linux import host

_SWEEP_S: Final = 1.0
_KILL_POLL_S: Final = 0.01
_SPAWNERS: Final = (
    *((os, name) for name in ("fork", "forkpty", "posix_spawn", "posix_spawnp")),
    (subprocess, "_fork_exec"),
    (import_module("_posixsubprocess"), "fork_exec"),
)


def adopt_orphans() -> bool:
    """Become a subreaper, and reap orphans while the current event loop runs. Return False if the kernel refuses."""
    if not host.IS_LINUX:
        return False
    reaper = OrphanReaper()
    reaper.record_children()
    reaper.start()
    return linux.become_subreaper()


class OrphanReaper:
    """Reaps adopted children, and leaves the exit status of any other child to the code that started it.

    The kernel does not tell the two apart. Children that Python starts are recorded. Native code that starts one, such
    as `os.system`, has until the next sweep to collect it.
    """

    def __init__(self) -> None:
        self._started = set[int]()
        self._zombies = set[host.Key]()

    def record_children(self) -> None:
        """Record the existing children, and wrap the standard library's ways to start more."""
        for module, name in _SPAWNERS:
            if (spawn := getattr(module, name, None)) is not None:
                setattr(module, name, self._recording(spawn))
        self._started.update(each.pid for each in host.children(os.getpid()))

    def _recording(self, spawn: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(spawn)
        def record(*args: object, **kwargs: object) -> object:
            result = spawn(*args, **kwargs)
            if pid := result[0] if isinstance(result, tuple) else result:
                self._started.add(pid)
            return result

        return record

    def start(self) -> None:
        """Sweep periodically for as long as the current event loop runs."""
        self.sweep()
        asyncio.get_running_loop().call_later(_SWEEP_S, self.start)

    def sweep(self) -> None:
        """Reap the adopted children that had already exited at the previous sweep."""
        self._started -= {pid for pid in self._started.copy() if not _is_child(pid)}
        found = host.children(os.getpid()) if _has_zombie() else ()
        zombies = {each.key for each in found if not each.alive and each.pid not in self._started}
        for pid, _ in zombies & self._zombies:
            with suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)
        self._zombies = zombies


def _is_child(pid: int) -> bool:
    try:
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def _has_zombie() -> bool:
    with suppress(ChildProcessError):
        return os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
    return False


def kill_descendants(spared: Collection[host.Key], within_s: float) -> bool:
    """Kill every descendant outside the trees of the `spared` children; return whether the kernel confirms that.

    Call it in the main thread of a subreaper. The children of a killed child become its own, and are killed next.
    """
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # only this loop may remove a child
    until_s = time.monotonic() + within_s
    while True:
        try:
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        except ChildProcessError:
            return True
        if _has_only(spared):
            return True
        if time.monotonic() >= until_s:
            return False
        for child in host.children(os.getpid()):
            if child.key not in spared:
                below = [each.key for each in host.descendants(child.key)]
                has_spared = any(key in spared for key in below)  # as a fork server has, until it exits
                for key in (child.key, *(() if has_spared else below)):
                    host.send_signal(key, signal.SIGKILL)
        time.sleep(_KILL_POLL_S)


def _has_only(spared: Collection[host.Key]) -> bool:
    """Return whether all children are spared. The kernel's list includes zombies, and processes that /proc hides."""
    try:
        pids = Path("/proc/thread-self/children").read_text().split()
        return all(host.key_of(int(pid)) in spared for pid in pids)
    except OSError:
        return False
