"""Deleting a schedule: the runs that stop, the runs that continue, and recreating the name."""

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.apply.schedules.write_schedules import NO_TARGET
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, Prune, SetEnabled, Trigger
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import CommandTarget
from tests.support.checkpoint import OTHER_SCHEDULE, SCHEDULE, CheckpointDriver, owned_checkpoint, spec
from tests.support.history import read_history

OLD = CommandTarget(argv=("old",))


def delete(driver: CheckpointDriver, name: str = "tick", key: str | None = None) -> OpResult:
    return driver.do(Delete(operation=driver.operation(key), namespace="demo", name=name))


def row(driver: CheckpointDriver, name: str = "tick") -> Schedule:
    found = queries.schedule_named(driver.db, "demo", name)
    assert found is not None
    return found


def targets(driver: CheckpointDriver) -> list[str]:
    return sorted(
        queries.target(driver.db, digest).argv[0] for (digest,) in driver.db.execute("SELECT digest FROM payloads")
    )


def test_open_runs_keep_their_target_and_nothing_more_is_planned() -> None:
    driver = owned_checkpoint(spec(target=OLD, retry=schedule_spec.Retry(attempts=2)))
    driver.now_ms = 2_000
    first, second = driver.materialise(1_000, 2_000).detail["runs"]
    driver.claim(first)
    driver.admit(first)
    done = delete(driver)
    assert (done.kind, done.detail) == (
        "done",
        {"schedule_id": SCHEDULE, "open_runs": 2, "pending_runs": 1, "unchanged": False},
    )
    driver.now_ms = 3_000
    assert driver.materialise(3_000).reason == "disabled"
    assert (queries.enabled_ids(driver.db), queries.schedules(driver.db)) == ({}, [])
    driver.finish(first, succeeded=False)
    driver.now_ms = 4_000
    assert driver.claim(first, 2).kind == "claimed"
    assert queries.target(driver.db, driver.run(first).digest) == OLD
    driver.admit(first, 2)
    driver.finish(first, 2)
    assert driver.claim(second).kind == "claimed", "a deleted schedule still passes its slot on"
    assert [run.run_id for run in read_history(driver.db, schedule_id=SCHEDULE, limit=9)] == [second, first]


def test_a_tombstone_keeps_no_command() -> None:
    driver = owned_checkpoint(spec(target=OLD), spec("other", target=CommandTarget(argv=("shared",))))
    driver.apply(spec("third", schedule_id="third", target=CommandTarget(argv=("shared",))))
    delete(driver)
    delete(driver, "other")
    assert row(driver).spec.target == NO_TARGET
    assert targets(driver) == ["shared"], "a target that another schedule uses is kept"
    delete(driver, "third")
    assert targets(driver) == []
    specs = [blob for (blob,) in driver.db.execute("SELECT spec FROM schedules")]
    assert len(specs) == 3
    assert not any(b"shared" in blob or b'"old"' in blob for blob in specs)


def test_the_counters_of_a_deleted_schedule_are_dropped_with_its_tombstone():
    driver = owned_checkpoint()
    driver.finish(driver.admitted(1_000))
    delete(driver)
    driver.machine.committed()
    assert driver.machine.run_counts()
    driver.now_ms += 40 * 86_400_000
    driver.do(Prune(SCHEDULE, driver.now_ms, 100))
    driver.machine.committed()
    assert (queries.has_schedule(driver.db, SCHEDULE), driver.machine.run_counts()) == (False, {})


def test_an_edit_drops_an_unreferenced_target() -> None:
    driver = owned_checkpoint(spec(target=OLD))
    driver.create_run(1_000)
    for argv in ("b", "c"):
        driver.apply(spec(target=CommandTarget(argv=(argv,))))
    assert targets(driver) == ["c", "old"], "a target that a run uses is kept"


def test_planning_changes_to_a_deleted_schedule_are_rejected() -> None:
    driver = owned_checkpoint()
    delete(driver)
    for change in (
        Trigger(driver.operation(), "demo", "tick"),
        SetEnabled(driver.operation(), "demo", "tick", enabled=True),
        SetEnabled(driver.operation(), "demo", "tick", enabled=False),
    ):
        result = driver.do(change)
        assert (result.kind, result.reason, result.changed) == ("refused", "schedule_deleted", ())
    assert delete(driver, "nobody").reason == "no_such_schedule"


def test_deleting_twice_answers_the_same_and_changes_nothing() -> None:
    driver = owned_checkpoint()
    first = delete(driver, key="k")
    assert delete(driver, key="k").again
    before = row(driver)
    driver.now_ms = 9_000
    second = delete(driver)
    assert second.detail == first.detail | {"unchanged": True}
    assert (row(driver), second.changed) == (before, ())


@pytest.mark.parametrize("enabled", [True, False])
def test_reapplying_revives_the_same_id_enabled_without_planning_the_past(enabled: bool) -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run(1_000)
    if not enabled:
        driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled=False))
    delete(driver)
    driver.now_ms = 5_500
    result = driver.apply(spec(schedule_id=OTHER_SCHEDULE))
    assert [each["outcome"] for each in result.detail["schedules"]] == ["revived"]
    found = row(driver)
    assert (found.schedule_id, found.enabled, found.deleted_ms) == (SCHEDULE, True, None)
    assert (found.watermark_ms, found.anchor_ms, found.slot_run_id) == (5_500, 6_000, run_id)
    assert found.spec.target == CommandTarget(argv=("true",))
    assert driver.materialise(5_000).reason == "malformed_plan"
    driver.now_ms = 6_000
    assert driver.materialise(6_000).detail["overlap"] == 1, "a run from before the deletion keeps the slot"
    assert [schedule.schedule_id for schedule in queries.schedules(driver.db)] == [SCHEDULE]
    again = driver.apply(spec())
    assert [each["outcome"] for each in again.detail["schedules"]] == ["unchanged"]


def test_a_watermark_ahead_of_now_is_kept_over_a_revival() -> None:
    driver = owned_checkpoint()
    delete(driver)
    driver.execute_sql("UPDATE schedules SET watermark_ms = 90000")
    driver.apply(spec())
    assert row(driver).watermark_ms == 90_000


def test_deletion_is_audited() -> None:
    driver = owned_checkpoint()
    delete(driver)
    event = queries.events(driver.db, run_id=None, limit=1)[0]
    assert (event.actor, event.op, event.to_state, event.why) == ("alice", "delete", "deleted", "demo/tick")
