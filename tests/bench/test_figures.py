import time

import pytest

from bench.support.figures import Load, Shape, Window, quantile, ratio, spread


def test_only_responses_inside_the_window_count(monkeypatch: pytest.MonkeyPatch) -> None:
    now = [100.0]
    monkeypatch.setattr(time, "perf_counter", lambda: now[0])
    window = Window(Load(Shape(clients=1, ops=10), warm_s=1.0, window_s=2.0))
    for now[0], sent_s, accepted, continues in (
        (100.5, 100.4, True, True),  # warming
        (101.5, 101.4, True, True),
        (102.0, 101.7, True, True),
        (102.5, 102.4, False, False),
        (103.1, 102.9, True, False),  # too late
    ):
        assert window.record_response(sent_s, accepted=accepted) is continues
    measurement = window.summarize()
    assert (measurement.ops_per_s, measurement.refused) == (10.0, 1)
    assert (measurement.p50_ms, measurement.p99_ms) == pytest.approx((300.0, 300.0))


def test_a_spread_shows_median_minimum_and_maximum() -> None:
    assert spread([3000.0, 1.0, 20.0]) == "20 (1-3,000)"
    assert spread([1.0, 2.0], digits=1) == "1.5 (1.0-2.0)"
    assert spread([]) == "none"


def test_a_ratio_is_taken_within_each_round_before_the_median() -> None:
    assert ratio([10.0, 300.0, 20.0], [5.0, 100.0, 4.0]) == "3.00 x"  # 2, 3 and 5; the medians' ratio would be 4
    assert ratio([10.0], [None]) == "none"


def test_rounds_in_which_a_peer_failed_are_left_out():
    assert ratio([10.0, 300.0], [None, 100.0]) == "3.00 x"
    assert spread([None, 100.0]) == "100 (100-100)"


def test_quantiles() -> None:
    hundred = [float(n) for n in reversed(range(1, 101))]
    assert (quantile(hundred, 0.5), quantile(hundred, 0.99), quantile(hundred, 1)) == (51.0, 100.0, 100.0)
    assert quantile([7.0], 0.99) == 7.0
