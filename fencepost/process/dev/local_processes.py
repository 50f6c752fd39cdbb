"""The child processes of `fencepost dev` and `fencepost up`: the voters of this host, a worker and the console."""

import concurrent.futures
import os
import select
import socket
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from importlib import import_module
from pathlib import Path
from threading import Event
from typing import Any, Final, Self
from urllib.parse import urlsplit

from fencepost.cluster.errors import Unfit
from fencepost.cluster.storage.disk_identity import require_disk
from fencepost.config.client_file import LOCAL_CONFIG_VARIABLE
from fencepost.config.console_file import ConsoleConfig
from fencepost.config.files import load_node, load_worker
from fencepost.dev_link import CONSOLE_SOCKET_VARIABLE
from fencepost.errors import Failure, InputError, OutputError
from fencepost.process import import_without
from fencepost.process.daemon_thread import DaemonThread
from fencepost.process.dev.dev_terminal import DevTerminal
from fencepost.process.dev.supervised_process import EXIT_POLL_S, SupervisedProcess
from fencepost.process.local_address import is_local
from fencepost.process.worker.host_shutdown import extend_stop_timeout, is_host_shutting_down, stop_scope
from fencepost.worker.shutdown_plan import Stopping
from fencepost.worker.timing import Timing

POLL_S: Final = 0.3


@dataclass(slots=True)
class StopRequest:
    """What the signals so far have asked for.

    Attributes:
        is_forced: `dev` has received a further SIGINT.
    """

    stopping: Event = field(default_factory=Event)
    is_forced: bool = False


class LocalProcesses:
    """Starts each process on request, restarts those that exit, and stops all on exit. Use it in the main thread.

    Attributes:
        data_dirs: those of the voters.
    """

    def __init__(self, folder: Path, terminal: DevTerminal, stop: StopRequest, *, is_dev: bool) -> None:
        """Raises Unfit if a data folder is missing."""
        self._folder, self._terminal, self._stop, self._is_dev = folder, terminal, stop, is_dev
        self._voters = local_voter_names(folder)
        self.data_dirs = [load_node(folder / f"{name}.toml").data_dir for name in self._voters]
        for each in self.data_dirs:  # check first, or the worker might report the missing folder misleadingly
            require_disk(each)
        self._started: dict[str, SupervisedProcess] = {}
        self._console_socket: socket.socket | None = None
        self._background = DaemonThread("follower")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if isinstance(error, Failure | InputError):
            for name in self._started.keys() & self._voters:
                self._started[name].kill()  # on SIGTERM, it would wait for reports from a worker that may be gone
        if self._is_dev and "worker" in self._started:
            self._stop_dev()
        else:
            timeout_s = _host_shutdown_timeout_s(self._folder)
            for each in reversed(self._started.values()):  # the voter last: it must receive the worker's final reports
                each.stop(timeout_s)
        self._close_console_socket()

    @property
    def worker(self) -> SupervisedProcess:
        return self._started["worker"]

    def start_voters(self) -> None:
        for name in self._voters:
            self._started[name] = self._spawn(name, ["runner", "--trust-clock"] if self._is_dev else ["runner"])

    def start_worker(self, modules: Sequence[str]) -> None:
        # Unless this is a container's main process, commands outlive the worker and its next incarnation reattaches.
        hand_over = ["--hand-over"] if stop_scope(hands_over=True) is Stopping.PROCESS else []
        tasks = [word for module in modules for word in ("--tasks", module)]
        self._started["worker"] = self._spawn(
            "worker",
            ["worker", *hand_over, *tasks],
            defers_sigterm=True,
            is_reloadable=self._is_dev and bool(modules),
            variables={LOCAL_CONFIG_VARIABLE: str(self._folder / "operator.toml")},
            on_link=self._terminal.serve_worker,
            has_started=lambda: not self._is_dev or self._terminal.incarnation is not None,
        )

    def start_console(self) -> None:
        self._started["console"] = self._spawn("console", ["console"])

    def start_console_on_demand(self, config: ConsoleConfig) -> None:
        """Listen in the console's place, and start it for its first visitor. Many servers never have one."""
        if config.api:  # programs depend on it, and voters probe it
            self.start_console()
            return
        try:
            family, _, _, _, address = socket.getaddrinfo(config.listen.host, config.listen.port)[0]
            self._console_socket = socket.create_server(address, family=family)
        except OSError:
            self.start_console()  # it explains the error

    def _supervise_console(self, listening: socket.socket) -> None:
        """Start or restart the console. If it fails, give it up: a visit must not stop the jobs."""
        try:
            if console := self._started.get("console"):
                console.restart_if_exited()
            elif select.select([listening], (), (), 0)[0]:
                variables = {CONSOLE_SOCKET_VARIABLE: str(listening.fileno())}
                self._started["console"] = self._spawn(
                    "console", ["console"], variables=variables, descriptors=[listening.fileno()]
                )
        except (Failure, OSError) as error:
            self._started.pop("console", None)
            self._close_console_socket()
            self._terminal.write(f"{error}; the console is off until `fencepost up` restarts")

    def _close_console_socket(self) -> None:
        if self._console_socket is not None:
            self._console_socket.close()
            self._console_socket = None

    def _spawn(self, name: str, words: Sequence[str], **options: Any) -> SupervisedProcess:  # noqa: ANN401 - passed on
        return SupervisedProcess(
            name,
            [sys.executable, "-m", "fencepost", *words, "--config", str(self._folder / f"{name}.toml")],
            self._folder / f"{name}.log",
            self._terminal.write,
            is_dev=self._is_dev,
            **options,
        )

    def supervise_during[T](self, call: Callable[[], T]) -> T | None:
        """Run a call in a thread, restarting exited processes meanwhile; return its result, None on shutdown."""
        # A request can block on an unresponsive worker, so handle signals and restarts meanwhile.
        future = self._background.submit(call)
        while not self._stop.stopping.is_set():
            for name, each in [*self._started.items()]:
                if name != "console" or self._console_socket is None:
                    each.restart_if_exited()
            if self._console_socket is not None:
                self._supervise_console(self._console_socket)
            if concurrent.futures.wait([future], POLL_S).done:
                return None if self._stop.stopping.is_set() else future.result()
        return None

    def pause(self) -> None:
        """Wait for `POLL_S` or a stop. A worker that exits for a reload meanwhile is replaced at once."""
        until_s = time.monotonic() + POLL_S
        while self.worker.is_reloading and time.monotonic() < until_s and not self._stop.stopping.wait(EXIT_POLL_S):
            self.worker.restart_if_exited()
        self._stop.stopping.wait(until_s - time.monotonic())

    def load_forced_stop(self) -> None:
        """Import the code of `dev`'s stop, before an upgrade can replace it. It loads aiohttp, which `up` does not need."""
        import_without("structlog", "rich")
        import_module("fencepost.process.dev.forced_stop")

    def _stop_dev(self) -> None:
        """Stop the worker, and then the others. A forced stop also stops the commands, which otherwise keep running."""
        from fencepost.process.dev.forced_stop import WorkerStop  # noqa: PLC0415 - see `load_forced_stop`

        stop, worker_stop = self._stop, WorkerStop(self.worker, self._folder / "worker.toml", self._terminal)
        stop.stopping.set()  # also after an error, so that no debugger waits for input
        timeout_s = _host_shutdown_timeout_s(self._folder)
        messages = worker_stop.drain(timeout_s, lambda: stop.is_forced)
        for each in reversed(self._started.values()):
            each.stop(timeout_s, lambda: stop.is_forced)
        if stop.is_forced:
            messages += worker_stop.stop_commands()
        with suppress(OutputError):  # a closed terminal may be the reason for this stop
            self._terminal.print_task_output()
            for message in messages:
                self._terminal.write(message)


def local_voter_names(folder: Path) -> list[str]:
    """Return the sorted stems of the folder's `node*.toml` files, except for voters that await another host.

    If no voter is advertised at an address of this host, as behind NAT, all count as local.
    """
    nodes = {file.stem: load_node(file) for file in sorted(folder.glob("node*.toml"))}
    here = [name for name, node in nodes.items() if is_local(urlsplit(node.voters[node.name]).hostname or "")]
    return here or list(nodes)


def _host_shutdown_timeout_s(folder: Path) -> float | None:
    """If the host is shutting down, obtain from systemd the time that the worker may need, and return it."""
    if not is_host_shutting_down(os.environ):
        return None
    timing = Timing()
    with suppress(InputError, Unfit):  # the file may have been edited since the worker read it
        timing = load_worker(folder / "worker.toml").timing
    return extend_stop_timeout(os.environ, timing)
