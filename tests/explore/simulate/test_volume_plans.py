"""Volume plans: running instances answer for those that have exited, and the oracle notices if they do not."""

from collections import Counter
from unittest.mock import AsyncMock, patch

import pytest

from fencepost.worker.adopted_ledgers import AdoptedLedgers
from fencepost.worker.shared_proofs import SharedProofs
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.volumes.plans import draw_volumes
from tests.explore.simulate.volumes.scenario import VolumeScenario

START = (0, "start", "a")
BUSY = START, (1, "trigger", "hold", 50, 1)
FOLLOWED = {("Active", "Succeeded"): 1}
INCIDENTS = {
    "reload": ((*BUSY, (2, "reload", 0, False)), FOLLOWED),
    "two-hand-overs": ((*BUSY, (2, "reload", 0, True), (20, "reload", 0, True)), FOLLOWED),
    "predecessor-killed": ((*BUSY, (2, "start", "a"), (3, "crash", 0, 0)), FOLLOWED),
    "three-replaced-by-one": (
        (*[START] * 3, (1, "trigger", "prove", 50, 9), (5, "replace", "a", True)),
        {("Active", "Quiesced"): 9},
    ),
    "result-from-another-container": (
        (*BUSY, (2, "start", "b"), (3, "crash", 0, 0)),
        {("Active", "Unknown", "Succeeded"): 1},
    ),
    "cancelled-after-the-proof": (
        (
            *[START] * 2,
            (1, "trigger", "hold", 50, 4),
            (5, "replace", "a", True),
            *((40, "cancel", n) for n in range(4)),
        ),
        {("Active", "Unknown", "Cancelled"): 4},
    ),
}


def result_of(*steps):
    with logs_silenced():
        return run_plan(Plan(0, "volumes", actions=tuple(Action(at, kind, tuple(args)) for at, kind, *args in steps)))


def histories(result):
    assert result.violations == []
    return Counter(tuple(each for each in seen if each != "Cancelling") for seen in result.history.values())


@pytest.mark.parametrize("seed", range(3))
def test_fixed_seeds(seed):
    with logs_silenced():
        result = run_plan(draw_volumes(seed))
    assert not result.violations, result.plan.to_json()


@pytest.mark.parametrize("incident", INCIDENTS)
def test_an_incident_is_resolved_only_by_adoption(incident):
    steps, expected = INCIDENTS[incident]
    assert histories(result_of(*steps)) == expected
    if incident != "two-hand-overs":  # there, the third process starts on the first ledger
        with patch.object(AdoptedLedgers, "run", AsyncMock()):
            assert "is unanswered" in result_of(*steps).violations[0]


def test_a_proof_reaches_a_ledger_that_another_container_uses():
    steps = START, (1, "trigger", "prove", 50, 1), (3, "crash", 0, 0), (4, "start", "b"), (20, "replace", "a", True)
    assert histories(result_of(*steps)) == {("Active", "Unknown", "Quiesced"): 1}
    with patch.object(SharedProofs, "exchange"):
        assert "is unanswered" in result_of(*steps).violations[0]


def test_adopted_work_takes_the_slots_of_its_adopter_and_its_ledger_offers_none():
    result = result_of(*BUSY, (2, "reload", 0, True), (20, "trigger", "hold", 100, 3))
    first_ms, *later_ms = (each.receipt.started_ms for each in result.oracle.launches())
    assert (result.violations, [round((each - first_ms) / 1000, -1) for each in later_ms]) == ([], [20, 20, 50])


def test_a_cancellation_stops_adopted_work():
    result = result_of(*BUSY, (2, "reload", 0, True), (20, "cancel", 0))
    assert (result.violations, result.oracle.counts["stopped and Cancelled"]) == ([], 1)


def test_an_adopter_hands_over_when_it_stops():
    start, still_locked = VolumeScenario.do_start, []

    def record_and_start(scenario, container):  # a start would itself recall the ledger
        still_locked.extend(ledger for each in scenario.hosts.values() for ledger in each.locked_ledgers)
        start(scenario, container)

    with patch.object(VolumeScenario, "do_start", record_and_start):
        result = result_of(*BUSY, (2, "reload", 0, True), (20, "stop", 0, True), (22, "start", "a"))
    assert still_locked == []
    assert histories(result) == FOLLOWED
    assert result.hosts["process 3"].ledgers[0].id == result.hosts["process 1"].ledgers[0].id


@pytest.mark.parametrize(("neighbour", "restart_s"), [("a", 9), ("b", 19)])
def test_a_restarting_instance_gets_its_ledger_before_a_neighbour(neighbour, restart_s):
    result = result_of(*BUSY, (2, "start", neighbour), (3, "stop", 0, True), (3 + restart_s, "start", "a"))
    assert (histories(result), result.oracle.counts["adopted ledgers"]) == (FOLLOWED, 0)


@pytest.mark.parametrize(("restart_s", "outage_s"), [(30, 0), (30, 20), (80, 0)], ids=["adopted", "outage", "reported"])
def test_a_slow_restart_keeps_its_name_beside_spare_ledgers(restart_s, outage_s):
    spares = *[(2, "start", "a")] * 4, *[(3 + n, "stop", 2, True) for n in range(3)]
    result = result_of(*BUSY, *spares, (9, "stop", 0, True), (28, "outage", outage_s), (restart_s, "start", "a"))
    assert (histories(result), result.oracle.counts["adopted ledgers"]) == (FOLLOWED, 1)
    assert result.hosts["process 6"].ledgers[0].id == result.hosts["process 1"].ledgers[0].id


def test_an_empty_ledger_is_kept_for_a_restart():
    result = result_of(START, START, (5, "stop", 0, True), (100, "start", "a"))
    assert (result.violations, result.hosts["process 3"].ledgers[0].id) == ([], result.hosts["process 1"].ledgers[0].id)
