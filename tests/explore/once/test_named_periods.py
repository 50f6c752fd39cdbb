"""The rules of named periods neither repeat nor lose a day, and each of them is needed."""

import pytest

from tests.explore.once.named_periods import Rules, search

LOSSES = ("undo_records_pruned_skip", "settled_skip_offers_report")


@pytest.mark.parametrize("commands", [3, pytest.param(4, marks=[pytest.mark.exhaustive, pytest.mark.timeout(1800)])])
def test_no_short_history_repeats_or_loses_a_named_day(commands):
    states, history = search(Rules(), commands)
    assert not history, "\n".join(history)
    assert states > 5_000


@pytest.mark.parametrize("rule", Rules._fields)
def test_the_bank_notices_a_missing_rule(rule):
    _, history = search(Rules(**{rule: False}), max_commands=3)
    assert history[-1].endswith("is lost" if rule in LOSSES else "is paid twice")
