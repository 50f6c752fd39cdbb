from functools import partial

import pytest

from bench.scenarios.disk_stall import longest_gap_s
from bench.support.rounds import Comparison, alternate, at_least, at_most


def test_every_other_round_runs_in_reverse_order():
    order = []
    alternate(3, {name: partial(order.append, name) for name in "ab"})
    assert "".join(order) == "abbaab"


@pytest.mark.parametrize(("target", "verdict"), [(at_least(2), "yes"), (at_least(2.1), "NO"), (at_most(1.9), "NO")])
def test_the_verdict_is_on_the_median_of_each_rounds_ratio(target, verdict):
    *_, ratios, _, met = Comparison("rate", [10, 30, 80], [5, 30, 10], target).cells()
    assert (ratios, met) == ("2.00 (1.00-8.00)", verdict)


def test_a_figure_without_a_comparison_gets_no_verdict():
    assert Comparison("rate", [10], [], at_least(2)).cells() == ["rate", "10 (10-10)", "none", "", "", ""]


@pytest.mark.parametrize(("starts_s", "gap_s"), [([5, 11, 12, 17, 19, 30], 5), ([11, 12], 8), ([], 10)])
def test_a_launch_gap_includes_the_edges_of_its_window(starts_s, gap_s):
    assert longest_gap_s(starts_s, 10, 20) == gap_s
