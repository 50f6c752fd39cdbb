"""Invariant 34 in pair plans: advice without a caution pays no period again, and the plain cases have no caution."""

from dataclasses import replace

import pytest

from tests.explore.simulate.bank.charges import NEVER
from tests.explore.simulate.pairs.oracle import SCHEDULE
from tests.explore.simulate.pairs.pasting import offers
from tests.explore.simulate.pairs.plans import REPORT, pair_plan
from tests.explore.simulate.pairs.timetable import DAY_S
from tests.explore.simulate.plan import Action
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan

OUTAGE, PAGED, PASTE = Action(0, "outage", (100,)), Action(0, "wait", (45,)), "paste as printed"
SKIPS = {"policies": {"catch_up": {"policy": "none"}}}
DECLINED = {"script": [[NEVER, "retries later"]], "idempotent": False}
LOST_REPLY = {"script": [[1, "loses the reply"]]}

SAFE = {
    "skipped_day": (("due later today", OUTAGE, PAGED), SKIPS),
    "declined": (("failed",), DECLINED),
    "idempotent": (("failed",), LOST_REPLY | {"idempotent": True}),
}
"""The day's work has no caution."""
CAUTIONED = {
    "lost_reply": (("failed",), LOST_REPLY),
    "lost_reply_under_false": (("failed",), LOST_REPLY | {"idempotent": False}),
    "timeout": (("failed",), {"script": [[1, "returns", "aborts"]], "timeout_s": 12}),
    "gave_up": (("failed",), {"script": [[1, "returns", "always checks"]], "timeout_s": 12, "idempotent": False}),
    "edited_to_false": (("failed", Action(0, "declare", (False,))), LOST_REPLY | {"idempotent": True}),
    "idempotent_made_up": (("failed", "trigger", PAGED), DECLINED | {"idempotent": True}),
    "retimed": (("due later today", OUTAGE, "retime later"), SKIPS),
    "restored": (("due later today", "trigger", "restore", OUTAGE, REPORT), SKIPS),
    "declined_twice": (("failed", "trigger", PAGED), DECLINED | {"scripted": 2}),
}
"""Without its caution, a command would pay the period again."""
NO_COMMAND = {
    "made_up": (("due later today", OUTAGE, "trigger", PAGED), SKIPS),
    "trigger_beside_the_run": (("running", "trigger", REPORT), {"script": [[1]]}),
}
"""A rerun or backfill would be refused."""


def plan_of(name):
    steps, settings = (SAFE | CAUTIONED | NO_COMMAND)[name]
    plan = pair_plan(
        *steps, PASTE, Action(0, "wait", (130,)), **{"required": (SCHEDULE,), "period_s": DAY_S} | settings
    )
    return replace(plan, bank=True)


def run(name):
    with logs_silenced():
        result = run_plan(plan_of(name))
    assert not result.violations, "\n".join(result.transcript)
    return result


@pytest.mark.parametrize("name", SAFE)
def test_safe_work_has_no_caution_and_is_pasted(name):
    result = run(name)
    assert result.oracle.counts["pastes: commands with a caution"] == 0
    (pasted,) = (each for each in result.oracle.launches() if each.is_requested and each.work.startswith(SCHEDULE))
    assert pasted.execution.completed


@pytest.mark.parametrize("name", CAUTIONED)
def test_advice_that_could_pay_again_has_a_caution(name):
    assert run(name).oracle.counts["pastes: commands with a caution"]


def test_a_trigger_that_was_skipped_beside_the_days_run_has_no_command():
    counts = run("trigger_beside_the_run").oracle.counts
    assert (counts["pastes: commands with a caution"], counts["pastes: rerun"]) == (0, 0)


def test_a_day_that_a_manual_run_made_up_for_has_no_command():
    counts = run("made_up").oracle.counts
    assert (counts["pastes: triggers that make up for a period"], counts["pastes: backfill"]) == (1, 0)


@pytest.mark.parametrize(("step", "required"), [(PASTE, (SCHEDULE,)), ("backfill", ())])
def test_a_backfilled_instalment_is_not_an_extra_one(step, required):
    policies = SKIPS["policies"] | {"max_runs": 2}
    plan = pair_plan("due later today", OUTAGE, step, required=required, period_s=120, policies=policies)
    with logs_silenced():
        result = run_plan(replace(plan, bank=True))
    assert not result.violations, "\n".join(result.transcript)
    assert result.oracle.counts["instalments"] == 2
    assert any(each.is_requested for each in result.oracle.launches())


def test_after_an_edit_to_false_the_caution_names_the_possible_effect():
    # The plan's edit also changes an argument. The caution for that stops the paster, but says nothing of a repeat.
    transcript = run("edited_to_false").transcript
    page = next(line for line in transcript if f"outstanding/{SCHEDULE}" in line)
    assert ("fencepost recover" in page, "fencepost rerun" in page) == (True, False)
    item = next(line for line in transcript if f"/{SCHEDULE}, due " in line)
    assert "may have run, wholly or in part" in item.partition("fencepost rerun")[0]


def test_a_caution_counts_only_before_its_own_command():
    text = """It may have finished.
      fencepost rerun a/1
    It was skipped.
      fencepost backfill a/2
    It may have run. To run it: `fencepost rerun a/3`. To run the other: `fencepost rerun a/4`, which may fail.
    See `fencepost rerun --current`.
It may have run.
- Attempt 1 failed.
  fencepost rerun a/5
It may have run, but a repeat is safe.
  fencepost rerun a/6"""
    assert [(int(line[-1]), warns) for line, warns in offers(text)] == [(n, n % 2 == 1) for n in range(1, 7)]
