"""The rules of `once` neither repeat nor lose a day, and each of them is needed."""

import pytest

from tests.explore.once.rules import Rules
from tests.explore.once.search import search, walk

LOSSES = (
    "only_a_match_settles",
    "only_a_match_settles_failures",
    "only_a_match_closes_gap",
    "gap_uses_pruned_definition",
    "gap_uses_former_id",
    "settled_skips_offer_report",
)
FIRST_SEEDS = {
    "pruned_days_possibly_held": 578,
    "only_a_match_settles_failures": 835,
    "only_a_match_closes_gap": 2377,
    "gap_uses_pruned_definition": 682,
    "gap_uses_former_id": 1796,
    "undo_keeps_other_holds": 138,
    "one_report_per_day": 405,
}
"""Where the search for a rare history starts, which only saves time."""


@pytest.mark.parametrize(
    ("commands", "days"),
    [(2, 1), *(pytest.param(*bounds, marks=pytest.mark.exhaustive) for bounds in ((3, 1), (2, 2)))],
)
def test_no_short_history_repeats_or_loses_a_day(commands, days):
    result = search(Rules(), commands, days)
    assert result.violation is None, "\n".join(result.history)
    assert result.states > 30_000


@pytest.mark.parametrize("seeds", [200, pytest.param(20_000, marks=pytest.mark.exhaustive)])
def test_no_long_history_repeats_or_loses_a_day(seeds):
    result = walk(Rules(), range(seeds), days=3)
    assert result.violation is None, "\n".join(result.history)


@pytest.mark.parametrize("rule", Rules._fields)
def test_the_bank_notices_a_missing_rule(rule):
    result = walk(Rules(**{rule: False}), range(FIRST_SEEDS.get(rule, 0), 5_000), days=2)
    assert (result.violation or "").endswith("is lost" if rule in LOSSES else "is paid twice")
