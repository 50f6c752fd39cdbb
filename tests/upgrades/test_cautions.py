"""The same evidence gives the same decision as in release 0.9.0, with at least the same reasons."""

import re
from functools import cache

import pytest

from fencepost.runner.checkpoint.tables.rerun.nearby_runs import RunSummary
from fencepost.runner.management.advice.rerun import caution
from tests.upgrades.cautions import DIMENSIONS, combinations, evidence_of, read_decisions

REWORDED = {
    "A manual run may": "A manual run that is not listed here may",
    "whose manual run": "where a manual run",
    "whose work another run may have done": "where the cluster was restored",
    "Its dependant demo/mail has": "Its success starts demo/mail, where the schedule has",
}


@cache
def clauses_of(released):
    for old, new in REWORDED.items():
        released = released.replace(old, new)
    return re.split(r"[.;] ", released.removesuffix("."))


@pytest.mark.parametrize("max_pieces", [3, pytest.param(len(DIMENSIONS), marks=pytest.mark.exhaustive)])
def test_the_only_differences_are_added_reasons(max_pieces):
    for combination, (released, may_have_run) in zip(combinations(), read_decisions(), strict=True):
        # `max_runs` is no caution any more, because skips and backfills count toward it.
        if len(combination) - combination.count({}) > max_pieces or {"max_runs": 3} in combination:
            continue
        doubt = caution.decide(
            evidence_of(combination, caution, lambda *other: {"other_runs": [caution.OtherRun(*other)]}, RunSummary)
        )
        current = doubt.caution
        assert (current is None, doubt.may_have_run) == (released is None, may_have_run), combination
        if released is not None:
            assert [each for each in clauses_of(released) if each not in current] == [], combination
