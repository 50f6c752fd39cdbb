"""The CPU time and memory of `fencepost up --tasks` on one server, and the duration of commands that call it."""

import re
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from itertools import count
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from bench.support import runners
from bench.support.builds import Build
from bench.support.figures import spread
from bench.support.processes import Failed, Processes
from bench.support.rounds import Comparison, alternate, at_most, print_comparisons
from bench.support.table import print_line, table
from fencepost import Client
from fencepost.config.console_file import load_console

IDLE_S: Final = 5.0
COMMAND_REPEATS: Final = 5
START_TARGET: Final = at_most(0.8)
"""Against 0.8.0."""
MEMORY_TARGET: Final = at_most(0.77)
"""Against 0.12.0."""
APPLICATION: Final = """
import fencepost

def count(file):
    with open(file, "a") as out:
        out.write(".")

count("imports")

@fencepost.task("touch")
def touch():
    count("effects")

@fencepost.task("empty")
def empty():
    pass

fencepost.schedule("bench/empty", fencepost.call(empty), cron="0 0 1 1 *")
"""
_STARTED: Final = re.compile(r"^console: http", re.MULTILINE)
"""`up` prints this once it has applied the schedules."""


class Footprint(NamedTuple):
    """The results of one start."""

    start_cpu_s: float
    imports: int
    idle_pss_mib: float
    visited_pss_mib: float
    version_s: float
    status_s: float
    trigger_help_s: float
    trigger_wait_s: float


def run(folder: Path, rounds: int, builds: Sequence[Build]) -> None:
    """Print the footprint of the first build beside that of any second one, and then its absolute targets."""
    folders = (folder / f"footprint{n}" for n in count())
    results = alternate(rounds, {build.title: partial(_measure, folders, build) for build in builds})
    our_title, their_title, *_ = *results, "no --against"
    ours = results[our_title]
    theirs = results.get(their_title, [])
    comparisons = []
    for field, title, target, digits in (
        ("start_cpu_s", "CPU time until the first job ends, s", START_TARGET, 2),
        ("imports", "Imports of the application", None, 0),
        ("idle_pss_mib", "Idle PSS, MiB", MEMORY_TARGET, 0),
        ("visited_pss_mib", "The same after a visit to the console", None, 0),
        ("version_s", "`--version`, s", None, 2),
        ("status_s", "`status`, s", None, 2),
        ("trigger_help_s", "`trigger --help`, s", None, 2),
        ("trigger_wait_s", "`trigger --wait` of an empty task, s", None, 2),
    ):
        our_rounds = [getattr(each, field) for each in ours]
        their_rounds = [getattr(each, field) for each in theirs]
        comparisons.append(Comparison(title, our_rounds, their_rounds, target, digits))
    print_comparisons(our_title, their_title, comparisons)
    print_line("")
    _print_absolute_targets(our_title, ours)


def _print_absolute_targets(build_title: str, results: Sequence[Footprint]) -> None:
    rows = []
    for title, values, target, digits in (
        ("Imports of the application", [float(each.imports) for each in results], at_most(2), 0),
        ("Idle PSS, MiB", [each.idle_pss_mib for each in results], at_most(160), 0),
        ("`--version` / `status`", [each.version_s / each.status_s for each in results], at_most(1), 2),
        (
            "`trigger --wait` - `--help`, s",
            [each.trigger_wait_s - each.trigger_help_s for each in results],
            at_most(0.15),
            2,
        ),
    ):
        rows.append([title, spread(values, digits), str(target), target.verdict(median(values))])
    table(["metric", build_title, "target", "met"], rows)


def _measure(folders: Iterator[Path], build: Build) -> Footprint:
    """Start `up` in a new directory, run one job, and let the server idle."""
    folder = next(folders)
    folder.mkdir()
    (folder / "application.py").write_text(APPLICATION)
    config = folder / "data" / "operator.toml"
    processes = Processes(folder, lambda _: build.environ)
    try:
        processes.start("up", [sys.executable, "-m", "fencepost", "up", "--tasks", "application", "--data", "data"])
        _run_first_job(processes, config)
        start_cpu_s = processes.cpu_s("up")
        time.sleep(IDLE_S)
        idle_pss_mib = processes.pss_mib("up")
        commands = (
            ["--version"],
            ["status", "--config", str(config)],
            ["trigger", "--help"],
            ["trigger", "bench/empty", "--wait", "--config", str(config)],
        )
        repeats = [[_time_command_s(build, *words) for words in commands] for _ in range(COMMAND_REPEATS)]
        _visit_console(config.with_name("console.toml"))
        visited_pss_mib = processes.pss_mib("up")
    finally:
        processes.stop()
    if (effects := (folder / "effects").stat().st_size) != 1:
        raise Failed(f"the job must run once, but ran {effects} times")
    version_s, status_s, help_s, wait_s = (round(median(each), 3) for each in zip(*repeats, strict=True))
    return Footprint(
        start_cpu_s=round(start_cpu_s, 2),
        imports=(folder / "imports").stat().st_size,
        idle_pss_mib=round(idle_pss_mib, 1),
        visited_pss_mib=round(visited_pss_mib, 1),
        version_s=version_s,
        status_s=status_s,
        trigger_help_s=help_s,
        trigger_wait_s=wait_s,
    )


def _run_first_job(processes: Processes, config: Path) -> None:
    """Wait for the start, and then run a job until its success is recorded."""
    processes.wait_for("the start", lambda: _STARTED.search((processes.folder / "up.log").read_text()))
    with Client.from_config(config) as client:
        job = client.submit("touch", namespace="bench", id="first")
        processes.wait_for("the job's effect", (processes.folder / "effects").exists)
        if (state := job.wait().state) != "Succeeded":
            raise Failed(f"the job must succeed, but is {state}")


def _visit_console(file: Path) -> None:
    address = load_console(file).listen
    with closing(HTTPConnection(address.host, address.port, timeout=60)) as connection:
        connection.request("GET", "/")
        connection.getresponse().read()


def _time_command_s(build: Build, *arguments: str) -> float:
    started_s = time.perf_counter()
    runners.call(*arguments, build=build)
    return time.perf_counter() - started_s
