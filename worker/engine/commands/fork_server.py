"""The worker's handle on a process that forks keepers."""

import asyncio
import json
import os
import resource
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import astuple
from pathlib import Path
from typing import Final

from fencepost.worker.engine.commands.record import Limits
from fencepost.worker.engine.tracked_work import forks

_COMMAND_SERVER: Final = (
    "import sys; sys.path.insert(0, sys.argv.pop(1)); from fencepost.worker.engine.keeper import main; main()"
)
_ROOT: Final = str(Path(__file__).parents[4])
_INTERPRETER_ENV: Final = {name: os.environ[name] for name in ("LD_LIBRARY_PATH",) if name in os.environ}
"""Variables that the interpreter may need to start. Commands do not inherit them."""
_OPEN_FILES: Final = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
"""The original soft limit, which commands inherit even after the worker raises its own."""
_BUSY_S: Final = 0.001  # retry interval while the fork server is busy


def command_server_argv() -> list[str]:
    """Return the command line of a server that has imported only the keeper and the standard library."""
    return [sys.executable, "-I", "-S", "-c", _COMMAND_SERVER, _ROOT]


class ForkServer:
    """Runs a program that calls `keeper.main`, and restarts it if it dies."""

    def __init__(self, argv: Sequence[str], limits: Limits, env: Mapping[str, str] = _INTERPRETER_ENV) -> None:
        """The arguments of `keeper.main` are appended to `argv`."""
        self._argv, self._limits, self._env = argv, limits, env
        self._cwd = _working_directory()  # the server may start later, while a task has changed it
        self._running: tuple[subprocess.Popen[bytes], socket.socket] | None = None

    def start(self) -> socket.socket:
        """Start the process unless it was started, and return its socket. Raises OSError."""
        if self._running is not None:
            return self._running[1]
        ours, theirs = socket_pair()
        ours.setblocking(False)  # noqa: FBT003 - positional-only
        # gevent's `Popen` runs the fork hooks, which would close the socket in the child unless it is detached.
        passed = theirs.detach()
        try:
            process = subprocess.Popen(  # noqa: S603 - fixed interpreter and module
                [*self._argv, str(passed), json.dumps(astuple(self._limits)), str(_OPEN_FILES)],
                env=self._env,
                cwd=self._cwd if self._cwd is not None and os.access(self._cwd, os.X_OK) else None,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=(passed,),
                start_new_session=True,
            )
        except OSError:
            ours.close()
            raise
        finally:
            os.close(passed)
        self._running = process, ours
        return ours

    def stop(self) -> None:
        """Kill and reap the process. Its keepers keep running."""
        if self._running is not None:
            process, sock = self._running
            sock.close()
            process.kill()  # it holds no state, and may still be importing
            process.wait()
            self._running = None

    async def request_fork(self, handles: list[int]) -> None:
        """Send a new keeper's socket and record file. Raises OSError."""
        while True:
            try:
                socket.send_fds(self.start(), [b"k"], handles)
            except BlockingIOError:  # its queue is full
                await asyncio.sleep(_BUSY_S)
            except BrokenPipeError, ConnectionResetError:
                self.stop()
            else:
                return


def _working_directory() -> Path | None:
    try:
        return Path.cwd()
    except FileNotFoundError:
        return None


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Return connected sockets that forked children do not keep open: each side detects the other's exit by EOF."""
    pair = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    for each in pair:
        forks.close_in_children(each, socket.socket.close)
    return pair
