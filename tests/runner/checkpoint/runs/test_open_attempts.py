from random import Random

from fencepost.runner.checkpoint.tables.runs.open_attempts import HeldAttempts, WorkerAttempts
from fencepost.worker.protocol import Held
from tests.support.rows import attempt


def test_differences_equal_a_full_comparison_with_the_latest_or_an_earlier_poll():
    random, attempts, polls = Random(1), WorkerAttempts(), [HeldAttempts(None, [])]
    for _ in range(2_000):
        run_id = random.choice("abcde")
        match random.choice(["open", "finish", "accepted", "gone", "compare"]):
            case "open":
                attempts.put(attempt(run_id))
            case "finish":
                attempts.discard((run_id, 1))
            case "compare":
                held = random.choice(polls[-3:])
                assert set(attempts.differences(held)) == attempts.keys() ^ held.keys()
            case phase:
                polls.append(HeldAttempts(polls[-1], [Held(run_id, 1, phase, observable=True)]))
