import signal
import time

import pytest

from bench.support import budget
from bench.support.processes import Failed


@pytest.mark.parametrize(
    ("elapsed_s", "remaining_s", "rounds"), [(100.0, 590.0, 5), (200.0, 590.0, 2), (600.0, 590.0, 1)]
)
def test_a_round_that_would_exceed_the_budget_is_skipped(
    monkeypatch: pytest.MonkeyPatch, elapsed_s: float, remaining_s: float, rounds: int
) -> None:
    now = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])

    def run_round() -> None:
        now[0] += elapsed_s

    budget.repeat(run_round, 9, lambda: remaining_s - now[0])
    assert now[0] / elapsed_s == rounds


def test_the_round_limit_applies() -> None:
    done: list[None] = []
    budget.repeat(lambda: done.append(None), 3, lambda: float("inf"))
    assert len(done) == 3


def test_an_inner_timeout_leaves_the_outer_limit_running():
    with budget.time_limit(1_000, "outer"):
        with pytest.raises(Failed, match="inner"), budget.time_limit(100, "inner"):
            signal.raise_signal(signal.SIGALRM)
        assert 100 < budget.remaining_s() < 1_001
        with pytest.raises(Failed, match="outer"):
            signal.raise_signal(signal.SIGALRM)
