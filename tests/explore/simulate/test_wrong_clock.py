"""No occurrence repeats, starts early or is lost when a wrong future time is rewound."""

import pytest

from fencepost.runner.checkpoint.apply.recovery import rewind
from tests.explore.seed_batches import batches
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.wrong_clock import WrongClock


def violations_of(seed, monkeypatch):
    monkeypatch.setattr(rewind, "MAX_PER_STEP", 2 if seed % 2 else rewind.MAX_PER_STEP)
    with logs_silenced():
        return WrongClock(seed).run().violations


@pytest.mark.parametrize("seed", range(6))
def test_fixed_seed(seed, monkeypatch):
    assert violations_of(seed, monkeypatch) == []


@pytest.mark.timeout(900)
@pytest.mark.parametrize("batch", batches(100))
def test_further_seeds(monkeypatch, batch):
    for seed in batch.draw():
        with monkeypatch.context() as patched:
            assert violations_of(seed, patched) == [], f"seed {seed}"
