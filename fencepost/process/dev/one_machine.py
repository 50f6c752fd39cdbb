"""`fencepost dev` and `fencepost up`: run a voter, a worker and the console locally, and watch one schedule file.

After `fencepost grow`, they run every voter of this host.
"""

import concurrent.futures
import http.client
import math
import os
import platform
import secrets
import signal
import socket
import stat
import sys
import time
import uuid
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from threading import Event
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from fencepost.client.sync import RetryPolicy, http_client
from fencepost.cluster.errors import Unfit
from fencepost.cluster.storage.disk_identity import require_disk
from fencepost.config.client_file import LOCAL_CONFIG_VARIABLE, ClientConfig, load_client
from fencepost.config.console_file import load_console
from fencepost.config.files import load_node, load_worker
from fencepost.config.layout import (
    ADMISSION_OFFSET,
    CONSOLE_OFFSET,
    FOLDER,
    LOOPBACK,
    MANAGEMENT_OFFSET,
    NAMES_FILE,
    Layout,
    display_name,
)
from fencepost.config.version_hold import refuse_outdated_hold
from fencepost.errors import Exit, Failure, InputError, OutputError
from fencepost.process.daemon_thread import DaemonThread
from fencepost.process.dev.code_reloader import CodeReloader
from fencepost.process.dev.dev_terminal import DevTerminal
from fencepost.process.dev.log_relay import relay_logs
from fencepost.process.dev.schedule_follower import Preloaded, ScheduleFollower, preload
from fencepost.process.dev.supervised_process import SupervisedProcess
from fencepost.process.local_address import is_local
from fencepost.process.worker.host_shutdown import extend_stop_timeout, is_host_shutting_down, stop_scope
from fencepost.provisioning import init
from fencepost.provisioning.requirements import require_sqlite
from fencepost.worker.shutdown_plan import Stopping
from fencepost.worker.timing import Timing

if TYPE_CHECKING:
    from fencepost.process.dev.forced_stop import WorkerStop

BASE_PORTS: Final = range(20_000, 30_000, 10)
"""Below the ephemeral port range. Chosen at random, because several clusters may start at once."""
POLL_S: Final = 0.3
READY_S: Final = 30.0
WORKER_READY_S: Final = 60.0
WORKER_POLL_S: Final = 0.1
CONNECT_TIMEOUT_S: Final = 2.0
LINK_TRIES: Final = 50
LINK_RETRY_S: Final = 0.2
LINK_TIMEOUT_S: Final = 5.0
DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_SHARED: Final = stat.S_IRWXG | stat.S_IRWXO
_SLOW_WORKER: Final = "the worker has not connected yet; an import or a lifespan may be stuck"
_OFF_LINUX: Final = (
    "warning: commands and process isolation need Linux; here, commands stay Pending and isolated tasks run in process"
)


@dataclass(slots=True)
class _StopRequest:
    """What the signals so far have asked for.

    Attributes:
        is_forced: `dev` has received a further SIGINT.
    """

    stopping: Event = field(default_factory=Event)
    is_forced: bool = False


def run(
    file: Path | None, data: Path | None, write: Callable[[str], None], *, live: bool, modules: Sequence[str] = ()
) -> Exit:
    """Run and supervise local voters, a worker and the console as child processes until SIGINT, SIGTERM or SIGHUP.

    Args:
        file: the schedule file, applied again whenever it is saved.
        data: the cluster folder, created if missing; None for `FOLDER` next to the file.
        write: prints to the user.
        live: also print each run's result and output, and reload the modules when their code is edited.
            Otherwise, copy the logs of the processes to standard error.
        modules: modules with Python tasks, and with schedules, which are applied together with the file's.

    Raises:
        InputError: the hold is too low, or the definitions are invalid with none to keep; nothing was created.
        Unfit: a voter's data folder is missing.
        Failure: the folder is unusable, or a process keeps crashing.
    """
    require_sqlite()
    refuse_outdated_hold(os.environ)  # the voter would too, but only after the worker has opened its ledger
    first_load = _preload_at_start(file, data, modules, is_dev=live)
    folder = _prepare_folder(file, data, is_dev=live)
    stop = _StopRequest()
    stopping = stop.stopping
    terminal = DevTerminal(folder / "worker.log", write, stopping)
    write = terminal.write
    reloader = CodeReloader(modules, first_load.loaded.folders if live and first_load else (), write)
    logs = [folder / f"{name}.log" for name in (*_local_voter_names(folder), "worker", "console")]
    with (
        _stop_on_signal(stop, is_dev=live),
        nullcontext() if live else relay_logs(logs),
        _supervise_processes(folder, modules, terminal, stop, is_dev=live) as processes,
    ):
        supervise_during = partial(_supervise_during, DaemonThread("follower"), processes.values(), stopping)

        def sleep(duration_s: float) -> None:
            """Sleep, waking early if a stop is requested."""
            stopping.wait(duration_s)

        operator = load_client(folder / "operator.toml")
        client = http_client(operator, RetryPolicy(mono_s=time.monotonic, sleep=sleep))
        follower = ScheduleFollower(file, folder / NAMES_FILE, client, write, _now_ms, modules=modules, is_dev=live)
        write(f"data in {folder}; for other commands: export FENCEPOST_CONFIG={folder / 'operator.toml'}")
        if platform.system() != "Linux":
            write(_OFF_LINUX)
        deadline_s = late_s = time.monotonic() + READY_S
        while not stopping.wait(POLL_S) and not supervise_during(follower.has_owner):
            if time.monotonic() > deadline_s:
                write(_quorum_wait_message(folder))
                deadline_s = math.inf
        preloaded = first_load
        # The code may have changed since `preload`: by an edit under `dev`, or by a deployment during a long wait.
        if live or time.monotonic() > late_s:
            preloaded = supervise_during(partial(_preload_again, file, modules))
        if live:
            _await_worker(follower, processes["worker"], terminal, supervise_during, stopping)
        supervise_during(partial(follower.apply_if_changed, preloaded))
        console = f"{load_console(folder / 'console.toml').local_url}/"
        has_link = live and console.startswith("http:")  # the token is sent only over loopback
        link = supervise_during(partial(_fetch_sign_in_link, console, operator, sleep)) if has_link else None
        write(f"console: {link or console}{'' if link is None else ' (single-use sign-in link)'}")
        while not stopping.is_set():
            if supervise_during(reloader.needs_reload):
                supervise_during(follower.prepare_for_reload)
                processes["worker"].reload()
            supervise_during(follower.apply_if_changed)
            if live:
                terminal.print_task_output()
                supervise_during(partial(follower.report_runs, terminal.print_task_output))
                supervise_during(follower.report_unrunnable)
            stopping.wait(POLL_S)
        _announce_stop(follower, write, stop)
    return Exit.DONE


def _preload_at_start(
    file: Path | None, data: Path | None, modules: Sequence[str], *, is_dev: bool
) -> Preloaded | None:
    """Load the definitions, or raise InputError. Return None if `up` can run its previous definitions instead."""
    try:
        return preload(file, modules)
    except InputError:
        # A typo must not stop every schedule at the next reboot. Modules that fail to load would stop the worker too.
        has_applied = file is not None and file.is_file() and (_folder_of(file, data) / NAMES_FILE).exists()
        if is_dev or modules or not has_applied:
            raise
        return None


def _preload_again(file: Path | None, modules: Sequence[str]) -> Preloaded | None:
    """Return None if the definitions cannot be loaded now. The apply then tries again, and prints the error."""
    with suppress(InputError, Failure):
        return preload(file, modules)
    return None


def _await_worker(
    follower: ScheduleFollower,
    worker: SupervisedProcess,
    terminal: DevTerminal,
    supervise_during: Callable[[Callable[[], bool]], bool | None],
    stopping: Event,
) -> None:
    """Wait for the worker to connect. Until then, the cluster would report that no worker has its tasks."""
    deadline_s = time.monotonic() + WORKER_READY_S
    while not supervise_during(partial(follower.has_worker, terminal.incarnation)):
        terminal.print_task_output()
        if not worker.is_running() or stopping.wait(WORKER_POLL_S):  # a worker that failed may be waiting for an edit
            return
        if time.monotonic() > deadline_s:
            terminal.write(_SLOW_WORKER)
            return


def _announce_stop(follower: ScheduleFollower, write: Callable[[str], None], stop: _StopRequest) -> None:
    """Print what becomes of the running work. A voter that does not answer must not delay a forced stop."""
    write("stopping; press Ctrl-C again to force it")
    messages = DaemonThread("running-work").submit(follower.still_running_messages)
    while not stop.is_forced:
        if concurrent.futures.wait([messages], POLL_S).done:
            for message in messages.result():
                write(message)
            return


def _supervise_during[T](
    background: DaemonThread, processes: Collection[SupervisedProcess], stopping: Event, call: Callable[[], T]
) -> T | None:
    """Run a call in a thread, restarting exited processes meanwhile; return its result, None on shutdown."""
    # A request can block on an unresponsive worker, so handle signals and restarts meanwhile.
    future = background.submit(call)
    while not stopping.is_set():
        for each in processes:
            each.restart_if_exited()
        if concurrent.futures.wait([future], POLL_S).done:
            return future.result()
    return None


def _folder_of(file: Path | None, data: Path | None) -> Path:
    return (data or (file or Path()).parent / FOLDER).absolute()  # shown in `ps`, and usable from any folder


def _prepare_folder(file: Path | None, data: Path | None, *, is_dev: bool = False) -> Path:
    """Return the cluster folder, after creating it if necessary and making it private."""
    folder = _folder_of(file, data)
    if is_new := not (folder / "operator.toml").exists():
        _create_cluster_folder(folder, is_dev=is_dev)
    _make_private(folder)
    if is_new or data is None:
        with suppress(OSError), (folder / ".gitignore").open("x") as ignored:
            ignored.write("# Holds credentials and databases.\n*\n")
    return folder


def _make_private(folder: Path) -> None:
    """Keep other users out, because the logs hold the output and exceptions of tasks. Raises Failure."""
    mode = stat.S_IMODE(folder.stat().st_mode)
    if not mode & _SHARED:
        return
    try:
        folder.chmod(mode & ~_SHARED)
    except OSError as error:
        raise Failure(
            f"{folder}: other users could read its logs, and its mode cannot be changed ({error.strerror});"
            " make this user its owner, or pass --data with a directory that it owns"
        ) from error


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def _quorum_wait_message(folder: Path) -> str:
    """Return a message naming the remote voters needed for a quorum. Raises Failure if all voters are local."""
    local = _local_voter_names(folder)
    remote = sorted(load_node(folder / f"{local[0]}.toml").voters.keys() - local)
    if not remote:
        raise Failure(f"the voter is not responding; its log is {folder / f'{local[0]}.log'}")
    return f"{', '.join(local)} has no quorum and is waiting for {' and '.join(remote)} on other hosts"


def _create_cluster_folder(folder: Path, *, is_dev: bool = False) -> None:
    """Initialize a cluster of one voter and one worker on free ports, with webhooks to loopback allowed."""
    layout = Layout(
        cluster_id=str(uuid.UUID(bytes=secrets.token_bytes(16), version=4)),
        voters=1,
        workers=1,
        base_port=_free_base_port(),
        hosts={},
        webhooks_to_loopback=True,
        serves_all_pools=is_dev,  # under `up`, a pool may keep its jobs on another host
        name=display_name(folder.parent.name),
    )
    init.create(folder, layout, secrets.token_hex)


def _free_base_port() -> int:
    """Return a base port whose four ports are free on loopback now.

    Raises:
        Failure: none was found.
    """
    for base in secrets.SystemRandom().sample(BASE_PORTS, len(BASE_PORTS)):
        if all(is_port_free(base + 1 + offset) for offset in (0, ADMISSION_OFFSET, MANAGEMENT_OFFSET, CONSOLE_OFFSET)):
            return base
    raise Failure(f"cannot find four free loopback ports from {BASE_PORTS.start} to {BASE_PORTS.stop}")


def is_port_free(port: int) -> bool:
    """Return whether a port can currently be bound on loopback."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((LOOPBACK, port))
        except OSError:
            return False
        return True


def is_reachable(url: str) -> bool:
    """Return whether the URL's host and port accept a TCP connection."""
    parts = urlsplit(url)
    try:
        with socket.create_connection(
            (parts.hostname, parts.port or DEFAULT_PORTS[parts.scheme]), timeout=CONNECT_TIMEOUT_S
        ):
            return True
    except OSError:
        return False


@contextmanager
def _stop_on_signal(stop: _StopRequest, *, is_dev: bool) -> Iterator[None]:
    """Request a stop at SIGINT, SIGTERM or SIGHUP. A further SIGINT forces it, or under `up` raises KeyboardInterrupt.

    Restores the previous handlers on exit.
    """

    def handle_signal(number: int, _: object) -> None:
        if stop.stopping.is_set() and number == signal.SIGINT:
            if not is_dev:
                raise KeyboardInterrupt
            stop.is_forced = True
        else:
            stop.stopping.set()

    numbers = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # as `nohup` leaves it
        numbers.append(signal.SIGHUP)
    previous_handlers = {each: signal.signal(each, handle_signal) for each in numbers}
    try:
        yield
    finally:
        for each, handler in previous_handlers.items():
            signal.signal(each, handler)


def _local_voter_names(folder: Path) -> list[str]:
    """Return the sorted stems of the folder's `node*.toml` files, except for voters that await another host.

    If no voter is advertised at an address of this host, as behind NAT, all count as local.
    """
    nodes = {file.stem: load_node(file) for file in sorted(folder.glob("node*.toml"))}
    here = [name for name, node in nodes.items() if is_local(urlsplit(node.voters[node.name]).hostname or "")]
    return here or list(nodes)


@contextmanager
def _supervise_processes(
    folder: Path, modules: Sequence[str], terminal: DevTerminal, stop: _StopRequest, *, is_dev: bool
) -> Iterator[dict[str, SupervisedProcess]]:
    """Run the voters, worker and console, yield them by name, and stop them on exit.

    Raises Unfit if a data folder is missing.
    """
    if is_dev:  # now, because an upgrade may replace the code before the stop
        from fencepost.process.dev.forced_stop import WorkerStop  # noqa: PLC0415 - loads aiohttp, which `up` does not need
    started: dict[str, SupervisedProcess] = {}
    voters = _local_voter_names(folder)
    for name in voters:  # check first, or the worker might report the missing folder misleadingly
        require_disk(load_node(folder / f"{name}.toml").data_dir)
    try:
        programs = {name: ["runner", "--trust-clock"] if is_dev else ["runner"] for name in voters}
        # Unless this is a container's main process, commands outlive the worker and its next incarnation reattaches.
        hand_over = ["--hand-over"] if stop_scope(hands_over=True) is Stopping.PROCESS else []
        programs["worker"] = ["worker", *hand_over, *(word for module in modules for word in ("--tasks", module))]
        programs["console"] = ["console"]
        for name, words in programs.items():
            argv = [sys.executable, "-m", "fencepost", *words, "--config", str(folder / f"{name}.toml")]
            log = folder / f"{name}.log"
            is_worker = name == "worker"
            reloads = is_worker and is_dev and bool(modules)
            variables = {LOCAL_CONFIG_VARIABLE: str(folder / "operator.toml")} if is_worker else {}
            started[name] = SupervisedProcess(
                name,
                argv,
                log,
                terminal.write,
                defers_sigterm=is_worker,
                is_dev=is_dev,
                is_reloadable=reloads,
                variables=variables,
                on_link=terminal.serve_worker if is_worker else None,
            )
        yield started
    except Failure:
        for each in [*started.values()][: len(voters)]:
            each.kill()  # on SIGTERM, a voter would wait for reports from a worker that may be gone
        raise
    finally:
        if is_dev and "worker" in started:
            worker_stop = WorkerStop(started["worker"], folder / "worker.toml", terminal)
            _stop_dev(folder, started, worker_stop, terminal, stop)
        else:
            timeout_s = _host_shutdown_timeout_s(folder)
            for each in reversed(started.values()):  # the worker first: the voter must receive its final reports
                each.stop(timeout_s)


def _stop_dev(
    folder: Path,
    started: dict[str, SupervisedProcess],
    worker_stop: WorkerStop,
    terminal: DevTerminal,
    stop: _StopRequest,
) -> None:
    """Stop the worker, and then the others. A forced stop also stops the commands, which otherwise keep running."""
    stop.stopping.set()  # also after an error, so that no debugger waits for input
    timeout_s = _host_shutdown_timeout_s(folder)
    messages = worker_stop.drain(timeout_s, lambda: stop.is_forced)
    for each in reversed(started.values()):
        each.stop(timeout_s, lambda: stop.is_forced)
    if stop.is_forced:
        messages += worker_stop.stop_commands()
    with suppress(OutputError):  # a closed terminal may be the reason for this stop
        terminal.print_task_output()
        for message in messages:
            terminal.write(message)


def _host_shutdown_timeout_s(folder: Path) -> float | None:
    """If the host is shutting down, obtain from systemd the time that the worker may need, and return it."""
    if not is_host_shutting_down(os.environ):
        return None
    timing = Timing()
    with suppress(InputError, Unfit):  # the file may have been edited since the worker read it
        timing = load_worker(folder / "worker.toml").timing
    return extend_stop_timeout(os.environ, timing)


def _fetch_sign_in_link(console: str, config: ClientConfig, sleep: Callable[[float], None]) -> str | None:
    """Return a single-use URL that signs in with the client's credential; None if the console provides none.

    Waits about 10 s for the console and a voter to start.
    """
    for _ in range(LINK_TRIES):
        connection = http.client.HTTPConnection(urlsplit(console).netloc, timeout=LINK_TIMEOUT_S)
        try:
            connection.request("POST", "/link", headers={"Authorization": f"Bearer {config.token.decode('ascii')}"})
            response = connection.getresponse()
            if response.status != http.client.SERVICE_UNAVAILABLE:
                return console + response.read().decode() if response.status == http.client.OK else None
            sleep(LINK_RETRY_S)
        except OSError, http.client.HTTPException:
            sleep(LINK_RETRY_S)
        finally:
            connection.close()
    return None
