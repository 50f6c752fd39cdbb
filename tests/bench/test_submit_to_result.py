"""The targets that `submit-to-result` prints."""

import pytest

from bench.scenarios.submit_to_result import submissions_for, targets_against
from bench.support.job_queue import LATENCY, RATE, WORKER_CPU
from bench.support.rounds import at_least, at_most


@pytest.mark.parametrize(
    ("other", "calls", "expected"),
    [
        ("Procrastinate, 8 x 1", "batch", {}),
        ("DBOS, 1 x 8, polling every 10 ms", "batch", {}),
        ("Fencepost, fdecfd0a", "batch", {RATE: at_least(1)}),
        ("Fencepost, fdecfd0a", "random", {WORKER_CPU: at_most(1), LATENCY: at_most(1)}),
    ],
)
def test_a_target_applies_only_to_its_system_and_workload(other, calls, expected):
    (submission,) = submissions_for([calls], jobs=1_000, clients=16)
    assert targets_against(other, submission) == expected
