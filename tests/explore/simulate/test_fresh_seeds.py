"""New random seeds. Any violation fails, and its plan is printed and saved in `regressions/` for the gate."""

import os
import subprocess
import sys
from pathlib import Path
from random import SystemRandom

import pytest

from tests.explore.fresh_seeds import batch_id, batches
from tests.explore.simulate import simulate

ROOT = Path(__file__).parents[3]
SEEDS = {
    "faults": 20,
    "operations": 60,
    "jobs": 60,
    "backlog": 20,
    "alerts": 40,
    "edits": 40,
    "chains": 40,
    "reverts": 60,
    "pairs": 400,
    "adoption": 20,
    "bursts": 20,
    "volumes": 60,
    "overload": 4,
}
"""The default number of seeds of each kind."""
BATCHES = [
    pytest.param(kind, len(batch), id=f"{kind}-{batch_id(batch)}") for kind in SEEDS for batch in batches(SEEDS[kind])
]


@pytest.mark.random
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("kind", "seeds"), BATCHES)
def test_fresh_seeds_violate_nothing(record_property, kind, seeds):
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
