"""Shares the terminal of `fencepost dev` between its own output and the debuggers of its worker (`dev_debugger`)."""

import os
import select
import socket
import sys
import termios
import time
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from threading import Event, RLock, Thread
from typing import Final

from fencepost import dev_link
from fencepost.errors import OutputError
from fencepost.process.dev.worker_output import WorkerOutput
from fencepost.process.standard_streams import is_in_background

_POLL_S: Final = 0.1
_TYPE_AHEAD_S: Final = 2.0
"""Earlier input is kept only for a prompt that follows the last one so soon, as when commands are pasted."""
_MAX_HELD: Final = 1_000
_MAX_LINE_BYTES: Final = 4_096
_NO_TERMINAL: Final = "skipped a breakpoint: the standard input of `fencepost dev` is not a terminal"


class DevTerminal:
    """Prints for `dev`, and holds that output back while a debugger's prompt is open.

    Attributes:
        incarnation: the ID of the current worker, once it has sent it.
    """

    def __init__(self, worker_log: Path, write: Callable[[str], None], stopping: Event) -> None:
        """Once `stopping` is set, every debugger quits, which fails its task."""
        self.incarnation: str | None = None
        self._write = write
        self._stopping = stopping
        self._output = WorkerOutput(worker_log, self.write)
        self._lock = RLock()
        self._is_prompting = False
        self._answered_s = float("-inf")
        self._held = deque[str](maxlen=_MAX_HELD)
        self._link: socket.socket | None = None

    def write(self, text: str) -> None:
        """Print a line now, or once the open prompt is answered."""
        with self._lock:
            if self._is_prompting:
                self._held.append(text)
            else:
                self._write(text)

    def print_task_output(self) -> Collection[str]:
        """Print what in-process tasks have written, and return the IDs of all runs whose failure that has shown.

        While a prompt is open, the output waits in the worker's log.
        """
        with self._lock:
            if not self._is_prompting:
                self._output.print_new_lines()
            return self._output.logged_runs

    def serve_worker(self, link: socket.socket) -> None:
        """Handle the messages of a new worker in the background, and close `link` when it exits."""
        with self._lock:
            self._link, self.incarnation = link, None
        Thread(target=self._serve, args=(link,), name="worker-link", daemon=True).start()

    def _serve(self, link: socket.socket) -> None:
        with link, suppress(OutputError):  # the main thread meets that error too
            for kind, text in dev_link.receive(link):
                if kind == "prompt":
                    dev_link.send(link, "input", self._ask(text, link))
                    continue
                with self._lock:
                    if link is self._link:
                        self.incarnation = text

    def _ask(self, prompt: str, link: socket.socket) -> str:
        """Return the debugger's next command; "" makes it quit."""
        if self._stopping.is_set():
            return ""
        with self._lock:
            self.print_task_output()  # what the task printed before it paused
            if sys.stdin is None or not sys.stdin.isatty():
                self._write(_NO_TERMINAL)
                return "continue\n"
            if time.monotonic() > self._answered_s + _TYPE_AHEAD_S:
                _discard_input()  # a spare `continue` would skip this breakpoint
            _print_unfinished_line(prompt)
            self._is_prompting = True
        line = self._read_line(link)
        self._answered_s = time.monotonic()
        with self._lock:
            self._is_prompting = False
            if not line.endswith("\n"):
                _print_unfinished_line("\n")
            while self._held:
                self._write(self._held.popleft())
        return line

    def _read_line(self, link: socket.socket) -> str:
        """Wait for a line. Return "" for Ctrl-D, if `dev` is stopping, or if the worker has exited."""
        source = sys.stdin.fileno()
        while not self._stopping.is_set():
            # Reading as a background job would suspend `dev`.
            sources = [] if is_in_background(source) else [source]
            ready, _, _ = select.select([link.fileno(), *sources], (), (), _POLL_S)
            if link.fileno() in ready:  # a worker sends nothing while it waits for input
                break
            if ready:
                with suppress(OSError):  # the terminal was closed
                    return os.read(source, _MAX_LINE_BYTES).decode(sys.stdin.encoding, errors="replace")
                break
        return ""


def _discard_input() -> None:
    if not is_in_background(sys.stdin.fileno()):  # otherwise it is another job's
        with suppress(termios.error):
            termios.tcflush(sys.stdin, termios.TCIFLUSH)


def _print_unfinished_line(text: str) -> None:
    with suppress(AttributeError, OSError):  # `write` reports a closed or broken standard output
        sys.stdout.buffer.write(text.encode(sys.stdout.encoding, errors="backslashreplace"))
        sys.stdout.buffer.flush()
