"""Makes `pdb` work in the worker of `fencepost dev`, whose terminal belongs to `dev` (`dev_terminal`)."""

import bdb
import code
import os
import pdb  # noqa: T100 - this module provides the debugger
import sys
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import FrameType, TracebackType
from typing import IO, ClassVar, Final, cast, override

from fencepost import dev_link
from fencepost.worker.engine.python_tasks import task_hooks
from fencepost.worker.task import CURRENT_RUN, Run

_WAKE_S: Final = 0.1
_STEP_S: Final = 2.0
"""How long a debugger keeps the terminal during a step, so that the next prompt is not another task's."""


class SharedTerminal:
    """Gives `dev`'s terminal to one debugger at a time."""

    def __init__(self, link: dev_link.DevLink) -> None:
        self._link = link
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
            time.sleep(_WAKE_S)

    def release(self, *, after_s: float) -> None:
        self._held_until_s = time.monotonic() + after_s

    def ask(self, prompt: str) -> str:
        """Print the prompt and return the line typed; "" at the end of the input. The caller has the terminal."""
        dev_link.send(self._link.socket, "prompt", prompt)
        return self._link.inputs.get()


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


class _Console(code.InteractiveConsole):
    """The interpreter of the `interact` command. That of `pdb` reads the real standard input."""

    def __init__(self, names: dict[str, object], streams: IO[str]) -> None:
        super().__init__({"exit": sys.exit, "quit": sys.exit, **names})  # the built-in ones close `sys.stdin`
        self._streams = streams

    @override
    def write(self, data: str) -> None:
        self._streams.write(data)

    @override
    def raw_input(self, prompt: str = "") -> str:
        self.write(prompt)
        if line := self._streams.readline():
            return line.removesuffix("\n")
        raise EOFError


class _TaskDebugger(pdb.Pdb):
    """A debugger on `dev`'s terminal. `install_debugger` sets the class's attributes."""

    terminal: ClassVar[SharedTerminal]
    on_pause: ClassVar[staticmethod[[Run], None]]
    worker_pid: ClassVar[int]

    def __init__(self, *, skip: Iterable[str] | None = None, readrc: bool = True, **_: object) -> None:
        """Ignore the options for a real terminal, such as the `mode` in which `quit` exits the process."""
        streams = cast("IO[str]", _Streams(self.terminal))
        # The worker needs its own signal handlers.
        super().__init__(stdin=streams, stdout=streams, skip=skip, nosigint=True, readrc=readrc)
        self._is_stepping = False

    @override
    def set_trace(self, frame: FrameType | None = None, *, commands: Iterable[str] | None = None) -> None:
        """Pause in a frame. The inherited method would make other tasks reuse this debugger."""
        if not self._skip_in_child():
            self.rcLines.extend(commands or ())
            bdb.Bdb.set_trace(self, frame or sys._getframe(1))  # noqa: SLF001 - documented, despite its name

    @override
    def do_interact(self, arg: str) -> None:
        """Start an interpreter with the current frame's names. Ctrl-D or exit() returns to the debugger."""
        assert self.curframe is not None, "commands run in a frame"
        console = _Console({**self.curframe.f_globals, **self.curframe.f_locals}, self.stdout)
        with suppress(SystemExit):
            console.interact("*interactive*", exitmsg="")

    @override
    def interaction(self, frame: FrameType | None, traceback: TracebackType | BaseException | None) -> None:
        """Prompt for commands until one resumes the task. After an exception, there is no `frame`."""
        if frame is None and self._skip_in_child():
            return
        if frame is not None and _is_past_the_task(frame):
            self.set_continue()  # further steps would lead through the worker
            return
        run = CURRENT_RUN.get()
        if run is not None:
            self.on_pause(run)
        if self.terminal.acquire(self) and run is not None:
            self.message(f"task {run.task}, run {run.id}, attempt {run.attempt}, is paused in the debugger")
        self._is_stepping = True
        try:
            super().interaction(frame, cast("TracebackType | None", traceback))
        finally:
            self.terminal.release(after_s=_STEP_S if self._is_stepping and not self.quitting else 0.0)

    @override
    def set_continue(self) -> None:
        self._is_stepping = False
        super().set_continue()

    def _skip_in_child(self) -> bool:
        """Return True, after printing why, in a forked child. It would never receive its input."""
        if os.getpid() == self.worker_pid:
            return False
        sys.stderr.write("skipped a breakpoint in a child process\n")
        return True


def _is_past_the_task(frame: FrameType) -> bool:
    """Return whether a frame is the caller of a task, or the worker's code that handles the task's result."""
    is_of_worker = str(frame.f_globals.get("__name__")).startswith("fencepost.worker.")
    return is_of_worker and any(each and each.f_globals is vars(task_hooks) for each in (frame, frame.f_back))


def install_debugger(terminal: SharedTerminal, on_pause: Callable[[Run], None]) -> None:
    """Make `pdb.Pdb()` return a debugger on `dev`'s terminal. `breakpoint()` and `pdb.post_mortem()` both call it.

    That also covers the functions that were imported by name. Subclasses, and a `Pdb` with its own streams, are unchanged.

    Args:
        on_pause: called in a task's thread whenever the task stops at a prompt.
    """
    _TaskDebugger.terminal = terminal
    _TaskDebugger.on_pause = staticmethod(on_pause)
    _TaskDebugger.worker_pid = os.getpid()
    pdb.Pdb.__new__ = staticmethod(_new_debugger)  # type: ignore[assignment,method-assign]  # no hook exists


def _new_debugger(kind: type[pdb.Pdb], /, *args: object, **options: object) -> pdb.Pdb:
    may_have_streams = bool(args) or "stdin" in options or "stdout" in options
    return object.__new__(_TaskDebugger if kind is pdb.Pdb and not may_have_streams else kind)
