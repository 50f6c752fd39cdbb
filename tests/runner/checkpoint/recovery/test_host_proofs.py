"""A host's proof that an attempt has stopped follows the schedule's `on_unknown`, and never counts as a result."""

import pytest

from fencepost.worker.protocol import CannotTell, Quiet
from tests.support.checkpoint import owned_checkpoint, spec


@pytest.mark.parametrize(("on_unknown", "state"), [("hold", "Unknown"), ("prove", "Quiesced")])
@pytest.mark.parametrize("lost_first", [True, False])
def test_host_proof_quiesces_an_attempt_only_if_the_schedule_allows_it(
    on_unknown: str, state: str, *, lost_first: bool
) -> None:
    driver = owned_checkpoint(spec(on_unknown=on_unknown))
    run_id = driver.admitted(1_000)
    if lost_first:
        assert driver.report(CannotTell, run_id).kind == "recorded"
        assert driver.states(run_id) == ("Unknown", "Unknown")
    driver.report(Quiet, run_id, evidence="started again")
    assert driver.states(run_id) == (state, state)
    driver.now_ms = 2_000
    runs = driver.materialise(2_000).detail["runs"]
    assert bool(runs) is (state == "Quiesced"), "only a Quiesced run frees the slot for the next occurrence"
    before = driver.states(run_id)
    driver.report(Quiet, run_id, evidence="started again")
    assert driver.states(run_id) == before


@pytest.mark.parametrize("on_unknown", ["hold", "prove"])
def test_a_cancelled_attempt_that_is_proved_quiet_is_cancelled(on_unknown: str) -> None:
    driver = owned_checkpoint(spec(on_unknown=on_unknown))
    run_id = driver.admitted(1_000)
    driver.cancel(run_id)
    assert driver.report(Quiet, run_id).kind == "recorded"
    assert driver.states(run_id) == ("Cancelled", "Cancelled")


def test_a_proof_from_another_ledger_proves_nothing() -> None:
    driver = owned_checkpoint(spec(on_unknown="prove"))
    run_id = driver.admitted(1_000)
    assert driver.report(Quiet, run_id, ledger="copy").kind == "evidence"
    assert driver.states(run_id) == ("Active", "Admitted")
