"""The rule for pauses under `shift` neither repeats nor loses a payday, and each of its parts is needed."""

import pytest

from tests.explore.once.paused_payday import Rules, search

REPEATS = ("recorded_payday_stays", "lost_history_outlives_edits")


def test_no_history_repeats_or_loses_a_payday():
    states, violation, history = search(Rules())
    assert violation is None, "\n".join(history)
    assert states > 10_000


@pytest.mark.parametrize("rule", Rules._fields)
def test_a_missing_rule_is_noticed(rule):
    _, violation, _ = search(Rules(**{rule: False}))
    assert (violation or "").endswith("is paid twice" if rule in REPEATS else "is lost")
