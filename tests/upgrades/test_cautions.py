"""The same evidence gives a caution and `may_have_run` exactly if it did in release 0.9.0, and no milder verdict."""

import pytest

from fencepost.runner.checkpoint.tables.rerun.nearby_runs import RunSummary
from fencepost.runner.management.advice.rerun import verdict
from tests.upgrades.cautions import DIMENSIONS, combinations, evidence_of, read_decisions

ONLY_EDITS = {"edits", "is_idempotent", "dependant"}


@pytest.mark.parametrize("max_pieces", [3, pytest.param(len(DIMENSIONS), marks=pytest.mark.exhaustive)])
def test_no_decision_has_become_less_cautious(max_pieces):
    for combination, (released, may_have_run) in zip(combinations(), read_decisions(), strict=True):
        # `max_runs` is no caution any more, because skips and backfills count toward it.
        if len(combination) - combination.count({}) > max_pieces or {"max_runs": 3} in combination:
            continue
        evidence = evidence_of(combination, verdict, lambda *run: {"other_runs": [verdict.OtherRun(*run)]}, RunSummary)
        doubt = verdict.decide(evidence)
        assert (doubt.caution is None, doubt.may_have_run) == (released is None, may_have_run), combination
        if may_have_run or not ONLY_EDITS.issuperset(name for part in combination for name in part):
            assert doubt.verdict != "never_launched", combination
