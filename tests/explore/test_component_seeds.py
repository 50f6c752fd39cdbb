"""Fixed and fresh seeds for the Raft, crash and calendar simulators. A failure prints each seed with its violation."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.explore.seed_batches import batches

ROOT = Path(__file__).parents[2]
SEEDS = {"raft": 80, "crash": 8, "calendar": 400}
"""The default number of seeds of each simulator."""
BATCHES = [each for kind, default in SEEDS.items() for each in batches(default, kind)]


def module_and_arguments(kind, first, seeds):
    last = first + seeds - 1
    return {
        "raft": f"tests.explore.raft_faults.fuzz {first} {last}",
        "crash": f"tests.explore.raft_faults.crashes {first} {last}",
        "calendar": f"tests.explore.calendar.simulate {seeds} {first}",
    }[kind]


@pytest.mark.timeout(900)
@pytest.mark.parametrize(("kind", "batch"), BATCHES)
def test_seeds_violate_nothing(record_property, kind, batch):
    seeds = batch.draw()
    record_property("seeds", f"{len(seeds)} {kind} seeds from {seeds.start}")
    words = module_and_arguments(kind, seeds.start, len(seeds))
    env = {**os.environ, "PYTHONHASHSEED": "0"}  # makes a replay exact
    command = [sys.executable, "-m", *words.split()]
    done = subprocess.run(command, cwd=ROOT, env=env, capture_output=True, text=True, check=False)
    findings = "\n".join(line for line in done.stdout.splitlines() if line.startswith("seed "))
    assert done.returncode == 0, f"{findings}\n{done.stderr[-3000:]}\nreplay: PYTHONHASHSEED=0 python -m {words}"
