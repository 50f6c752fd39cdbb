"""`keep` retains the newest finished runs and prunes older ones of any age, except those that are still needed."""

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from fencepost.runner.checkpoint.apply.idempotency import RESULT_RETENTION_MS
from fencepost.runner.checkpoint.apply.runs import expired
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill, Delete, SetEnabled
from fencepost.runner.checkpoint.records import SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner.retention import scan_expired
from tests.support.checkpoint import HOUR_MS, SCHEDULE, CheckpointDriver, spec
from tests.support.history import read_history
from tests.support.retention import (
    DAY_MS,
    START_MS,
    count_run_rows,
    finished_run,
    key_at,
    prune,
    schedule_row,
    stored_run_ids,
    trigger,
)


def keeping(keep: int | None, **changes: Any) -> CheckpointDriver:
    driver = CheckpointDriver(now_ms=START_MS)
    driver.acquire()
    assert driver.apply(spec(keep=keep, **changes)).kind == "done"
    return driver


def ran_each_second(driver: CheckpointDriver, count: int) -> list[str]:
    """Run the next so many instants, one a second; return their runs."""
    return [finished_run(driver, driver.now_ms + 1_000) for _ in range(count)]


def counted(driver: CheckpointDriver) -> bool:
    """Return whether each schedule knows how many planned runs are on record."""
    rows = dict(driver.db.execute("SELECT schedule_id, COUNT(scheduled_for_ms) FROM runs GROUP BY schedule_id"))
    return all(rows.get(each, 0) == n for each, n in driver.db.execute("SELECT schedule_id, kept_runs FROM schedules"))


def test_the_newest_runs_are_kept_and_older_ones_pruned_completely() -> None:
    driver = keeping(3)
    runs = ran_each_second(driver, 5)
    result = prune(driver)
    assert (result.detail["runs"], result.detail["more"], stored_run_ids(driver)) == (2, False, runs[2:])
    assert [count_run_rows(driver, run_id) for run_id in runs[:2]] == [0, 0]
    assert schedule_row(driver).pruned_before_ms == START_MS + 2_000, "the bound is the latest pruned occurrence"
    assert prune(driver).detail["runs"] == 0
    assert counted(driver)


@pytest.mark.parametrize(("keep", "retention_s", "left"), [(3, 3_600, 3), (3, 2, 2), (None, 2, 2), (9, 3_600, 6)])
def test_the_stricter_of_keep_and_retention_applies(keep: int | None, retention_s: int, left: int) -> None:
    driver = keeping(keep, retention_s=retention_s)
    runs = ran_each_second(driver, 6)
    prune(driver)
    assert stored_run_ids(driver) == runs[-left:]
    assert counted(driver)


@pytest.mark.parametrize("held_as", ["pending", "active", "unknown", "cancelling", "unresolved"])
def test_open_runs_are_kept_and_do_not_count_toward_keep(held_as: str) -> None:
    driver = keeping(2, overlap="allow", max_concurrent=9)
    held = driver.create_run(START_MS + 1_000) if held_as == "pending" else driver.admitted(START_MS + 1_000)
    if held_as in {"unknown", "unresolved"}:
        driver.lose(held)
    if held_as in {"cancelling", "unresolved"}:
        driver.cancel(held)
    runs = ran_each_second(driver, 4)
    assert prune(driver).detail["runs"] == 2
    assert stored_run_ids(driver) == [held, *runs[2:]]
    assert (schedule_row(driver).pruned_before_ms or 0) > START_MS + 1_000, "the bound passes an unfinished run"
    if held_as == "unknown":
        driver.attest(held)
        assert prune(driver).detail["runs"] == 1, "the old run is pruned once it finishes"
        assert stored_run_ids(driver) == runs[2:]


def test_a_run_with_an_uncertain_attempt_is_kept_without_blocking_pruning() -> None:
    driver = keeping(1)
    uncertain, *_, newest = ran_each_second(driver, 5)
    driver.execute_sql(f"UPDATE attempts SET state = 'Unknown' WHERE run_id = '{uncertain}'")
    for _ in range(4):
        prune(driver, limit=1)
    assert stored_run_ids(driver) == [uncertain, newest]


def test_a_run_that_finished_after_the_prune_bound_is_kept() -> None:
    driver = keeping(1, overlap="allow", max_concurrent=9)
    long = driver.admitted(START_MS + 1_000)
    ran_each_second(driver, 3)
    driver.finish(long)
    prune(driver, before_ms=driver.now_ms - 1)
    assert long in stored_run_ids(driver)
    prune(driver)
    assert long not in stored_run_ids(driver)


def test_pruned_occurrences_are_never_planned_or_backfilled_again() -> None:
    driver = keeping(1)
    ran_each_second(driver, 3)
    prune(driver)
    revision = schedule_row(driver).definition_revision
    gone_ms, kept_ms = START_MS + 2_000, START_MS + 3_000
    fill = Backfill(driver.operation(), "demo", "tick", revision, (gone_ms, kept_ms))
    assert [each["why"] for each in driver.do(fill).detail["left"]] == ["pruned", "has_run"]
    for edit in (
        SetEnabled(driver.operation(), "demo", "tick", enabled=False),
        SetEnabled(driver.operation(), "demo", "tick", enabled=True, catch_up=True),
        Delete(driver.operation(), "demo", "tick"),
        Apply(driver.operation(), (), (spec(keep=1),)),
    ):
        assert driver.do(edit).kind == "done"
        assert schedule_row(driver).watermark_ms >= gone_ms


def test_backfilled_runs_count_by_scheduled_time() -> None:
    driver = keeping(2)
    driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled=False))
    driver.now_ms += 10_000
    driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled=True))
    runs = ran_each_second(driver, 2)
    instants = (START_MS + 4_000, START_MS + 5_000)
    made = driver.do(Backfill(driver.operation(), "demo", "tick", schedule_row(driver).definition_revision, instants))
    assert counted(driver)
    for run_id in made.detail["runs"]:
        assert driver.claim(run_id).kind == "claimed"
        assert driver.admit(run_id).kind == "granted"
        assert prune(driver).detail["runs"] == 0, "an unfinished run is not pruned"
        driver.finish(run_id)
        assert prune(driver).detail["runs"] == 1, "the backfilled run is pruned once it finishes"
    assert stored_run_ids(driver) == runs
    assert counted(driver)


def test_a_manual_run_does_not_count_and_is_kept_by_age() -> None:
    driver = keeping(1, retention_s=8 * 86_400)
    manual = trigger(driver, key_at(START_MS)).detail["run_id"]
    driver.cancel(manual)
    runs = ran_each_second(driver, 2)
    prune(driver)
    assert stored_run_ids(driver) == [manual, runs[1]]
    driver.now_ms = START_MS + RESULT_RETENTION_MS + 1
    prune(driver)
    assert manual in stored_run_ids(driver), "a manual run is kept for its retention, even after its key expires"
    driver.now_ms = START_MS + 8 * DAY_MS + 1
    prune(driver)
    assert manual not in stored_run_ids(driver)
    assert counted(driver)


def test_skips_before_the_bound_are_pruned_with_their_audit_events() -> None:
    driver = keeping(2)
    for _ in range(5):  # a run that takes a second too long, each time
        run_id = driver.admitted(driver.now_ms + 1_000)
        driver.now_ms += 1_000
        driver.materialise(driver.now_ms)
        driver.finish(run_id)
    assert skips(driver) == [START_MS + n * 1_000 for n in (2, 4, 6, 8, 10)]
    assert (prune(driver).detail["runs"], skips(driver)) == (3, [START_MS + n * 1_000 for n in (6, 8, 10)])
    skip_events = [event for event in queries.events(driver.db, run_id=None, limit=99) if event.to_state == "Skipped"]
    assert len(skip_events) == 3


def skips(driver: CheckpointDriver) -> list[int]:
    rows = read_history(driver.db, schedule_id=SCHEDULE, limit=99)
    return sorted(each.first_ms for each in rows if isinstance(each, SkipRange))


def test_pruned_runs_still_count_toward_max_runs() -> None:
    driver = keeping(1, max_runs=4)
    ran_each_second(driver, 3)
    prune(driver)
    ran_each_second(driver, 1)
    driver.now_ms += 1_000
    assert driver.materialise(driver.now_ms).detail["runs"] == []


def test_queued_runs_stay_queued() -> None:
    driver = keeping(1, overlap="queue_all")
    ran_each_second(driver, 3)
    driver.now_ms += 5_000
    waiting = driver.materialise(*range(driver.now_ms - 4_000, driver.now_ms + 1, 1_000)).detail["runs"]
    for n, run_id in enumerate(waiting):
        prune(driver)
        assert stored_run_ids(driver)[-len(waiting) + n :] == waiting[n:]
        driver.claim(run_id)
        driver.admit(run_id)
        driver.finish(run_id)
    prune(driver)
    assert stored_run_ids(driver) == waiting[-1:]


def test_lowering_keep_prunes_more_and_raising_it_restores_nothing() -> None:
    driver = keeping(4)
    runs = ran_each_second(driver, 6)
    prune(driver)
    driver.apply(spec(keep=2))
    prune(driver)
    driver.apply(spec(keep=4))
    assert prune(driver).detail["runs"] == 0
    assert stored_run_ids(driver) == runs[-2:]


def test_a_restored_checkpoint_prunes_as_before() -> None:
    driver = keeping(2)
    runs = ran_each_second(driver, 3)
    open_one = driver.admitted(driver.now_ms + 1_000)
    driver.restore()
    prune(driver)
    assert stored_run_ids(driver) == [*runs[-2:], open_one]
    assert driver.run(open_one).state.value == "Unknown"
    assert counted(driver)


def run_times(driver: CheckpointDriver, count: int) -> None:
    """Make ended runs fast: as a schedule leaves them that nobody serves, and whose window has passed."""
    instants = tuple(driver.now_ms + n * 1_000 for n in range(1, count + 1))
    driver.now_ms = instants[-1]
    for run_id in driver.materialise(*instants).detail["runs"]:
        driver.cancel(run_id)


@pytest.mark.parametrize("retention_s", [3_600, 30 * 86_400])
def test_pruning_cost_depends_only_on_the_pruned_runs(retention_s: int) -> None:
    costs = set()
    for keep in (20, 400):
        driver = keeping(keep, overlap="queue_all", retention_s=retention_s)
        run_times(driver, keep + 7)
        acts = (lambda: scan_expired(driver.db, "", driver.now_ms, driver.now_ms), lambda: prune(driver))  # noqa: B023 -- called at once
        costs.add(tuple(steps(driver, act) for act in (*acts, *acts)))
        assert len(stored_run_ids(driver)) == keep
    assert len(costs) == 1, costs


def test_many_recently_finished_old_runs_only_delay_pruning(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expired, "MAX_PASSED_OVER", 3)
    driver = keeping(None, retention_s=10, overlap="allow", max_concurrent=9)
    long = [driver.admitted(driver.now_ms + 1_000) for _ in range(3)]
    runs = ran_each_second(driver, 2)
    driver.now_ms += 9_000
    for run_id in long:
        driver.finish(run_id)
    driver.now_ms += 5_000
    assert prune(driver).detail["runs"] == 0, "a scan passes over at most three runs"
    driver.now_ms += 5_000
    assert (prune(driver).detail["runs"], stored_run_ids(driver)) == (3, runs)
    assert prune(driver).detail["runs"] == 2


def steps(driver: CheckpointDriver, act: Callable[[], object]) -> int:
    """Return how many steps SQLite's machine takes: each row that is looked at is one at least."""
    taken = [0]

    def step() -> int:
        taken[0] += 1
        return 0

    driver.db.set_progress_handler(step, 1)
    act()
    driver.db.set_progress_handler(None, 1)
    return taken[0]


def test_a_set_of_runs_costs_as_many_statements_as_one() -> None:
    driver = keeping(1, overlap="queue_all")
    costs = []
    for runs in (1, 1, 50):
        run_times(driver, runs)
        ran: list[str] = []
        driver.db.set_trace_callback(ran.append)
        assert prune(driver).detail["runs"] == runs - (not costs)
        driver.db.set_trace_callback(None)
        costs.append(Counter(statement.split()[0] for statement in ran))
    assert costs[1] == costs[2]
    assert costs[1].total() <= 15


def test_the_database_stops_growing() -> None:
    driver = keeping(30)
    pages = []
    for _ in range(12):
        for _ in range(30):
            run_id = driver.admitted(driver.now_ms + 1_000)
            driver.now_ms += 1_000
            driver.materialise(driver.now_ms)  # it is skipped: that leaves a row and a line as well
            driver.finish(run_id)
        prune(driver)
        pages.append(driver.db.execute("PRAGMA page_count").fetchone()[0])
    assert pages[0] < pages[2], "the database grows at first"
    assert pages[-1] <= pages[5], pages
    assert driver.now_ms < START_MS + HOUR_MS
