"""New random seeds. Any violation fails, and its plan is printed and saved in `regressions/` for the gate."""

import os
import subprocess
import sys
from pathlib import Path
from random import SystemRandom

import pytest

from tests.explore.simulate import simulate

ROOT = Path(__file__).parents[3]
BATCHES = [pytest.param(batch, marks=pytest.mark.always_sampled(batch == 0)) for batch in range(4)]
"""The seeds of each kind run in batches, of which the release check always has the first."""


@pytest.mark.extended
@pytest.mark.timeout(900)
@pytest.mark.parametrize("batch", BATCHES)
@pytest.mark.parametrize(
    ("kind", "total"),
    [
        ("faults", 20),
        ("operations", 60),
        ("jobs", 60),
        ("backlog", 20),
        ("alerts", 40),
        ("edits", 40),
        ("reverts", 60),
        ("pairs", 400),
        ("adoption", 20),
        ("bursts", 20),
        ("volumes", 60),
        ("overload", 4),
    ],
)
def test_fresh_seeds_violate_nothing(record_property, kind, total, batch):
    seeds = len(range(batch, total, len(BATCHES)))
    first = SystemRandom().randrange(10**9)
    record_property("fresh seeds", f"{seeds} {kind} seeds from {first}")
    options = (str(seeds), str(first), f"--kind={kind}", "--jobs=1")
    env = {**os.environ, "PYTHONHASHSEED": "0"}  # makes a replay exact
    done = subprocess.run(
        [sys.executable, "-m", simulate.__name__, *options],
        cwd=ROOT,
        env=env,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
