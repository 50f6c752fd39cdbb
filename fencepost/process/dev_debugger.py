"""Makes `breakpoint()` work in the worker of `fencepost dev`, whose terminal belongs to `dev` (`dev_terminal`)."""

import os
import pdb  # noqa: T100 - this module provides the debugger
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from queue import Empty
from types import FrameType, TracebackType
from typing import IO, Final, cast

from fencepost import dev_link
from fencepost.worker.engine import task_hooks
from fencepost.worker.task import CURRENT_RUN, Run

_WAKE_S: Final = 0.1
_STEP_S: Final = 2.0
"""How long a debugger keeps the terminal during a step, so that the next prompt is not another task's."""


class SharedTerminal:
    """Gives `dev`'s terminal to one debugger at a time."""

    def __init__(self, link: dev_link.DevLink, while_waiting: Callable[[], None]) -> None:
        """`while_waiting` is called often, in each thread that waits for the terminal or for input."""
        self._link = link
        self._while_waiting = while_waiting
        self._lock = threading.Lock()
        self._holder: object = None
        self._held_until_s = 0.0

    def acquire(self, debugger: object) -> bool:
        """Wait for the terminal. Return whether another debugger, or none, had it last."""
        while True:
            with self._lock:
                previous = self._holder
                if previous is debugger or time.monotonic() >= self._held_until_s:
                    self._holder, self._held_until_s = debugger, float("inf")
                    return previous is not debugger
            self._while_waiting()
            time.sleep(_WAKE_S)

    def release(self, *, after_s: float) -> None:
        self._held_until_s = time.monotonic() + after_s

    def ask(self, prompt: str) -> str:
        """Print the prompt and return the line typed; "" at the end of the input. The caller has the terminal."""
        dev_link.send(self._link.socket, "prompt", prompt)
        while True:
            with suppress(Empty):
                return self._link.inputs.get(timeout=_WAKE_S)
            self._while_waiting()


class _Streams:
    """The standard input and output of one debugger. Its output is sent with its next prompt."""

    encoding = "utf-8"

    def __init__(self, terminal: SharedTerminal) -> None:
        self._terminal = terminal
        self._written: list[str] = []

    def write(self, text: str) -> int:
        self._written.append(text)
        return len(text)

    def flush(self) -> None:
        """Do nothing: see the class."""

    def isatty(self) -> bool:
        return False

    def readline(self) -> str:
        written, self._written = self._written, []
        return self._terminal.ask("".join(written))


class _TaskDebugger(pdb.Pdb):
    def __init__(self, terminal: SharedTerminal, on_pause: Callable[[Run], None]) -> None:
        streams = cast("IO[str]", _Streams(terminal))
        super().__init__(stdin=streams, stdout=streams, nosigint=True)  # the worker needs its own signal handlers
        self._terminal = terminal
        self._on_pause = on_pause
        self._is_stepping = False

    def interaction(self, frame: FrameType | None, traceback: TracebackType | BaseException | None) -> None:
        """Prompt for commands until one resumes the task."""
        if frame is not None and _is_past_the_task(frame):
            self.set_continue()  # further steps would lead through the worker
            return
        run = CURRENT_RUN.get()
        if run is not None:
            self._on_pause(run)
        if self._terminal.acquire(self) and run is not None:
            self.message(f"task {run.task}, run {run.id}, attempt {run.attempt}, is paused in the debugger")
        self._is_stepping = True
        try:
            super().interaction(frame, cast("TracebackType | None", traceback))
        finally:
            self._terminal.release(after_s=_STEP_S if self._is_stepping and not self.quitting else 0.0)

    def set_continue(self) -> None:
        self._is_stepping = False
        super().set_continue()


def _is_past_the_task(frame: FrameType) -> bool:
    """Return whether a frame is the caller of a task, or the worker's code that handles the task's result."""
    is_of_worker = str(frame.f_globals.get("__name__")).startswith("fencepost.worker.")
    return is_of_worker and any(each and each.f_globals is vars(task_hooks) for each in (frame, frame.f_back))


def install_debugger(terminal: SharedTerminal, on_pause: Callable[[Run], None]) -> None:
    """Replace `pdb.set_trace`, which `breakpoint()` calls unless `PYTHONBREAKPOINT` names something else.

    Args:
        on_pause: called in a task's thread whenever the task stops at a prompt.
    """
    worker_pid = os.getpid()

    def set_trace(*, header: str | None = None, **_: object) -> None:
        if os.getpid() != worker_pid:  # a forked child would never receive its input
            sys.stderr.write("skipped a breakpoint in a child process\n")
            return
        debugger = _TaskDebugger(terminal, on_pause)
        if header is not None:
            debugger.message(header)
        debugger.set_trace(sys._getframe(1))  # noqa: SLF001 - documented, despite its name

    pdb.set_trace = set_trace
