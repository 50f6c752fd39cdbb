"""Invariant 34 for advice that is pasted later, twice and out of order, and for a script that knows no cautions."""

from dataclasses import replace
from random import Random

import pytest

from tests.explore.simulate.bank.charges import NEVER
from tests.explore.simulate.pairs.oracle import DEPENDANT, SCHEDULE
from tests.explore.simulate.pairs.plans import REPORT, REQUIRED, pair_plan
from tests.explore.simulate.pairs.timetable import DAY_S, PERIOD_S
from tests.explore.simulate.plan import Action
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan

READ, SCRIPT = Action(0, "read_advice"), Action(0, "run_script")
ONCE, TWICE = Action(0, "paste_kept", (1,)), Action(0, "paste_kept", (2,))
WAIT, OUTAGE, FAILOVER = Action(0, "wait", (25,)), Action(0, "outage", (100,)), Action(0, "failover")
BACK_UP = Action(0, "backup", ("recent",))
DECLINED, LOST_REPLY = [NEVER, "retries later"], [1, "loses the reply"]
FAILED, MISSED = ("failed",), ("due later today", OUTAGE, WAIT)
SETTINGS = {
    "required": (SCHEDULE,),
    "idempotent": False,
    "period_s": DAY_S,
    "policies": {"catch_up": {"policy": "none"}},
}
CHAIN = {"required": REQUIRED, "has_dependant": True}

OUTDATED = {
    "lost_reply": ((*FAILED, READ), [DECLINED, LOST_REPLY]),
    "rerun_after_a_trigger": ((*FAILED, READ, "trigger", WAIT, FAILOVER), [DECLINED]),
    "backfill_after_a_trigger": ((*MISSED, READ, "trigger", WAIT), []),
    "restored": ((*FAILED, READ, BACK_UP, ONCE, "restore", REPORT), [DECLINED]),
}
"""The steps before the pastes, and the charges of the first run. Any further run would pay the day again."""

BETWEEN_PASTES = (
    *(("edit",), ("apply",), ("rename",), ("retime later",), ("prune", WAIT, "roll back")),
    *(("trigger",), ("trigger", WAIT), ("rerun", WAIT), ("resolve --done",)),
    *((FAILOVER,), (OUTAGE, WAIT), (BACK_UP,), ("restore", REPORT), ("paste as printed", WAIT)),
)


def run(*steps, seed=0, **settings):
    plan = replace(pair_plan(*steps, WAIT, **SETTINGS | settings), bank=True, seed=seed)
    with logs_silenced():
        result = run_plan(plan)
    assert not result.violations, "\n".join([*result.transcript, plan.to_json()])
    return result.oracle


def payments(oracle, name=SCHEDULE):
    return [each for each in oracle.launches() if each.work.startswith(name) and each.execution.completed]


@pytest.mark.parametrize("name", OUTDATED)
def test_an_outdated_command_does_not_pay_again(name):
    steps, script = OUTDATED[name]
    oracle = run(*steps, TWICE, script=script)
    assert len(payments(oracle)) == 1
    assert oracle.counts["pastes: out of date"]


@pytest.mark.parametrize(("start", "script"), [(FAILED, [DECLINED]), (MISSED, [])], ids=["rerun", "backfill"])
def test_a_kept_command_outlasts_later_runs_an_unchanged_apply_and_a_failover(start, script):
    later = Action(0, "wait", (PERIOD_S + 10,))
    oracle = run(*start, READ, "apply", FAILOVER, later, TWICE, script=script, period_s=PERIOD_S)
    first, *others = payments(oracle)
    (pasted,) = (each for each in others if each.is_requested)
    assert pasted.due_s < first.due_s


def test_a_fresh_command_runs_where_the_kept_one_is_outdated():
    oracle = run(*FAILED, READ, TWICE, "paste as printed", script=[DECLINED, DECLINED])
    assert len(payments(oracle)) == 1
    assert oracle.counts["pastes: out of date"]


@pytest.mark.parametrize("seed", [*range(7), *(pytest.param(n, marks=pytest.mark.exhaustive) for n in range(7, 60))])
def test_kept_commands_between_random_changes(seed):
    random = Random(seed)
    steps = [*random.choice((FAILED, MISSED)), READ]
    for change in random.choices(BETWEEN_PASTES, k=4):
        steps += [*change, random.choice((READ, READ, ONCE))]
    settings = {
        "script": [DECLINED, *random.choices((DECLINED, LOST_REPLY), k=2)],
        "scripted": random.randint(1, 2),
        "period_s": random.choice((DAY_S, PERIOD_S)),
    }
    oracle = run(*steps, TWICE, seed=seed, **settings, **random.choice(({}, CHAIN)))
    assert oracle.counts["pastes: out of date"]


def test_the_script_runs_a_declined_chain_once():
    oracle = run(*FAILED, SCRIPT, WAIT, SCRIPT, script=[DECLINED], idempotent=None, **CHAIN)
    assert (len(payments(oracle)), len(payments(oracle, DEPENDANT))) == (1, 1)


def test_the_script_leaves_an_upstream_that_was_cut_off():
    settings = {"script": [[1, "returns", "aborts"]], "timeout_s": 12, "required": (DEPENDANT,)}
    assert len(payments(run(*FAILED, SCRIPT, **CHAIN | settings))) == 1


def test_the_script_chooses_no_definition_after_an_edit():
    assert payments(run(*FAILED, "edit", SCRIPT, script=[DECLINED], **CHAIN)) == []
