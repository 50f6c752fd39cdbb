"""Forty seeded clusters under kills, power loss, delays, partitions, stalls and replayed frames."""

import pytest

from tests.explore.raft_faults.fuzz import replay_line, run_seed

SEEDS_PER_TEST = 10


@pytest.mark.parametrize(
    "first", [pytest.param(n, marks=[pytest.mark.exhaustive] * (n >= 20)) for n in range(0, 40, SEEDS_PER_TEST)]
)
def test_no_acknowledged_entry_is_lost_and_no_voter_diverges(first: int) -> None:
    acknowledged = reads = 0
    for seed in range(first, first + SEEDS_PER_TEST):
        violations, world = run_seed(seed)
        assert not violations, f"seed {seed}: {violations[:5]}\nreplay: {replay_line(seed)}"
        acknowledged += len(world.acknowledged)
        reads += sum(read.result is not None for read in world.reads.all)
    assert min(acknowledged, reads) > SEEDS_PER_TEST, "the faults left no room for work: this shows nothing"


def test_a_seed_replays_exactly() -> None:
    _, once = run_seed(3)
    _, again = run_seed(3)
    assert once.entries == again.entries
    assert once.digests == again.digests
    assert once.acknowledged == again.acknowledged
