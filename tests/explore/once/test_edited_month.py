"""No series of edits, pauses and restores repeats or loses a required month, and each rule is needed for that."""

import pytest

from tests.explore.once.edited_month import Rules, search

REPEATS = (
    "repeats_are_skipped",
    "a_coming_time_withdraws",
    "items_that_stay_need_a_check",
    "lost_history_skips_repeats",
    "restored_items_need_a_check",
)


def test_no_series_of_edits_repeats_or_loses_the_month():
    states, violation = search(Rules())
    assert violation is None, "\n".join(violation)
    assert states > 200


@pytest.mark.parametrize("rule", Rules._fields)
def test_the_search_notices_a_missing_rule(rule):
    _, violation = search(Rules(**{rule: False}))
    assert violation[-1].endswith("is paid twice" if rule in REPEATS else "is lost")
