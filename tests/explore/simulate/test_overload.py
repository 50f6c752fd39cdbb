"""Simulated overloads. Busy namespaces, `load0` and so on, ask for more runs than the cluster can start.

`OverloadScenario` makes the checks, and lists those that fail in `violations`. Its `overloaded` has two entries: the
namespaces that the owner reports as overloaded under the load, and those after recovery.
"""

from fencepost.runner.owner import op_queue
from tests.explore.simulate.overload import Load, OverloadScenario


def test_an_overloaded_namespace_does_not_delay_a_quiet_one():
    result = OverloadScenario(Load().as_plan()).run()
    assert result.violations == []
    assert result.overloaded == [{"load0"}, set()]


def test_a_failover_under_overload_loses_no_occurrence_and_builds_no_backlog():
    result = OverloadScenario(Load(namespaces=2, failover_s=5.5).as_plan()).run()
    assert result.violations == []
    assert result.overloaded == [{"load0", "load1"}, set()]


def test_concurrent_large_applies_never_risk_an_election():
    assert OverloadScenario(Load(schedules=0, large_applies=6).as_plan()).run().violations == []


def test_the_stall_check_fails_if_operations_are_not_weighed(monkeypatch):
    """If each apply counts as one row, many share a command, which delays the owner's heartbeats for too long."""
    monkeypatch.setattr(op_queue, "rows_of", lambda _: 1)
    (violation,) = OverloadScenario(Load(schedules=0, large_applies=6).as_plan()).run().violations
    assert violation.startswith("stall:")


def test_paced_namespaces_share_the_slots_equally_across_a_failover():
    load = Load(schedules=400, namespaces=2, slots=50, failover_s=4.0, paced=True)
    assert OverloadScenario(load.as_plan()).run().violations == []
