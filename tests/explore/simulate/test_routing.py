"""With the real selector, watch and forwarding, jobs keep starting while workers cannot reach the owner."""

from dataclasses import replace

import pytest

from tests.explore.simulate import world
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan

FAULT_S = 3.0


def run_partition(direction, width):
    """Cut the owner off for the rest of the plan; return the transcript, and when jobs started after the cut."""
    actions = (Action(0.8, "apply", (0,)), Action(FAULT_S, "part", ("owner", direction, width, 7.0, 0)))
    with logs_silenced():
        result = run_plan(Plan(0, workers=2, slots=8, actions=actions))
    assert result.violations == []
    return result.transcript, [float(line.split()[0]) - FAULT_S for line in result.transcript if " submit " in line]


@pytest.mark.parametrize("direction", ["in", "out"])
def test_followers_forward_across_a_one_way_partition(direction):
    transcript, starts_s = run_partition(direction, "workers")
    assert any(3 < each < 6 for each in starts_s)
    assert not [line for line in transcript if "Unknown" in line]


@pytest.mark.parametrize("direction", ["out", "both"])
def test_workers_leave_a_silent_owner_before_their_requests_time_out(direction, monkeypatch):
    monkeypatch.setattr(world, "TIMINGS", replace(world.TIMINGS, reply_s=5.0))
    _, starts_s = run_partition(direction, "all")
    assert any(0.1 < each < 3 for each in starts_s)
