"""The end of a socket from `fencepost dev` in the processes that it starts. Each line is a JSON `[kind, text]`."""

import json
import os
import signal
import socket
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import suppress
from functools import cache
from queue import SimpleQueue
from threading import Event, Thread
from typing import Final, Literal

VARIABLE: Final = "FENCEPOST_DEV_PIPE"
"""Holds the descriptor's number."""
HELD_VARIABLE: Final = "FENCEPOST_DEV_HELD"
"""Set for a worker that must not begin before the message `start`."""
CONSOLE_SOCKET_VARIABLE: Final = "FENCEPOST_DEV_CONSOLE_SOCKET"
"""Holds the descriptor of the socket on which `up` has listened for the console's first visitor."""

Kind = Literal["start", "reload", "input", "incarnation", "prompt"]
"""`dev` sends the first three, and its worker the others. Each `prompt` of a debugger gets one `input`."""


def send(link: socket.socket, kind: Kind, text: str = "") -> None:
    """Send a message, unless the other process has exited."""
    with suppress(OSError):
        link.sendall(json.dumps([kind, text]).encode() + b"\n")


def receive(link: socket.socket) -> Iterator[tuple[Kind, str]]:
    """Yield messages until the other process exits."""
    with suppress(OSError), link.makefile("rb") as lines:
        for line in lines:
            if line.endswith(b"\n"):  # otherwise the sender was killed while it wrote
                kind, text = json.loads(line)
                yield kind, text


class DevLink:
    """The connection to `dev`. This process dies with it, also on a system without a parent-death signal.

    Attributes:
        may_start: set once the worker that this process replaces has exited.
        reload_requested: completes when `dev` requests a reload.
        inputs: the lines typed at a debugger's prompts; "" is the end of the input.
    """

    def __init__(self, link: socket.socket, *, is_held: bool) -> None:
        self.socket = link
        self.may_start = Event()
        if not is_held:
            self.may_start.set()
        self.inputs = SimpleQueue[str]()
        self.reload_requested = Future[None]()
        self.reload_requested.set_running_or_notify_cancel()  # so that nobody can cancel it
        Thread(target=self._listen, name="fencepost-dev", daemon=True).start()

    def _listen(self) -> None:
        for kind, text in receive(self.socket):
            if kind == "input":
                self.inputs.put(text)
            elif kind == "start":
                self.may_start.set()
            elif not self.reload_requested.done():
                self.reload_requested.set_result(None)
        os.kill(os.getpid(), signal.SIGKILL)


@cache
def link_to_dev() -> DevLink | None:
    """Return the connection, which the first call opens; None unless `dev` started this process."""
    number = os.environ.pop(VARIABLE, "")  # not for the processes of jobs
    if not number.isdecimal():
        return None
    link = socket.socket(fileno=int(number))
    link.set_inheritable(False)
    link.settimeout(None)  # whatever default the application has set
    return DevLink(link, is_held=bool(os.environ.pop(HELD_VARIABLE, None)))
