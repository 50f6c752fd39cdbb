"""How soon `fencepost dev` runs a task after its start and after an edit, and its idle CPU time beside that of `up`."""

import logging
import sys
import time
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from typing import Final

from bench.support import runners
from bench.support.builds import Build
from bench.support.figures import MS
from bench.support.processes import Failed, Processes, free_base_port
from bench.support.rounds import Comparison, Figures, alternate, at_most, print_comparisons, print_figures
from bench.support.table import print_line
from fencepost import Client
from fencepost.config.layout import ADMISSION_OFFSET, CONSOLE_OFFSET, MANAGEMENT_OFFSET

EDITS: Final = 3
SETTLE_S: Final = 2.0
"""For the work that follows a start or a reload, such as a save."""
START: Final = "From the start to the first run, ms"
EDIT: Final = "From an edit to the new code's first run, ms"
TARGETS: Final = {START: at_most(0.5), EDIT: at_most(0.5)}
"""Against 0.12.0."""
IDLE_TARGET: Final = at_most(1.25)
"""Equal, apart from the noise of figures near 1%."""
APPLICATION: Final = """
import fencepost

@fencepost.task("version{0}")
def touch():
    with open("effect{0}", "a") as out:
        out.write(".")

fencepost.schedule("bench/yearly", fencepost.call(touch), cron="0 0 1 1 *")
"""


def run(folder: Path, rounds: int, builds: Sequence[Build], idle_s: float) -> None:
    """Print the delays of the first build beside those of any second one, and then the first build's idle cost."""
    logging.getLogger("fencepost").setLevel(logging.ERROR)  # each job is submitted before a worker has its task
    folders = (folder / f"dev{n}" for n in count())
    print_figures(
        alternate(rounds, {build.title: partial(_measure_delays, folders, build) for build in builds}), TARGETS
    )
    print_line("")
    dev, up = zip(*(_measure_idle(folders, builds[0], idle_s) for _ in range(rounds)), strict=True)
    print_comparisons("`dev`", "`up`", [Comparison("Idle, % of a core", dev, up, IDLE_TARGET, 2)])


def _measure_delays(folders: Iterator[Path], build: Build) -> Figures:
    processes = _prepare_project(next(folders), build)
    try:
        started_s = time.perf_counter()
        _start(processes, "dev")
        _wait_for_output(processes, "dev", "bench/yearly created")
        with Client.from_config(processes.folder / "data" / "operator.toml") as client:
            client.submit("version0", namespace="bench", id="0")
            processes.wait_for("the first run", (processes.folder / "effect0").exists)
            start_s, start_cpu_s = time.perf_counter() - started_s, processes.cpu_s("dev")
            _wait_for_output(processes, "dev", "console: ")
            edits = [_time_edit(processes, client, version) for version in range(1, EDITS + 1)]
    finally:
        processes.stop()
    if (effects := [each.read_text() for each in processes.folder.glob("effect*")]) != ["."] * (EDITS + 1):
        raise Failed(f"each job must run once, but the effects are {effects}")
    return {
        START: round(MS * start_s),
        "CPU time of that start, ms": round(MS * start_cpu_s),
        EDIT: round(MS * median(wall_s for wall_s, _ in edits)),
        "CPU time of that reload, ms": round(MS * median(cpu_s for _, cpu_s in edits)),
    }


def _time_edit(processes: Processes, client: Client, version: int) -> tuple[float, float]:
    """Save a new task that a job awaits. Return the seconds until it runs, and the CPU time until its schedule applies."""
    client.submit(f"version{version}", namespace="bench", id=str(version))
    time.sleep(SETTLE_S / 2)
    before_cpu_s, saved_s = processes.cpu_s("dev"), time.perf_counter()
    (processes.folder / "application.py").write_text(APPLICATION.format(version))
    processes.wait_for("the new code's run", (processes.folder / f"effect{version}").exists)
    elapsed_s = time.perf_counter() - saved_s
    _wait_for_output(processes, "dev", "bench/yearly changed", times=version)
    return elapsed_s, processes.cpu_s("dev") - before_cpu_s


def _measure_idle(folders: Iterator[Path], build: Build, idle_s: float) -> list[float]:
    """Let `dev` and `up` idle side by side, and return the percentage of a core that each uses."""
    servers = {command: _prepare_project(next(folders), build) for command in ("dev", "up")}
    try:
        for command, processes in servers.items():
            _start(processes, command)
        for command, processes in servers.items():
            _wait_for_output(processes, command, "console: ")
            worker_log = processes.folder / "data" / "worker.log"
            processes.wait_for("the worker", partial(_has_text, worker_log, '"working"'))
        time.sleep(SETTLE_S)
        before_s = {command: processes.live_cpu_s(command) for command, processes in servers.items()}
        time.sleep(idle_s)
        return [100 * (each.live_cpu_s(command) - before_s[command]) / idle_s for command, each in servers.items()]
    finally:
        for processes in servers.values():
            processes.stop()


def _prepare_project(folder: Path, build: Build) -> Processes:
    """Write the application, and initialize its cluster."""
    folder.mkdir()
    (folder / "application.py").write_text(APPLICATION.format(0))
    port = free_base_port([1 + offset for offset in (0, ADMISSION_OFFSET, MANAGEMENT_OFFSET, CONSOLE_OFFSET)])
    runners.call("init", str(folder / "data"), "--voters", "1", "--base-port", str(port), build=build)
    return Processes(folder, lambda _: build.environ)


def _start(processes: Processes, command: str) -> None:
    processes.start(command, [sys.executable, "-m", "fencepost", command, "--tasks", "application", "--data", "data"])


def _wait_for_output(processes: Processes, command: str, text: str, times: int = 1) -> None:
    processes.wait_for(repr(text), partial(_has_text, processes.folder / f"{command}.log", text, times))


def _has_text(file: Path, text: str, times: int = 1) -> bool:
    return file.read_text().count(text) >= times
