"""A freeze blocks new runs, triggers, claims and permits, but not the operations that finish work."""

import pytest
from msgspec.structs import replace

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.apply.recovery import freeze as freezing
from fencepost.runner.checkpoint.ops.attempt_ops import FenceOp
from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled, Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import Accept
from tests.support.checkpoint import CheckpointDriver, owned_checkpoint
from tests.support.history import read_history


def freeze(driver: CheckpointDriver, *, frozen: bool = True) -> OpResult:
    return driver.do(SetFrozen(driver.operation(principal="olga"), frozen))


def test_freeze_and_unfreeze_record_who_and_when() -> None:
    driver = owned_checkpoint()
    driver.admitted(1_000)
    driver.now_ms = 5_000
    assert freeze(driver).detail == {"frozen": True, "unchanged": False, "open_attempts": 1}
    assert freezing.current_freeze(driver.db) == freezing.Freeze(5_000, "olga")
    driver.now_ms = 6_000
    again = freeze(driver)
    assert (again.detail["unchanged"], again.changed) == (True, ())
    assert freezing.current_freeze(driver.db) == freezing.Freeze(5_000, "olga")
    assert freeze(driver, frozen=False).changed == ("head",)
    assert freezing.current_freeze(driver.db) is None
    trail = [(e.op, e.actor, e.to_state) for e in queries.events(driver.db, run_id=None, limit=2)]
    assert trail == [("unfreeze", "olga", "not frozen"), ("freeze", "olga", "frozen")]
    freeze(driver)
    assert freezing.current_freeze(driver.db) == freezing.Freeze(6_000, "olga")


def test_a_freeze_keeps_its_reason() -> None:
    driver = owned_checkpoint()
    driver.do(SetFrozen(replace(driver.operation(principal="olga"), because="the database moves"), True))
    assert freezing.current_freeze(driver.db) == freezing.Freeze(driver.now_ms, "olga", "the database moves")


def test_nothing_starts_while_frozen() -> None:
    driver = owned_checkpoint()
    claimed = driver.create_run(1_000)
    driver.claim(claimed)
    freeze(driver)
    driver.now_ms = 2_000
    assert driver.admit(claimed).reason == "frozen"
    assert driver.materialise(2_000).reason == "frozen"
    assert driver.materialise(missed=(schedule_spec.Missed(2_000, 2_000, 1, "missed_window"),)).reason == "frozen"
    assert driver.do(Trigger(driver.operation(), "demo", "tick")).reason == "frozen"
    driver.do(FenceOp(claimed, 1, "claim_deadline"))
    driver.now_ms = 9_000
    assert driver.claim(claimed, 2).reason == "frozen"
    assert freeze(driver, frozen=False).kind == "done"
    assert driver.claim(claimed, 2).kind == "claimed"
    assert driver.admit(claimed, 2).kind == "granted"


def test_granted_permits_and_their_reports_still_work_during_a_freeze() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted(1_000)
    freeze(driver)
    repeated = driver.admit(run_id)
    assert (repeated.kind, repeated.again) == ("granted", True)
    assert driver.report(Accept, run_id, execution_id="e", started_ms=1_000).kind == "recorded"
    assert driver.cancel(run_id).detail["state"] == "Cancelling"
    driver.lose(run_id)
    assert driver.attest(run_id).kind == "done"
    assert driver.states(run_id) == ("Quiesced", "Quiesced")


@pytest.mark.parametrize("frozen", [True, False])
def test_edits_during_a_freeze_may_record_skips(frozen: bool) -> None:
    driver = owned_checkpoint()
    freeze(driver, frozen=frozen)
    driver.now_ms = 3_000
    kept = driver.materialise(missed=(schedule_spec.Missed(1_000, 3_000, 3, "frozen"),))
    assert (kept.kind, kept.detail["missed"]) == ("done", 3)
    assert driver.do(SetEnabled(driver.operation(), "demo", "tick", False)).kind == "done"
    (skipped,) = read_history(driver.db, limit=9)
    assert (skipped.reason, skipped.count) == ("frozen", 3)
