"""The targets that `submit-to-result` prints."""

import pytest

from bench.scenarios.submit_to_result import submissions_for, targets_against
from bench.support.job_queue import LATENCY, RATE, WORKER_CPU
from bench.support.rounds import at_least, at_most


@pytest.mark.parametrize(
    ("other", "calls", "slots", "expected"),
    [
        ("Procrastinate, 8 x 1", "batch", 8, {}),
        ("Procrastinate, 10 x 20", "batch", 200, {RATE: at_least(1.8)}),
        ("DBOS, 1 x 200, polling every 10 ms", "single", 200, {RATE: at_least(1)}),
        ("DBOS, 1 x 200, polling every 10 ms", "random", 200, {}),
        ("Fencepost, fdecfd0a", "batch", 8, {RATE: at_least(1)}),
        ("Fencepost, fdecfd0a", "random", 200, {WORKER_CPU: at_most(1), LATENCY: at_most(1)}),
    ],
)
def test_a_target_applies_only_to_its_system_and_workload(other, calls, slots, expected):
    (submission,) = submissions_for([calls], jobs=1_000, clients=16)
    assert targets_against(other, submission, slots) == expected
