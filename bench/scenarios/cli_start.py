"""The CPU time of command lines that need no cluster, which is nearly all the interpreter's startup and imports."""

import resource
import subprocess
import sys
from collections.abc import Sequence
from functools import partial
from typing import Final

from bench.support.builds import Build
from bench.support.figures import MS
from bench.support.rounds import Figures, alternate, at_most, print_figures

COMMAND_LINES: Final = ("--version", "--help", "runs --help", "apply --help", "voter --help")
TARGETS: Final = {"`--help`": at_most(0.5)}
"""Against 0.12.0."""


def run(rounds: int, builds: Sequence[Build]) -> None:
    """Print each build's CPU time for each command line."""
    print_figures(alternate(rounds, {build.title: partial(_measure, build) for build in builds}), TARGETS)


def _measure(build: Build) -> Figures:
    figures: Figures = {}
    for line in COMMAND_LINES:
        before_s = _children_cpu_s()
        argv = [sys.executable, "-m", "fencepost", *line.split()]
        subprocess.run(argv, env=build.environ, stdout=subprocess.DEVNULL, check=True)
        figures[f"`{line}`"] = round(MS * (_children_cpu_s() - before_s))
    return figures


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
