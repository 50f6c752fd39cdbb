"""Invariants 25 and 28 hold in lasting incidents, and fail without the behavior that upholds them."""

import pytest

from fencepost import conditions
from fencepost.cluster.raft.peers import Lag
from fencepost.conditions import voters
from tests.explore.simulate.plan import Action, Plan, incident_plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.refusals import LIMITS
from tests.explore.simulate.scenario import run_plan


def run(incident):
    with logs_silenced():
        return run_plan(incident_plan(0, incident))


@pytest.mark.parametrize(
    ("incident", "expected"),
    [("voter cannot catch up", "tolerance"), ("worker down", "pool_stalled")],
)
def test_an_incident_is_reported(incident, expected):
    result = run(incident)
    assert result.violations == []
    assert expected in result.world.conditions.seen


def test_the_invariant_fails_if_a_voter_that_is_behind_counts(monkeypatch):
    monkeypatch.setattr(Lag, "sample", lambda *_: None)
    assert run("voter cannot catch up").violations[0].startswith("invariant 25: status tolerates 1")


def test_the_invariant_fails_without_the_condition_of_a_clock_halt(monkeypatch):
    # Deleting the entry would put it back last, and the generated reference lists them in order.
    others = {name: each for name, each in conditions.TYPES.items() if name != "clock_stepped"}
    monkeypatch.setattr(conditions, "TYPES", others)
    assert run("clocks leap").violations[0].startswith("invariant 25: no condition explains")


def test_the_invariant_fails_on_a_false_alarm(monkeypatch):
    monkeypatch.setattr(voters, "LOW_DISK_BYTES", 1 << 40)
    assert run("freeze").violations == ["invariant 25: a healthy cluster reports snapshot_space"]


def run_refusal(limit):
    """A short form of the incident: the refusal lasts for twice the contact timeout."""
    actions = (Action(0.8, "apply", (0,)), Action(2.0, "refuse", (limit, 5.0, True)))
    with logs_silenced():
        return run_plan(Plan(0, slots=8, actions=actions))


@pytest.mark.parametrize("limit", LIMITS)
def test_a_refused_worker_causes_no_unknown_run(limit):
    result = run_refusal(limit)
    assert result.violations == []
    assert result.world.refusals.count > 0


def test_invariant_28_fails_if_a_refused_worker_counts_as_silent(monkeypatch):
    monkeypatch.setattr("fencepost.runner.admission.service.Admission.record_overload", lambda *_: None)
    assert "invariant 28:" in run_refusal("requests").violations[0]
