"""Invariant 29 in pair plans: fixed sequences pass, and have outstanding work. Mutants test the oracle."""

import pytest

from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION
from tests.explore.simulate.pairs.oracle import DEPENDANT
from tests.explore.simulate.pairs.plans import REPORT, REQUIRED, pair_plan
from tests.explore.simulate.pairs.timetable import DAY_S
from tests.explore.simulate.plan import Action
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan

TWO_PERIODS, SWEEP = Action(0, "wait", (250,)), Action(0, "wait", (170,))
OUTAGE, WEBHOOK = Action(0, "outage", (400,)), Action(0, "submit_webhook", ())
DAILY = {"period_s": DAY_S}

CASES = {
    "next_success": (("failed",), {}),
    "rename_and_prune": (("failed", "rename and edit", "prune"), DAILY),
    "keep": (("failed", TWO_PERIODS, "run as printed"), {"policies": {"keep": 1}}),
    "retention": (("failed", WEBHOOK, SWEEP, "run as printed"), DAILY | {"policies": {"retention": "1m"}}),
    "retimed_under_a_wrong_clock": (
        ("scheduled", Action(0, "wrong_clock", ()), TWO_PERIODS, TWO_PERIODS, "retime later", "clock rewind"),
        {},
    ),
    "cancelled_rerun": (("skipped", "drain", "run as printed", "cancel all"), {}),
    "cancelled_upstream": (("cancelled before its launch",), DAILY),
    "outage_in_a_chain": (("succeeded", "add a check", OUTAGE, "run as printed"), {"required": (DEPENDANT,)}),
    "restore": (("succeeded", TWO_PERIODS, "restore", REPORT, "run as printed"), {}),
    "late_report": (("unknown, but complete", "attest", "resolve --done", REPORT, "rerun"), DAILY),
    "resolved_runs": (("failed", "resolve all --not-needed", "rerun all", "resolve --done", "resolve --undo"), DAILY),
    "resolved_range": (("succeeded", OUTAGE, "resolve a range", "backfill --force", "clock rewind"), {}),
    "resolved_dependant": (("failed", "resolve a range", "rerun"), DAILY),
    "upgrade": (
        ("failed", Action(0, "upgrade", ()), "toggle required", OUTAGE),
        {"version": LOWEST_RUNNING_VERSION, "required": (), "interface": "python"},
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_fixed_sequence(name):
    steps, settings = CASES[name]
    with logs_silenced():
        result = run_plan(pair_plan(*steps, **{"required": REQUIRED, "has_dependant": True} | settings))
    assert not result.violations, "\n".join(result.transcript)
    assert result.oracle.counts["due occurrences of required work"]
    assert result.oracle.counts["outstanding occurrences"]


PAGES, PAST_THE_LIMIT = Action(0, "expect_pages", ()), Action(0, "wait", (70,))
OVER_A_DAY, NINE_DAYS = Action(0, "outage", (90_000,)), Action(0, "outage", (9 * DAY_S + 600,))
SILENCES = {
    "hang": (("running", PAGES, PAST_THE_LIMIT, PAGES), {"script": ["hangs"], "within_s": 60}),
    "hang_by_default": (("running", PAGES, OVER_A_DAY, PAGES), {"script": ["hangs"]}),
    "held_retry": (
        ("awaiting a retry", "pause --hold", PAGES, PAST_THE_LIMIT, PAGES),
        {"within_s": 60, "has_dependant": False},
    ),
    "unknown": (("unknown after a crash", Action(0, "start", ("w2",)), PAST_THE_LIMIT, PAGES), {}),
    "failed_upstream": (("failed", PAGES), {"required": (DEPENDANT,)}),
    "long_pause": (("succeeded", "pause", OVER_A_DAY, PAGES), {"required": (DEPENDANT,)}),
    "pause_in_an_outage": (("succeeded", NINE_DAYS, "pause", "clock accept", "resume"), {}),
}
"""Each left required work without a page, or without a record, in release 0.7.0."""


@pytest.mark.parametrize("name", SILENCES)
def test_required_work_is_never_silent(name):
    steps, settings = SILENCES[name]
    with logs_silenced():
        result = run_plan(pair_plan(*steps, **{"required": REQUIRED, "has_dependant": True} | DAILY | settings))
    assert not result.violations, "\n".join(result.transcript)
    assert result.oracle.counts["pages"]


@pytest.mark.parametrize("required", [REQUIRED, (DEPENDANT,)], ids=["both", "dependant"])
def test_a_held_rerun_that_came_before_any_page_is_paged_as_late(required):
    steps = ("failed", "pause --hold", "rerun", OUTAGE, TWO_PERIODS)
    with logs_silenced():
        result = run_plan(pair_plan(*steps, required=required, has_dependant=True, within_s=60, **DAILY))
    assert not result.violations, "\n".join(result.transcript)
    assert [each.is_about("/late/", *required) for each in result.pager.pages] == [True]
