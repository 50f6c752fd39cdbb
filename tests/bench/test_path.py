import time

import pytest

from bench.scenarios import path


@pytest.mark.parametrize(("took_s", "left_s", "rounds"), [(100.0, 590.0, 5), (200.0, 590.0, 2), (600.0, 590.0, 1)])
def test_a_round_that_would_not_end_in_time_is_not_begun(
    monkeypatch: pytest.MonkeyPatch, took_s: float, left_s: float, rounds: int
) -> None:
    now = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])

    def once() -> None:
        now[0] += took_s

    path.repeat(once, 9, lambda: left_s - now[0])
    assert now[0] / took_s == rounds


def test_there_are_no_more_rounds_than_were_asked_for() -> None:
    done: list[None] = []
    path.repeat(lambda: done.append(None), 3, lambda: float("inf"))
    assert len(done) == 3
