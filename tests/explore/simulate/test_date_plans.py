"""Date plans: fixed seeds pass, and the oracle notices a local period that is repeated or lost."""

import ast
from collections import Counter
from pathlib import Path

import pytest

from tests.explore.simulate import next_runs
from tests.explore.simulate.careless import timetable
from tests.explore.simulate.cutover_faults import always_wait, name_no_period, never_wait, print_later_runs
from tests.explore.simulate.dates import oracle, times
from tests.explore.simulate.dates.plans import SHAPE_ODDS, date_plan, draw_dates
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan

NEW_YORK_EVENING = {"hour": 21, "zone": "America/New_York"}
IMMEDIATELY = {"is_immediate": True}


def result_of(plan):
    with logs_silenced():
        return run_plan(plan)


def test_fixed_seeds():
    counts = Counter()
    for seed in (12, 22, 35, 17):  # daily, weekly, monthly, and after 0.12.0
        result = result_of(draw_dates(seed))
        assert not result.violations, result.plan.to_json()
        counts += result.oracle.counts
    assert counts.keys() >= {
        "former times that were printed",
        "inherited outstanding items",
        "printed runs that launched",
        "refused edits",
        "restores",
    }


def dated(unit, old, *steps, traits=(), version=None):
    """Return the plan of a required payment. Each step begins with a number of days after 21 September at 15:15 UTC."""
    shape = {key: key in {"is_required", *traits} for key in SHAPE_ODDS}
    return date_plan([(0, "define", unit, {"day": None, "zone": "UTC"} | old, shape), *steps], version=version)


def moved(unit, old, edit, day, *traits):
    return dated(unit, old, (day, "edit", edit), traits=traits)


CASES = {
    "repeated month": (moved("month", {"day": 1, "hour": 9}, {"day": 28}, 35), never_wait, "paid twice"),
    "repeated date": (moved("day", {"hour": 1}, NEW_YORK_EVENING, 2), never_wait, "paid twice"),
    "lost date": (moved("day", {"hour": 17}, {"hour": 9}, 2), never_wait, "neither paid"),
    "interval": (moved("week", {"day": 7, "hour": 9}, {"day": 1}, 6, "has_origin"), never_wait, "paid twice"),
    "needless wait": (moved("day", {"hour": 17}, {"hour": 21}, 2), always_wait, "a former time stays"),
    "wrong note": (moved("day", {"hour": 17}, {"hour": 9}, 2), print_later_runs, "did not print"),
    "immediate repeat": (moved("day", {"hour": 9}, {"hour": 17} | IMMEDIATELY, 2), name_no_period, "paid twice"),
    "immediate gap before an early run": (
        dated("day", {"hour": 15}, (1, "leap_and_rewind", 3), (1.6, "edit", {"hour": 1} | IMMEDIATELY)),
        name_no_period,
        "neither paid",
    ),
    "immediate gap": (moved("day", {"hour": 17}, {"hour": 9} | IMMEDIATELY, 2), name_no_period, "neither paid"),
}


@pytest.mark.parametrize("case", CASES)
def test_the_oracle_kills_a_mutant(case, monkeypatch):
    plan, mutate, violation = CASES[case]
    assert result_of(plan).violations == []
    mutate(monkeypatch)
    assert violation in str(result_of(plan).violations)


@pytest.mark.parametrize("module", [oracle, times, next_runs])
def test_the_oracle_imports_no_product_code(module):
    nodes = ast.walk(ast.parse(Path(module.__file__).read_text()))
    imported = {getattr(node, "module", None) for node in nodes if isinstance(node, ast.Import | ast.ImportFrom)}
    own = {each.__name__ for each in (times, next_runs, timetable)}
    assert imported - own <= {"calendar", "collections", "datetime", "itertools", "typing", "zoneinfo"}
