"""Delay plans: each rule of the default catch-up window holds, and the oracle notices the fixed hour of release 0.12.0."""

from dataclasses import replace

import pytest

from tests.explore.simulate.delays.oracle import must_launch
from tests.explore.simulate.delays.plans import LATE_MIN, delay_plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan

PAYMENT = {"required": True}
BACKUP = PAYMENT | {"idempotent": True}


def violations_of(plan):
    with logs_silenced():
        return run_plan(plan).violations


@pytest.mark.parametrize(
    ("shape", "obstacles", "is_launched"),
    [
        (BACKUP, [["outage", 230]], True),
        (BACKUP, [["unknown", 250]], False),
        (BACKUP | {"catch_up": {"window_s": 3_600}}, [["full_pool", 70]], False),
        (BACKUP | {"required": False}, [["full_pool", 70]], False),
        (PAYMENT, [["full_pool", 230]], True),
        (PAYMENT, [["outage", 45], ["full_worker", 70]], True),
        (PAYMENT, [["full_pool", 250]], False),
        (PAYMENT | {"required_within_s": LATE_MIN * 60}, [["full_pool", 140]], False),
        (PAYMENT, [["unknown", 70]], False),
        (PAYMENT, [["freeze", 10], ["outage", 70], ["full_pool", 10]], False),
        (PAYMENT, [["outage", 10], ["freeze", 70], ["full_pool", 10]], False),
    ],
    ids=str,
)
def test_a_delayed_occurrence_launches_as_its_window_allows(shape, obstacles, is_launched):
    assert must_launch(shape, obstacles) is is_launched
    assert violations_of(delay_plan(0, shape, obstacles)) == []


@pytest.mark.parametrize(("shape", "obstacle"), [(BACKUP, "outage"), (PAYMENT, "full_pool")])
def test_the_fixed_hour_of_cluster_version_12_is_a_violation(shape, obstacle):
    violations = violations_of(replace(delay_plan(0, shape, [[obstacle, 70]]), version=12))
    assert "launched 0 times" in violations[0]
