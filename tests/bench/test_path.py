import time

import pytest

from bench.scenarios import path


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

    path.repeat(run_round, 9, lambda: remaining_s - now[0])
    assert now[0] / elapsed_s == rounds


def test_the_round_limit_applies() -> None:
    done: list[None] = []
    path.repeat(lambda: done.append(None), 3, lambda: float("inf"))
    assert len(done) == 3
