"""Date plans: fixed seeds pass, and the oracle notices a local period that is repeated or lost."""

import ast
from collections import Counter
from pathlib import Path

import pytest

from fencepost.runner.calendar import periods, retiming
from tests.explore.simulate.dates import oracle
from tests.explore.simulate.dates.plans import SHAPE_ODDS, date_plan, draw_dates
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.simulate import saved_plan


def result_of(plan):
    with logs_silenced():
        return run_plan(plan)


def test_fixed_seeds():
    counts = Counter()
    for seed in (21, 31, 35):  # daily, weekly and monthly
        result = result_of(draw_dates(seed))
        assert not result.violations, result.plan.to_json()
        counts += result.oracle.counts
    assert counts.keys() >= {"advised starts", "pasted backfills"}


def test_the_first_advised_start_avoids_the_later_date_of_a_manual_run_too():
    result = result_of(saved_plan("move_to_the_west_after_a_manual_run"))
    assert (result.violations, result.oracle.counts["advised starts"]) == ([], 1)


def moved(unit, old, edit, day):
    """Return the plan that makes one edit, a number of days after 21 September, and follows its advice."""
    shape = dict.fromkeys(SHAPE_ODDS, False) | {"follows_advice": True}
    return date_plan([(0, "define", unit, {"day": None, "zone": "UTC"} | old, shape), (day, "edit", edit)])


def stop_at_any_shared_week(patch):
    patch.setattr(periods, "units_of_edit", lambda *_: list(periods.Unit))
    patch.setattr(periods, "_is_last_unit", lambda unit, *_: unit >= periods.Unit.DAY)


def ignore_local_dates(patch):
    patch.setattr(retiming, "_counts_dates", lambda *_, **__: False)


@pytest.mark.parametrize(
    ("plan", "mutate", "violation"),
    [
        (moved("month", {"day": 1, "hour": 9}, {"day": 28}, 35), stop_at_any_shared_week, "paid twice"),
        (moved("day", {"hour": 1}, {"hour": 21, "zone": "America/New_York"}, 2), ignore_local_dates, "paid twice"),
        (moved("day", {"hour": 22}, {"hour": 0, "zone": "Europe/Berlin"}, 2), ignore_local_dates, "neither paid"),
    ],
    ids=["month", "repeated date", "lost date"],
)
def test_the_oracle_kills_a_mutant(plan, mutate, violation, monkeypatch):
    assert result_of(plan).violations == []
    mutate(monkeypatch)
    assert violation in str(result_of(plan).violations)


def test_the_oracle_imports_only_the_standard_library():
    nodes = ast.walk(ast.parse(Path(oracle.__file__).read_text()))
    imports = [node for node in nodes if isinstance(node, ast.Import | ast.ImportFrom)]
    assert {getattr(node, "module", None) for node in imports} == {"collections", "datetime", "typing"}
