"""`fencepost dev` and `fencepost up`: run a voter, a worker and the console locally, and watch one schedule file.

After `fencepost grow`, they run every voter whose configuration is still in the folder.
"""

import concurrent.futures
import math
import secrets
import signal
import socket
import sys
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from threading import Event
from typing import Final
from urllib.parse import urlsplit

from fencepost.admin import init
from fencepost.admin.requirements import require_sqlite
from fencepost.client.sync import RetryPolicy, http_client
from fencepost.cluster.storage.disk_identity import require_disk
from fencepost.config.console_file import load_console
from fencepost.config.files import load_client, load_node
from fencepost.config.layout import (
    ADMISSION_OFFSET,
    CONSOLE_OFFSET,
    FOLDER,
    LOOPBACK,
    MANAGEMENT_OFFSET,
    Layout,
    shown_name,
)
from fencepost.errors import Exit, Failure
from fencepost.process.console_address import address_for
from fencepost.process.kept_process import KeptProcess
from fencepost.process.own_thread import OwnThread
from fencepost.process.schedule_follower import ScheduleFollower, load_followed

FOLLOWED: Final = "followed"
"""File in the cluster folder that lists the names last applied from the schedule file."""
BASE_PORTS: Final = range(20_000, 30_000, 10)
"""Below the ephemeral port range. Chosen at random, because several clusters may start at once."""
LOOK_S: Final = 0.3
READY_S: Final = 30.0
DIAL_S: Final = 2.0
PORTS: Final = {"http": 80, "https": 443}


def run(file: Path, data: Path | None, say: Callable[[str], None], *, live: bool, modules: Sequence[str] = ()) -> Exit:
    """Run the local cluster until SIGINT, SIGTERM or SIGHUP.

    Args:
        file: the schedule file, applied again whenever it is saved.
        data: the cluster folder, created if missing; None for `FOLDER` next to the file.
        write: prints to the user.
        live: also print each run's result.
        modules: modules with Python tasks.

    Raises:
        Mistake: the schedule file is invalid; nothing was created.
        Unfit: a voter's data folder is missing.
        Failure: the folder is unusable, or a process keeps crashing.
    """
    require_sqlite()
    load_followed(file)
    folder = (file.parent / FOLDER if data is None else data).absolute()  # shown in `ps`, and usable from any folder
    if not (folder / "operator.toml").exists():
        _create(folder)
    with _until_told() as ended, _processes(folder, modules, say) as keep_all:
        own_thread = OwnThread("follower")

        def pause(length_s: float) -> None:
            ended.wait(length_s)

        def let(look: Callable[[], object]) -> object:
            """Run a call in the background thread and return its result; None on shutdown.

            A request can block on an unresponsive worker, so signals and restarts are handled meanwhile.
            """
            answer = own_thread.begin(look)
            while not ended.is_set():
                keep_all()
                if concurrent.futures.wait([answer], LOOK_S).done:
                    return answer.result()
            return None

        client = http_client(load_client(folder / "operator.toml"), RetryPolicy(mono_s=time.monotonic, pause=pause))
        follower = ScheduleFollower(file, folder / FOLLOWED, client, say, now_ms=lambda: time.time_ns() // 1_000_000)
        say(f"data in {folder}; for other commands: export FENCEPOST_CONFIG={folder / 'operator.toml'}")
        deadline_s = time.monotonic() + READY_S
        while not ended.wait(LOOK_S) and not let(follower.is_there):
            if time.monotonic() > deadline_s:
                say(_whom_it_waits_for(folder))
                deadline_s = math.inf
        let(follower.take_file)
        console = f"http://{load_console(folder / 'console.toml').listen}/"
        entry = let(partial(address_for, console, load_client(folder / "operator.toml"), pause)) if live else None
        say(f"web page: {entry or console}{'' if entry is None else ' (signs you in, once)'}")
        while not ended.is_set():
            let(follower.take_file)
            if live:
                let(follower.tell_runs)
                let(follower.tell_calls)
            ended.wait(LOOK_S)
        say("\n".join(["stopping; press Ctrl-C again to force it", *follower.goes_on()]))
    return Exit.DONE


def _whom_it_waits_for(folder: Path) -> str:
    """Return a message naming the remote voters needed for a quorum. Raises Failure if all voters are local."""
    own = _voters(folder)
    elsewhere = sorted(load_node(folder / f"{own[0]}.toml").voters.keys() - own)
    if not elsewhere:
        raise Failure(f"the voter does not answer; its log is {folder / f'{own[0]}.log'}")
    return f"{', '.join(own)} has no quorum and is waiting for {' and '.join(elsewhere)} on other hosts"


def _create(folder: Path) -> None:
    layout = Layout(
        cluster_id=str(uuid.UUID(bytes=secrets.token_bytes(16), version=4)),
        voters=1,
        workers=1,
        base_port=_free_base_port(),
        hosts={},
        webhooks_to_loopback=True,
        name=shown_name(folder.parent.name),
    )
    init.create(folder, layout, secrets.token_hex)


def _free_base_port() -> int:
    """Return a base port whose four ports are free on loopback now.

    Raises:
        Failure: none was found.
    """
    for base in secrets.SystemRandom().sample(BASE_PORTS, len(BASE_PORTS)):
        if all(is_free(base + 1 + offset) for offset in (0, ADMISSION_OFFSET, MANAGEMENT_OFFSET, CONSOLE_OFFSET)):
            return base
    raise Failure(f"no four free ports on loopback from {BASE_PORTS.start} to {BASE_PORTS.stop}")


def is_free(port: int) -> bool:
    """Return whether a port can currently be bound on loopback."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((LOOPBACK, port))
        except OSError:
            return False
        return True


def answers(url: str) -> bool:
    """Return whether the URL's host and port accept a TCP connection."""
    parts = urlsplit(url)
    try:
        with socket.create_connection((parts.hostname, parts.port or PORTS[parts.scheme]), timeout=DIAL_S):
            return True
    except OSError:
        return False


@contextmanager
def _until_told() -> Iterator[Event]:
    """Yield an event that the first signal sets; the second one is a KeyboardInterrupt."""
    ended = Event()

    def told(_: int, __: object) -> None:
        if ended.is_set():
            raise KeyboardInterrupt
        ended.set()

    before = {each: signal.signal(each, told) for each in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
    try:
        yield ended
    finally:
        for each, handler in before.items():
            signal.signal(each, handler)


def _voters(folder: Path) -> list[str]:
    """Return the names of the voters configured in a folder."""
    return sorted(file.stem for file in folder.glob("node*.toml"))


@contextmanager
def _processes(folder: Path, modules: Sequence[str], say: Callable[[str], None]) -> Iterator[Callable[[], None]]:
    """Run the voters, worker and console, and stop them all on exit. Raises Unfit if a data folder is missing.

    Yields a function that restarts exited processes, and raises Failure on a crash loop.
    """
    started: list[KeptProcess] = []
    voters = _voters(folder)
    for name in voters:  # check first, or the worker might report the missing folder misleadingly
        require_disk(load_node(folder / f"{name}.toml").data_dir)

    def keep_all() -> None:
        for each in started:
            each.keep()

    try:
        programs = {name: ["runner"] for name in voters}
        # Commands outlive the worker, and its next incarnation reattaches to them.
        programs["worker"] = ["worker", "--hand-over", *(word for module in modules for word in ("--tasks", module))]
        programs["console"] = ["console"]
        for name, words in programs.items():
            line = [sys.executable, "-m", "fencepost", *words, "--config", str(folder / f"{name}.toml")]
            started.append(KeptProcess(name, line, folder / f"{name}.log", say))
        yield keep_all
    except Failure:
        for each in started[: len(voters)]:
            each.kill()  # on SIGTERM, a voter would wait for reports from a worker that may be gone
        raise
    finally:
        for each in reversed(started):  # the worker first: the voter must receive its final reports
            each.end()
