"""`fencepost dev` and `fencepost up`: run a voter, a worker and the console locally, and watch one schedule file.

After `fencepost grow`, they run every voter of this host.
"""

import concurrent.futures
import http.client
import os
import platform
import secrets
import signal
import socket
import stat
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import cache, partial
from pathlib import Path
from threading import Event
from typing import Final
from urllib.parse import urlsplit

from fencepost.client.sync import RetryPolicy, http_client
from fencepost.config.client_file import ClientConfig, load_client
from fencepost.config.console_file import load_console
from fencepost.config.files import load_node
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
from fencepost.errors import Exit, Failure, InputError
from fencepost.process.daemon_thread import DaemonThread
from fencepost.process.dev.cluster_activity import ClusterActivity
from fencepost.process.dev.code_reloader import CodeReloader
from fencepost.process.dev.dev_terminal import DevTerminal
from fencepost.process.dev.local_processes import POLL_S, LocalProcesses, StopRequest, local_voter_names
from fencepost.process.dev.log_relay import relay_logs
from fencepost.process.dev.schedule_follower import Preloaded, ScheduleFollower, preload, preload_edited
from fencepost.process.dev.source_files import scan_sources, search_folders
from fencepost.provisioning import init
from fencepost.provisioning.requirements import require_sqlite

BASE_PORTS: Final = range(20_000, 30_000, 10)
"""Below the ephemeral port range. Chosen at random, because several clusters may start at once."""
READY_S: Final = 30.0
WORKER_READY_S: Final = 60.0
START_POLL_S: Final = 0.1
CONNECT_TIMEOUT_S: Final = 2.0
LINK_TRIES: Final = 150
LINK_RETRY_S: Final = 0.2
LINK_TIMEOUT_S: Final = 5.0
DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_SHARED: Final = stat.S_IRWXG | stat.S_IRWXO
_SLOW_WORKER: Final = "the worker has not connected yet; an import or a lifespan may be stuck"
_OFF_LINUX: Final = (
    "warning: commands and process isolation need Linux; here, commands stay Pending and isolated tasks run in process"
)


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
    sources = scan_sources(search_folders()) if live and modules else {}
    load = cache(partial(_preload_at_start, file, data, modules, is_dev=live))
    if not live or not (_folder_of(file, data) / "operator.toml").exists():
        load()  # invalid definitions must create nothing, and start no voter in production
    folder = _prepare_folder(file, data, is_dev=live)
    stop = StopRequest()
    stopping = stop.stopping
    terminal = DevTerminal(folder / "worker.log", write, stopping)
    write = terminal.write
    operator = load_client(folder / "operator.toml")
    client = http_client(operator, RetryPolicy(mono_s=time.monotonic, sleep=partial(_sleep, stopping)))
    follower = ScheduleFollower(file, folder / NAMES_FILE, client, write, _now_ms, modules=modules, is_dev=live)
    console_config = load_console(folder / "console.toml")
    logs = [folder / f"{name}.log" for name in (*local_voter_names(folder), "worker", "console")]
    with (
        _stop_on_signal(stop, is_dev=live),
        nullcontext() if live else relay_logs(logs),
        LocalProcesses(folder, terminal, stop, is_dev=live) as processes,
    ):
        processes.start_voters()  # first, because their imports take longest
        preloaded = processes.supervise_during(load)
        if stopping.is_set():
            return Exit.DONE
        watched = preloaded.loaded.folders if live and preloaded else ()
        reloader = CodeReloader(watched, partial(preload_edited, file, modules), write)
        processes.start_worker(modules)
        if not live:
            processes.start_console_on_demand(console_config)
        write(f"data in {folder}; for other commands: export FENCEPOST_CONFIG={folder / 'operator.toml'}")
        if platform.system() != "Linux":
            write(_OFF_LINUX)
        is_late = _await_owner(follower, processes, folder, write, stopping)
        if live:
            _await_worker(follower, processes, terminal, stopping)
        # The code may have changed since it was loaded: by an edit under `dev`, or by a deployment during a long wait.
        is_current = not is_late and reloader.is_unchanged_since(sources)
        processes.supervise_during(partial(follower.apply_if_changed, preloaded if is_current else None))
        console = f"{console_config.local_url}/"
        if not live:
            write(f"console: {console}")
        elif not stopping.is_set():
            processes.start_console()  # last, so that its imports do not delay the first run
            DaemonThread("console-link").submit(partial(_announce_console, console, operator, write, stopping))
            processes.load_forced_stop()
        _follow(follower, processes, reloader, terminal if live else None, stopping)
        _announce_stop(follower, write, stop)
    return Exit.DONE


def _follow(
    follower: ScheduleFollower,
    processes: LocalProcesses,
    reloader: CodeReloader,
    terminal: DevTerminal | None,
    stopping: Event,
) -> None:
    """Apply edits until a stop is requested, and print the results on `dev`'s terminal."""
    activity = ClusterActivity(processes.data_dirs, time.monotonic)

    def poll() -> bool:
        """Return whether the code was edited."""
        has_edit = reloader.poll()
        follower.apply_if_changed()
        if terminal is not None:
            terminal.print_task_output()
            if activity.should_read() or follower.has_backlog:
                follower.report_runs(terminal.print_task_output)
                follower.report_unrunnable()
        return has_edit

    while not stopping.is_set():
        if processes.supervise_during(poll):
            processes.worker.prepare_successor()
            if (edited := processes.supervise_during(reloader.check_edit)) is None:
                processes.worker.discard_successor()
            else:
                processes.supervise_during(partial(follower.prepare_for_reload, edited))
                processes.worker.reload()
        processes.pause()


def _sleep(stopping: Event, duration_s: float) -> None:
    """Sleep, waking early if a stop is requested."""
    stopping.wait(duration_s)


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


def _await_owner(
    follower: ScheduleFollower, processes: LocalProcesses, folder: Path, write: Callable[[str], None], stopping: Event
) -> bool:
    """Wait for the cluster to have an owner, and return whether that took longer than `READY_S`."""
    late_s, is_late = time.monotonic() + READY_S, False
    while not stopping.wait(POLL_S if is_late else START_POLL_S) and not processes.supervise_during(follower.has_owner):
        if not is_late and (is_late := time.monotonic() > late_s):
            write(_quorum_wait_message(folder))
    return time.monotonic() > late_s


def _await_worker(
    follower: ScheduleFollower, processes: LocalProcesses, terminal: DevTerminal, stopping: Event
) -> None:
    """Wait for the worker to connect. Until then, the cluster would report that no worker has its tasks."""
    deadline_s = time.monotonic() + WORKER_READY_S
    while not processes.supervise_during(partial(follower.has_worker, terminal.incarnation)):
        terminal.print_task_output()
        if not processes.worker.is_running() or stopping.wait(START_POLL_S):  # it may be waiting for an edit
            return
        if time.monotonic() > deadline_s:
            terminal.write(_SLOW_WORKER)
            return


def _announce_stop(follower: ScheduleFollower, write: Callable[[str], None], stop: StopRequest) -> None:
    """Print what becomes of the running work. A voter that does not answer must not delay a forced stop."""
    write("stopping; press Ctrl-C again to force it")
    messages = DaemonThread("running-work").submit(follower.still_running_messages)
    while not stop.is_forced:
        if concurrent.futures.wait([messages], POLL_S).done:
            for message in messages.result():
                write(message)
            return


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
    local = local_voter_names(folder)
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
def _stop_on_signal(stop: StopRequest, *, is_dev: bool) -> Iterator[None]:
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


def _announce_console(console: str, config: ClientConfig, write: Callable[[str], None], stopping: Event) -> None:
    has_link = console.startswith("http:")  # the token is sent only over loopback
    link = _fetch_sign_in_link(console, config, partial(_sleep, stopping)) if has_link else None
    if not stopping.is_set():
        write(f"console: {link or console}{'' if link is None else ' (single-use sign-in link)'}")


def _fetch_sign_in_link(console: str, config: ClientConfig, sleep: Callable[[float], None]) -> str | None:
    """Return a single-use URL that signs in with the client's credential; None if the console provides none.

    Waits about 30 s for the console and a voter to start.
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
