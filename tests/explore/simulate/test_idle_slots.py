"""Outside backlog plans too, invariant 27 fails if the owner leaves ready work unclaimed."""

import pytest

from fencepost.runner.owner import turn
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.simulate import saved_plan

SUBMIT = saved_plan("task_gives_up_at_its_timeout").actions[0]
SCHEDULE = {"every_s": 60, "command": {"argv": ["sleep", "1"]}}
STEPS = {
    "faults": [(0.8, "apply", 0)],
    "jobs": [(1, "submit", *SUBMIT.args)],
    "operations": [(1, "apply", "a", SCHEDULE)],
    "reverts": [(0, "cluster", "signing", [False]), (1, "submit", 0)],
}


@pytest.mark.parametrize("kind", STEPS)
def test_unclaimed_work_is_a_violation(monkeypatch, kind):
    monkeypatch.setattr(turn, "assign_runs", lambda *_, **__: [])
    actions = tuple(Action(at_s, name, tuple(args)) for at_s, name, *args in STEPS[kind])
    with logs_silenced():
        assert "invariant 27:" in run_plan(Plan(0, kind, actions=actions)).violations[0]
