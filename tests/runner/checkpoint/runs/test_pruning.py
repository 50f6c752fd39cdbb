"""Retention: which rows are pruned, and that a pruned occurrence is never planned or launched again."""

import pytest

from fencepost.runner.checkpoint.apply.idempotency import RESULT_RETENTION_MS
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, FenceOp, ReportOp
from fencepost.runner.checkpoint.ops.management_ops import ForgetOperations
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, Prune, SetEnabled
from fencepost.runner.checkpoint.records import SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import CommandTarget, Finish
from tests.support.checkpoint import HOUR_MS, OTHER_SCHEDULE, SCHEDULE, spec
from tests.support.history import read_history
from tests.support.retention import (
    DAY_MS,
    RETENTION_S,
    START_MS,
    checkpoint_with_retention,
    count_run_rows,
    finished_run,
    key_at,
    prune,
    schedule_row,
    stored_run_ids,
    trigger,
)


def test_a_run_is_pruned_completely_after_its_retention() -> None:
    driver = checkpoint_with_retention()
    first = finished_run(driver, START_MS + 1_000)
    driver.now_ms = START_MS + 5_000
    second = finished_run(driver, START_MS + 6_000)
    driver.now_ms = START_MS + 6_000 + RETENTION_S * 1_000 - 1
    result = prune(driver)
    assert (result.detail["runs"], stored_run_ids(driver), count_run_rows(driver, first)) == (1, [second], 0)
    assert count_run_rows(driver, second) > 0
    assert result.changed == (f"run:{first}", f"schedule:{SCHEDULE}")
    driver.now_ms += 1
    assert prune(driver).detail["runs"] == 1
    assert stored_run_ids(driver) == []
    assert driver.db.execute("SELECT COUNT(*) FROM attempts").fetchone() == (0,)


def test_retention_counts_from_the_finish() -> None:
    driver = checkpoint_with_retention()
    run_id = driver.admitted(START_MS + 1_000)
    driver.now_ms = START_MS + 10 * HOUR_MS
    driver.finish(run_id)
    assert prune(driver).detail["runs"] == 0
    driver.now_ms += RETENTION_S * 1_000
    assert prune(driver).detail["runs"] == 1


def test_the_proposed_prune_bound_is_capped_by_retention() -> None:
    driver = checkpoint_with_retention()
    first, second = finished_run(driver, START_MS + 1_000), finished_run(driver, START_MS + 2_000)
    driver.now_ms = START_MS + DAY_MS
    result = prune(driver, before_ms=START_MS + 1_000)
    assert (stored_run_ids(driver), result.detail["pruned_before_ms"]) == ([second], START_MS + 1_000)
    assert prune(driver, before_ms=START_MS).detail["pruned_before_ms"] == START_MS + 1_000, (
        "the bound never moves back"
    )
    assert count_run_rows(driver, first) == 0


@pytest.mark.parametrize("end", ["pending", "active", "unknown", "cancelling", "unresolved"])
def test_an_open_run_is_never_pruned(end: str) -> None:
    driver = checkpoint_with_retention()
    run_id = driver.create_run(START_MS + 1_000) if end == "pending" else driver.admitted(START_MS + 1_000)
    if end in {"unknown", "unresolved"}:
        driver.lose(run_id)
    if end in {"cancelling", "unresolved"}:
        driver.cancel(run_id)
    before = count_run_rows(driver, run_id)
    driver.now_ms = START_MS + 3_650 * DAY_MS
    assert prune(driver).detail["runs"] == 0
    assert count_run_rows(driver, run_id) == before


def test_reports_about_a_pruned_run_get_a_final_answer() -> None:
    driver = checkpoint_with_retention()
    run_id = driver.admitted(START_MS + 1_000)
    of = {"run_id": run_id, "attempt": 1, "incarnation": "a", "ledger": "w1-disk"}
    fence, admit = FenceOp(run_id, 1, "worker_asked", "w1"), AdmitOp("w1", driver.binding(run_id), "x1")
    driver.finish(run_id)
    driver.now_ms += DAY_MS
    prune(driver)
    finish = Finish(**of, succeeded=True, exit_code=0, ended_ms=0)
    assert driver.do(ReportOp("w1", finish)).kind == "no_such_run"
    assert driver.do(fence).kind == "no_such_run"
    assert (driver.do(admit).kind, driver.do(admit).reason) == ("denied", "no_such_run")


def test_skips_before_the_bound_are_pruned_and_the_newest_range_can_grow() -> None:
    driver = checkpoint_with_retention()
    holder = driver.admitted(START_MS + 1_000)
    for at_ms in (2_000, 3_000):
        driver.now_ms = START_MS + at_ms
        driver.materialise(driver.now_ms)
    driver.finish(holder)
    holder = driver.admitted(START_MS + 4_000)
    for at_ms in (5_000, 6_000, 5_000_000):
        driver.now_ms = START_MS + at_ms
        driver.materialise(driver.now_ms)
    driver.now_ms = START_MS + 2 * HOUR_MS
    result = prune(driver)
    assert (result.detail["skips"], result.detail["runs"]) == (1, 1)
    ranges = [each for each in read_history(driver.db, limit=9) if isinstance(each, SkipRange)]
    assert [(each.first_ms - START_MS, each.count) for each in ranges] == [(5_000, 3)], (
        "a range that extends past the bound is kept whole"
    )
    driver.now_ms = START_MS + DAY_MS
    assert prune(driver).detail["skips"] == 1
    driver.materialise(driver.now_ms)
    (fresh,) = [each for each in read_history(driver.db, limit=9) if isinstance(each, SkipRange)]
    assert (fresh.first_ms, fresh.count) == (driver.now_ms, 1)
    assert queries.counts_by_state(driver.db)["Skipped"] == 1


def test_nothing_at_or_before_the_prune_bound_is_planned_again() -> None:
    driver = checkpoint_with_retention()
    finished_run(driver, START_MS + 1_000)
    driver.now_ms = START_MS + DAY_MS
    prune(driver)
    assert schedule_row(driver).pruned_before_ms == schedule_row(driver).watermark_ms == START_MS + 1_000
    driver.execute_sql(f"UPDATE schedules SET watermark_ms = {START_MS}")
    assert driver.materialise(START_MS + 1_000).reason == "pruned"
    assert driver.materialise(START_MS + 5_000).reason == "pruned", "a plan that starts before the bound is refused"
    driver.do(Delete(driver.operation(), "demo", "tick"))
    driver.apply(spec())
    assert schedule_row(driver).watermark_ms == driver.now_ms


def test_the_prune_bound_never_passes_the_watermark() -> None:
    driver = checkpoint_with_retention()
    driver.now_ms = START_MS + DAY_MS  # nobody owned for a day
    prune(driver)
    assert schedule_row(driver).pruned_before_ms == START_MS
    assert driver.materialise(START_MS + DAY_MS).kind == "done"


@pytest.mark.parametrize("how", ["disabled", "deleted"])
def test_disabled_or_deleted_time_does_not_count_as_pruned(how: str) -> None:
    driver = checkpoint_with_retention()
    finished_run(driver, START_MS + 1_000)
    off = SetEnabled(driver.operation(), "demo", "tick", enabled=False)
    driver.do(off if how == "disabled" else Delete(driver.operation(), "demo", "tick"))
    driver.now_ms = START_MS + DAY_MS
    assert prune(driver).detail["runs"] == 1
    assert schedule_row(driver).pruned_before_ms == schedule_row(driver).watermark_ms == START_MS + 1_000


def test_an_operation_keys_result_outlives_its_run() -> None:
    driver = checkpoint_with_retention()
    key = key_at(START_MS)
    first = trigger(driver, key)
    driver.cancel(first.detail["run_id"])
    driver.now_ms = START_MS + RESULT_RETENTION_MS
    assert prune(driver).detail["runs"] == 0, "a manual run is kept while its key is valid"
    assert trigger(driver, key).detail == trigger(driver, key, principal="bob").detail == first.detail
    driver.now_ms += 1
    assert prune(driver).detail["runs"] == 1
    for principal in ("alice", "bob", "carol"):
        again = trigger(driver, key, principal)
        assert again.again or again.reason in {"key_too_old", "trigger_exists"}
    driver.do(ForgetOperations(1 << 47, 100))
    assert trigger(driver, key).reason == "key_too_old"
    assert stored_run_ids(driver) == []


def test_a_future_dated_key_keeps_its_run_until_the_key_expires() -> None:
    driver = checkpoint_with_retention()
    ahead = trigger(driver, key_at(START_MS + HOUR_MS))
    driver.cancel(ahead.detail["run_id"])
    driver.now_ms = START_MS + HOUR_MS + RESULT_RETENTION_MS
    assert prune(driver).detail["runs"] == 0
    driver.now_ms += 1
    assert prune(driver).detail["runs"] == 1


@pytest.mark.parametrize(
    "key", ["k1", "0", "00000000-0001-4000-8000-000000000001", "00000000-000g-7000-8000-000000000001"]
)
def test_a_key_that_never_expires_keeps_its_run(key: str) -> None:
    driver = checkpoint_with_retention()
    driver.cancel(trigger(driver, key).detail["run_id"])
    driver.now_ms = START_MS + 400 * DAY_MS
    assert prune(driver).detail["runs"] == 0
    assert trigger(driver, key, principal="bob").again
    driver.do(ForgetOperations(1 << 47, 100))
    assert trigger(driver, key).reason == "trigger_exists"


def test_a_target_is_pruned_with_its_last_reference() -> None:
    driver = checkpoint_with_retention(
        spec("other", target=CommandTarget(argv=("shared",))), target=CommandTarget(argv=("old",))
    )
    old = finished_run(driver, START_MS + 1_000)
    driver.apply(spec(retention_s=RETENTION_S, target=CommandTarget(argv=("shared",))))
    shared = finished_run(driver, START_MS + 2_000)
    driver.apply(spec(retention_s=RETENTION_S, target=CommandTarget(argv=("new",))))
    digests = {argv: driver.run(run_id).digest for argv, run_id in (("old", old), ("shared", shared))}
    driver.now_ms = START_MS + DAY_MS
    assert prune(driver).detail["runs"] == 2
    with pytest.raises(KeyError):
        queries.target(driver.db, digests["old"])
    assert queries.target(driver.db, digests["shared"]).argv == ("shared",), (
        "a target that another schedule uses is kept"
    )
    assert queries.target(driver.db, schedule_row(driver).digest).argv == ("new",)


def test_a_prune_is_bounded_in_rows_but_removes_at_least_one_run() -> None:
    driver = checkpoint_with_retention()
    runs = [finished_run(driver, START_MS + n * 1_000) for n in range(1, 6)]
    driver.now_ms = START_MS + DAY_MS
    assert prune(driver, limit=0).detail["runs"] == 0
    assert prune(driver, limit=-5).detail["runs"] == 0
    assert prune(driver, limit=1).detail["runs"] == 1
    assert prune(driver, limit=5).detail == {
        "runs": 2, "skips": 0, "more": True, "pruned_before_ms": START_MS + 5_000,
    }  # fmt: skip
    assert stored_run_ids(driver) == runs[3:], "attempts count toward the row limit"
    assert prune(driver, limit=5).detail["more"] is False


def test_only_the_named_schedule_is_touched() -> None:
    driver = checkpoint_with_retention(spec("other", retention_s=RETENTION_S))
    finished_run(driver, START_MS + 1_000)
    driver.now_ms = START_MS + 2_000
    (other,) = driver.materialise(START_MS + 2_000, name="other").detail["runs"]
    driver.cancel(other)
    driver.now_ms = START_MS + DAY_MS
    prune(driver)
    assert stored_run_ids(driver) == [other]
    assert prune(driver, schedule_id=OTHER_SCHEDULE).detail["runs"] == 1
    refused = driver.do(Prune("nobody", 1, 1))
    assert (refused.kind, refused.reason) == ("refused", "no_such_schedule")


def test_only_a_skips_own_audit_event_is_pruned_with_it() -> None:
    driver = checkpoint_with_retention()
    driver.admitted(START_MS + 1_000)
    driver.now_ms = START_MS + 2_000
    driver.materialise(driver.now_ms)
    driver.now_ms = START_MS + 3_000
    driver.materialise(driver.now_ms)
    operations = [e.op for e in queries.events(driver.db, run_id=None, limit=99) if e.run_id is None]
    assert operations == ["materialise", "apply", "acquire"], "a skip range has one audit event"
    driver.now_ms = START_MS + 3_000 + RETENTION_S * 1_000 - 1
    prune(driver)
    assert [e.op for e in queries.events(driver.db, run_id=None, limit=99) if e.run_id is None] == operations
    driver.now_ms += 1
    prune(driver)
    assert [e.op for e in queries.events(driver.db, run_id=None, limit=99) if e.run_id is None] == ["apply", "acquire"]


def test_a_prune_that_finds_nothing_changes_nothing() -> None:
    driver = checkpoint_with_retention()
    finished_run(driver, START_MS + 1_000)
    driver.now_ms = START_MS + DAY_MS
    prune(driver)
    assert prune(driver).changed == ()
