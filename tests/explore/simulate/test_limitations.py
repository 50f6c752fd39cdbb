"""Without each precaution of the simulated operator, a saved plan does the harm that the manual's limitations state.

When the product prevents one, delete its precaution and its entry in the manual. The deployments are listed in
docs/reference/pruning-and-renaming.md, and the others in docs/reference/limitations.md.
"""

from collections import Counter

import pytest

from fencepost.runner.management.deployment.checks import other_namespaces
from tests.explore.simulate.pairs.oracle import SCHEDULE
from tests.explore.simulate.pairs.precautions import Precaution
from tests.explore.simulate.pairs.scenario import PairScenario
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.simulate import saved_plan

PLANS = {
    Precaution.MOVE_THE_DEPLOYED_TARGET: "moved_after_a_restore_of_its_declaration",
    Precaution.MOVE_AN_EDITED_LIST_STRICTLY: "edited_list_moved_to_another_namespace",
    Precaution.STATE_AN_EDITED_RENAME: "idempotent_changed_after_a_restore_lost_a_rename",
}
"""Like every saved plan, these are also replayed with all precautions, and then violate nothing."""


@pytest.fixture
def run_without(monkeypatch):
    def run(precaution):
        monkeypatch.setattr(PairScenario, "precautions", frozenset(Precaution) - {precaution})
        with logs_silenced():
            return run_plan(saved_plan(PLANS[precaution]))

    return run


def payments_per_occurrence(result):
    paid = [each.work for each in result.oracle.launches() if each.execution.completed]
    return list(Counter(work for work in paid if work.startswith(SCHEDULE)).values())


def warnings_about(schedule, result):
    lines = "\n".join(result.transcript).splitlines()
    return "\n".join(line for line in lines if line.startswith(f"warnings: {schedule}: "))


def test_every_precaution_has_a_plan():
    assert set(PLANS) == set(Precaution)


def test_a_move_with_another_argument_pays_twice_in_every_period_without_a_warning(run_without):
    result = run_without(Precaution.MOVE_THE_DEPLOYED_TARGET)
    assert payments_per_occurrence(result) == [2, 2]
    assert warnings_about("store/payout", result) == ""


def test_moving_an_edited_list_repeats_a_success_with_a_warning(run_without, monkeypatch):
    monkeypatch.setattr(other_namespaces, "_is_twin", lambda *_: False)  # as if the operator had forced the move
    result = run_without(Precaution.MOVE_AN_EDITED_LIST_STRICTLY)
    assert payments_per_occurrence(result) == [2]
    assert "is in the past, so it is due immediately" in warnings_about("store/payout", result)


def test_an_unstated_rename_with_an_edit_escapes_an_unknown_hold_with_a_warning(run_without):
    result = run_without(Precaution.STATE_AN_EDITED_RENAME)
    (violation,) = result.violations
    assert violation.startswith("rule 2: launched despite an Unknown hold")
    assert "is new, without renamed_from, and runs although" in warnings_about("shop/payout-2", result)
