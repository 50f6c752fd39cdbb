"""Fixed and fresh seeds. Any violation fails, and its plan is printed and saved in build/failures."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.explore.seed_batches import batches
from tests.explore.simulate import simulate
from tests.support.failures import FAILURES

ROOT = Path(__file__).parents[3]
SEEDS = {
    "faults": 20,
    "operations": 60,
    "jobs": 60,
    "backlog": 20,
    "groups": 100,
    "alerts": 40,
    "edits": 40,
    "chains": 40,
    "retimings": 40,
    "delays": 40,
    "dates": 120,
    "careless": 120,
    "paydays": 120,
    "recoveries": 60,
    "reverts": 60,
    "pairs": 400,
    "adoption": 20,
    "bursts": 20,
    "volumes": 60,
    "overload": 4,
}
"""The default number of seeds of each kind."""
BATCHES = [each for kind, default in SEEDS.items() for each in batches(default, kind)]


@pytest.mark.timeout(900)
@pytest.mark.parametrize(("kind", "batch"), BATCHES)
def test_seeds_violate_nothing(record_property, kind, batch):
    seeds = batch.draw()
    record_property("seeds", f"{len(seeds)} {kind} seeds from {seeds.start}")
    options = (str(len(seeds)), str(seeds.start), f"--kind={kind}", "--jobs=1", f"--save={FAILURES}")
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
