"""Detects a signal to all of an application's processes, without touching its signal handlers.

An application server may drain its requests for many seconds between that signal and stopping its embedded worker. An
idle child process dies of the signal at once, together with the subprocesses of tasks.
"""

import shutil
import subprocess
import sys
import threading
from pathlib import Path
from typing import Final

from fencepost.worker.task import detached

_PYTHON_CAT: Final = ("-I", "-S", "-c", "import os; os.read(0, 1)")


class Sentinels:
    """Keeps one idle child process, from the first time that it is needed. Thread-safe."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        self._is_closed = False
        self._lock = threading.RLock()  # a finalizer may start a process while the lock is held

    def current(self) -> "subprocess.Popen[bytes] | None":
        """Return a sentinel that is running now, or None if none can be started."""
        with self._lock:
            if self._process is not None and self._process.poll() is not None:
                self._discard()
            if self._process is None and not self._is_closed:
                self._process = _start()
            return self._process

    def close(self) -> None:
        """Kill the sentinel, and start no other."""
        with self._lock:
            self._is_closed = True
            self._discard()

    def _discard(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            with process:  # closes the pipe and reaps it
                process.kill()


def _start() -> "subprocess.Popen[bytes] | None":
    """Start a process that reads from a pipe, so that it also exits if this one crashes."""
    if cat := shutil.which("cat"):
        argv = [cat]
    elif Path(sys.executable or "").name.startswith("python"):
        argv = [sys.executable, *_PYTHON_CAT]
    else:
        return None  # under uWSGI or in a frozen application, `sys.executable` would start the application again
    try:
        with detached():
            return subprocess.Popen(  # noqa: S603 - a fixed command
                argv, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, cwd="/"
            )
    except OSError:
        return None
