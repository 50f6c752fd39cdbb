import pytest

from tests.explore.simulate.overload import Load, OverloadScenario

pytestmark = pytest.mark.slow


def test_an_overloaded_namespace_does_not_delay_a_quiet_one():
    result = OverloadScenario(Load().as_plan()).run()
    assert result.violations == []
    assert result.overloaded == [{"load0"}, set()]


def test_a_failover_under_overload_loses_no_occurrence_and_builds_no_backlog():
    result = OverloadScenario(Load(namespaces=2, failover_s=5.5).as_plan()).run()
    assert result.violations == []
    assert result.overloaded == [{"load0", "load1"}, set()]
