"""Supervises a child process: restarts it when it exits, and gives up on a crash loop."""

import os
import platform
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, NamedTuple

from fencepost import dev_link
from fencepost.config.worker_variables import OVERRIDES
from fencepost.errors import Exit, Failure
from fencepost.full_disk import full_disk_advice

ERROR_PREFIX: Final = "fencepost: "
"""Prefix of the last log line of a process that refuses to start."""
LOG_TAIL_BYTES: Final = 4096
STOP_TIMEOUT_S: Final = 45.0
"""Covers a stopping worker's wait of up to `drain_s` for webhooks in flight. A second Ctrl-C skips the wait."""
MIN_UPTIME_S: Final = 10.0
"""A process that exits sooner counts as a failed start. So does a usage error, or an exit before `has_started`."""
MAX_FAILED_STARTS: Final = 3
EXIT_POLL_S: Final = 0.02

_NOT_INHERITED: Final = frozenset({"NOTIFY_SOCKET", *OVERRIDES})
"""The socket is the supervisor's, and the overrides are meant for an application's own workers."""
_PR_SET_PDEATHSIG: Final = 1
_DIE_WITH_PARENT: Final = f"""
import ctypes, os, sys
ctypes.CDLL(None).prctl({_PR_SET_PDEATHSIG}, {int(signal.SIGKILL)}, 0, 0, 0)
if os.getppid() != int(sys.argv[1]):  # the parent died before prctl
    sys.exit(1)
os.execv(sys.argv[2], sys.argv[2:])
"""
"""A wrapper script instead of `preexec_fn`, which can deadlock in a process with threads."""


class _Child(NamedTuple):
    """One start of a process. Under `dev`, it has a `dev_link`."""

    process: subprocess.Popen[bytes]
    link: socket.socket | None

    def send(self, kind: dev_link.Kind) -> None:
        assert self.link is not None, "only `dev` reloads"
        dev_link.send(self.link, kind)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def close_link(self) -> None:
        if self.link is not None:
            with suppress(OSError):  # on macOS, if the other end is closed
                self.link.shutdown(socket.SHUT_RDWR)  # a task's forked child may hold the other end open
            self.link.close()


class SupervisedProcess:
    """A supervised Fencepost process. The kernel kills it if the supervisor dies, which is as safe as a stop.

    Attributes:
        is_reloading: it was asked to exit for a reload, and has not been replaced yet.
    """

    def __init__(
        self,
        name: str,
        argv: Sequence[str],
        log: Path,
        write: Callable[[str], None],
        mono_s: Callable[[], float] = time.monotonic,
        *,
        defers_sigterm: bool = False,
        is_dev: bool = False,
        is_reloadable: bool = False,
        variables: Mapping[str, str] | None = None,
        descriptors: Sequence[int] = (),
        on_link: Callable[[socket.socket], None] | None = None,
        has_started: Callable[[], bool] = lambda: True,
    ) -> None:
        """Start the process. Use this object from one thread: the parent-death signal fires when that thread exits.

        Args:
            argv: the program's absolute path and its arguments.
            log: receives its standard output and error.
            write: prints a line to the user at each restart.
            defers_sigterm: start it with SIGTERM blocked, until it has installed its handler (`startup_signal`).
            is_dev: give it a socket from this process (`dev_link`).
            is_reloadable: after failed starts, wait for `reload` instead of raising, because an edit may fix them.
            variables: added to its environment.
            descriptors: inherited at each start.
            on_link: at each start, receives its own copy of this end of that socket.
            has_started: returns False if the latest process is known not to have finished starting.
        """
        self._name, self._argv, self._log, self._write, self._mono_s = name, argv, log, write, mono_s
        self._blocked = [signal.SIGTERM] if defers_sigterm else []
        self._variables, self._descriptors = variables or {}, descriptors
        self._failed_starts = 0
        self._is_first_start = True
        self._is_dev, self._is_reloadable = is_dev, is_reloadable
        self._on_link, self._has_started = on_link, has_started
        self._successor: _Child | None = None
        self.is_reloading = self._awaits_edit = False
        self._start(self._spawn())

    def _spawn(self, *, is_held: bool = False) -> _Child:
        """Spawn a child in its own session, appending its output to the log; it dies with this process."""
        env = {name: value for name, value in os.environ.items() if name not in _NOT_INHERITED}
        env.update(self._variables)
        if is_held:
            env[dev_link.HELD_VARIABLE] = "1"
        wrapper = [sys.executable, "-I", "-S", "-c", _DIE_WITH_PARENT, str(os.getpid())]
        with self._log.open("ab") as log, ExitStack() as stack:
            link, inherited = None, [*self._descriptors]
            if self._is_dev:
                link, other_end = socket.socketpair()
                stack.enter_context(other_end)
                inherited.append(other_end.fileno())
                env[dev_link.VARIABLE] = str(other_end.fileno())
            stack.callback(
                signal.pthread_sigmask, signal.SIG_SETMASK, signal.pthread_sigmask(signal.SIG_BLOCK, self._blocked)
            )
            # A new session, so that Ctrl-C reaches only the supervisor.
            process = subprocess.Popen(  # noqa: S603 -- our own program
                [*wrapper, *self._argv] if platform.system() == "Linux" else self._argv,
                env=env,
                pass_fds=inherited,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        return _Child(process, link)

    def _start(self, child: _Child) -> None:
        self._child, self._started_s = child, self._mono_s()
        if child.link is not None and self._on_link is not None:
            self._on_link(child.link.dup())

    def _restart(self) -> None:
        """Replace the process, which has exited. A successor begins only after `reload`."""
        self._child.close_link()
        if self.is_reloading and self._successor is not None and self._successor.process.poll() is None:
            successor, self._successor = self._successor, None
            self._start(successor)
            successor.send("start")
        else:
            self._start(self._spawn())
        self.is_reloading = self._is_first_start = False

    def prepare_successor(self) -> None:
        """Spawn the process of the next `reload`. It imports Fencepost, and then waits until this one has exited."""
        self.discard_successor()
        self._successor = self._spawn(is_held=True)

    def discard_successor(self) -> None:
        """Kill the waiting process, if any. It has opened nothing, and its libraries may be outdated by the next edit."""
        if self._successor is not None:
            self._successor.kill()
            self._successor.close_link()
            self._successor = None

    @property
    def pid(self) -> int:
        return self._child.process.pid

    def is_running(self) -> bool:
        return self._child.process.poll() is None

    def has_succeeded(self) -> bool:
        """Return whether it has exited with status 0."""
        return self._child.process.poll() == 0

    def reload(self) -> None:
        """Ask the process to exit once it is idle, however long that takes. `restart_if_exited` then replaces it."""
        self._child.send("reload")
        self.is_reloading, self._awaits_edit, self._failed_starts = True, False, 0

    def restart_if_exited(self) -> None:
        """If the process has exited, restart it, and print why it exited unless that was requested.

        Raises:
            Failure: it refused its first start with an error, or failed `MAX_FAILED_STARTS` starts in a row.
        """
        code = self._child.process.poll()
        if code is None or self._awaits_edit:
            return
        if self.is_reloading:
            self._restart()
            return
        reason = _exit_reason(self._log) if code > 0 else ""
        exit_text = f"exited with code {code}{reason}" if code >= 0 else f"was killed by {_signal_name(-code)}"
        has_run = self._mono_s() - self._started_s >= MIN_UPTIME_S and code != Exit.USAGE and self._has_started()
        self._failed_starts = 0 if has_run else self._failed_starts + 1
        if self._is_reloadable and not self._is_first_start and (reason or self._failed_starts == MAX_FAILED_STARTS):
            self._awaits_edit = True
            self._write(f"{self._name} {exit_text}, and will start again after the next edit; its log is {self._log}")
            return
        if self._failed_starts == MAX_FAILED_STARTS or (reason and self._is_first_start):
            raise Failure(f"{self._name} {exit_text}; its log is {self._log}")
        self._restart()
        self._write(f"{self._name} {exit_text}, and was restarted; its log is {self._log}")

    def stop(self, timeout_s: float | None = None, is_forced: Callable[[], bool] = lambda: False) -> None:
        """Send SIGTERM and wait; send SIGKILL after the timeout, by default `STOP_TIMEOUT_S`, on Ctrl-C or if forced."""
        with suppress(KeyboardInterrupt):
            self.terminate(timeout_s, is_forced)
        self.kill()
        self._child.close_link()

    def terminate(self, timeout_s: float | None, is_forced: Callable[[], bool]) -> None:
        """Send SIGTERM, and wait until the process exits, the timeout passes or the stop is forced."""
        self.discard_successor()
        self._child.process.terminate()
        until_s = time.monotonic() + (timeout_s or STOP_TIMEOUT_S)
        while self.is_running() and not is_forced() and time.monotonic() < until_s:
            time.sleep(EXIT_POLL_S)

    def kill(self) -> None:
        """Send SIGKILL and wait for the exit."""
        self._child.kill()


def _signal_name(number: int) -> str:
    """Return a name such as `SIGTERM`, or `signal N` for an unknown number."""
    try:
        return signal.Signals(number).name
    except ValueError:  # most real-time signals have no name
        return f"signal {number}"


def _exit_reason(log: Path) -> str:
    """Return ": MESSAGE" if the log ends with a Fencepost error, or if its disk is too full for one; otherwise ""."""
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - LOG_TAIL_BYTES))
        last = file.read().decode(errors="replace").rstrip().rpartition("\n")[2]
    last = last.rpartition("\0")[2]  # a power loss can end the previous process's log with zeros
    reason = full_disk_advice(log.parent) or (last.removeprefix(ERROR_PREFIX) if last.startswith(ERROR_PREFIX) else "")
    return f": {reason}" if reason else ""
