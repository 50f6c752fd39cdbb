"""Detects a signal to all of an application's processes, without touching its signal handlers.

An application server may drain its requests for many seconds between that signal and stopping its embedded worker. A
sentinel is an idle process that reports the signal at once. It shares the application's process group and cgroup, but
is an orphan, because tasks wait for and kill the application's descendants. For PID 1, see `child_sentinels`.
"""

import os
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import IO, Final

from fencepost import linux
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.tracked_work import forks, hidden_children
from fencepost.worker.task import detached

# Each program is a launcher that starts the sentinel, and waits to be killed. The sentinel prints its PID, and then a
# newline if it gets a signal that stops applications. It exits at the end of its input, so also if this process crashes.
# Its status is 0, because the process that adopts it may be a server that logs the errors of its children.
_SHELL: Final = "/bin/sh"
_SHELL_LAUNCHER: Final = '"$0" -c "$1"; exit'  # with `&`, the sentinel would ignore SIGINT
_SHELL_SENTINEL: Final = "trap 'echo; exit 0' TERM INT HUP QUIT; echo $$; read line; exit 0"
_PYTHON_PROGRAM: Final = """
import os, signal
if os.fork():
    os.wait()
else:
    for each in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT):
        signal.signal(each, lambda *_: (print(flush=True), os._exit(0)))
    print(os.getpid(), flush=True)
    os.read(0, 1)
"""


class Sentinel:
    """A sentinel process, which is observed through its pipes. Thread-safe."""

    def __init__(self, pid: int, stdin: IO[bytes], stdout: IO[bytes]) -> None:
        self.pid = pid
        self.is_retired = False
        self._stdin = stdin
        self._stdout = stdout
        self._saw_shutdown = False
        self._lock = threading.RLock()  # a finalizer may start a process while the lock is held
        os.set_blocking(stdout.fileno(), False)
        forks.close_in_children(self, Sentinel._close_pipes)
        _open.add(self)

    def is_watching(self) -> bool:
        """Return whether it would still report a signal."""
        self._poll()
        return not self._stdout.closed

    def saw_shutdown(self) -> bool:
        """Return whether it has reported a signal. One that died of any other, such as SIGKILL, has not."""
        self._poll()
        return self._saw_shutdown

    def close(self) -> None:
        """Make it exit."""
        with self._lock:
            self._poll()
            self._close_pipes()

    def retire(self) -> None:
        """Make it exit because nothing is left to watch. Unlike a lost sentinel, a retired one has missed no signal."""
        with self._lock:
            self.is_retired = self.is_watching()
            self._close_pipes()

    def _poll(self) -> None:
        with self._lock, suppress(BlockingIOError):
            if not self._stdout.closed:
                self._saw_shutdown = bool(os.read(self._stdout.fileno(), 1))
                self._close_pipes()

    def _close_pipes(self) -> None:
        _open.discard(self)
        self._stdin.close()
        self._stdout.close()


_open: Final = set[Sentinel]()


def is_own_sentinel(pid: int) -> bool:
    """Return whether a process is a running sentinel of this one."""
    return any(each.pid == pid and each.is_watching() for each in _open.copy())


class Sentinels:
    """Keeps one sentinel, from the first time that it is needed. Thread-safe."""

    def __init__(self) -> None:
        self._current: Sentinel | None = None
        self._is_closed = False
        self._lock = threading.RLock()  # a finalizer may start a process while the lock is held

    def current(self) -> Sentinel | None:
        """Return a sentinel that is watching now, or None if none can be started."""
        with self._lock:
            if self._current is None or not self._current.is_watching():
                self._current = None if self._is_closed else start_sentinel()
            return self._current

    def close(self) -> None:
        """Stop the sentinel, and start no other."""
        with self._lock:
            self._is_closed = True
            if self._current is not None:
                self._current.close()


def start_sentinel() -> Sentinel | None:
    """Return a new sentinel, or None if none can be started."""
    if os.access(_SHELL, os.X_OK):
        argv = [_SHELL, "-c", _SHELL_LAUNCHER, _SHELL, _SHELL_SENTINEL]
    elif Path(sys.executable or "").name.startswith("python"):
        argv = [sys.executable, "-I", "-S", "-c", _PYTHON_PROGRAM]
    else:
        return None  # under uWSGI or in a frozen application, `sys.executable` would start the application again
    with detached():
        try:
            launcher = subprocess.Popen(  # noqa: S603 - a fixed command
                argv, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, cwd="/"
            )
        except OSError:
            return None
        assert launcher.stdin is not None and launcher.stdout is not None, "both are pipes"  # noqa: PT018 - one fact
        hidden_children.hide(launcher.pid)
        pid = launcher.stdout.readline()
        has_started = pid.strip().isdigit()  # otherwise the launcher could not fork, or was killed first
        if has_started:
            hidden_children.hide(int(pid))
        _orphan_child_of(launcher)
        hidden_children.forget(launcher.pid)
    if not has_started:
        launcher.stdin.close()
        launcher.stdout.close()
        return None
    return Sentinel(int(pid), launcher.stdin, launcher.stdout)


def _orphan_child_of(launcher: subprocess.Popen[bytes]) -> None:
    """Kill and reap the launcher. A subreaper would adopt its child, so this process is none for that moment."""
    is_subreaper = host.IS_LINUX and linux.is_subreaper()
    if is_subreaper:
        linux.stop_being_subreaper()
    try:
        launcher.kill()
        launcher.wait()
    finally:
        if is_subreaper:
            linux.become_subreaper()
