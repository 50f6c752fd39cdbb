"""The CPU time per run of `fencepost.testing.Client`, in a new process for each measurement."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from bench.support.advance_probe import TITLE
from bench.support.builds import Build
from bench.support.rounds import alternate, at_most, print_figures

TARGETS: Final = {TITLE: at_most(0.5)}
"""Against 0.11.0."""


def run(rounds: int, builds: Sequence[Build]) -> None:
    measurements = {build.title: partial(build.run_probe, "advance_probe") for build in builds}
    print_figures(alternate(rounds, measurements), TARGETS)
