"""Where one-off jobs are stored: in time order from cluster version 7, and by digest and hashed key before."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.jobs import key_in_batch
from fencepost.runner.checkpoint.apply.idempotency import RESULT_RETENTION_MS
from fencepost.runner.checkpoint.apply.jobs import OUTCOME_UNKNOWN
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import PruneJobs
from fencepost.runner.checkpoint.ops.management_ops import ForgetOperations, Rerun
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, DeleteEndpoint
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.schedule_spec import At
from fencepost.worker.protocol import TaskTarget, WebhookTarget
from tests.support.checkpoint import HOUR_MS, CheckpointDriver, spec, webhook_checkpoint
from tests.support.costs import counting
from tests.support.jobs import CHARGE, submission, submit

BATCH_KEY = "00000000-03e8-7000-8000-000000000001"  # dated 1,000 ms
LEAF_PAGE = 0x0A
"""The first byte of a leaf of an index or of a table without rowid (SQLite's file format, section 1.6)."""


def checkpoint(version=7):
    driver = CheckpointDriver(version=version, now_ms=1_000)
    driver.acquire()
    return driver


def in_batch(driver, job_id="Order-42", delay_ms=0, **fields):
    op = submission(driver, job_id, delay_ms, **fields)
    operation = replace(op.operation, key=key_in_batch(BATCH_KEY, "demo", job_id))
    return replace(op, operation=operation, in_batch=Feature.ORDERED_JOB_WRITES.is_in(driver.version) or UNSET)


def add_orders(driver, numbers, delay_ms):
    """Submit distinct jobs under one batch key, 50 to a command."""
    for start in range(0, len(numbers), 50):
        driver.now_ms += 10
        calls = {f"Order-{n:05}": TaskTarget("charge", {"order": n}) for n in numbers[start : start + 50]}
        results = driver.send(*(in_batch(driver, name, delay_ms, call=call) for name, call in calls.items())).results
        assert all(each.detail["created"] for each in results)


def leaves_rewritten_by(driver, numbers, delay_ms):
    """Return how many existing leaf pages these jobs change. New pages depend only on the size of the new rows."""
    (size,) = driver.db.execute("PRAGMA page_size").fetchone()
    before = driver.db.serialize()
    add_orders(driver, numbers, delay_ms)
    after = driver.db.serialize()
    leaves = [at for at in range(0, len(before), size) if before[at] == LEAF_PAGE]
    return sum(before[at : at + size] != after[at : at + size] for at in leaves)


def growth_in_rewritten_leaves(version, delay_ms):
    """Return how many more leaves 100 jobs change among 1,500 than among 300."""
    driver = checkpoint(version)
    add_orders(driver, range(300), delay_ms)
    among_few = leaves_rewritten_by(driver, range(300, 400), delay_ms)
    add_orders(driver, range(400, 1_500), delay_ms)
    return leaves_rewritten_by(driver, range(1_500, 1_600), delay_ms) - among_few


@pytest.mark.parametrize("delay_ms", [0, HOUR_MS])
def test_pages_changed_per_job_do_not_grow_with_the_jobs_stored(delay_ms):
    assert growth_in_rewritten_leaves(7, delay_ms) <= 12  # one index in hash order adds over 30


def test_the_page_count_detects_the_scattered_writes_of_version_6():
    assert growth_in_rewritten_leaves(6, HOUR_MS) > 50


def payload_counts(driver):
    return driver.db.execute("SELECT (SELECT COUNT(*) FROM payloads), (SELECT COUNT(*) FROM job_payloads)").fetchone()


def target_of(driver, run_id):
    run = driver.run(run_id)
    return queries.verified_target(driver.db, run.schedule_id, run.digest)


def expire(driver, run_id):
    driver.cancel(run_id)
    driver.now_ms += 2 * HOUR_MS
    assert driver.do(PruneJobs(driver.now_ms, 9)).detail == {"jobs": 1}


def test_equal_jobs_from_both_versions_keep_their_target_until_each_is_pruned():
    driver = checkpoint(6)
    first, second = (submit(driver, name).detail["run_id"] for name in ("first", "second"))
    assert payload_counts(driver) == (1, 0)
    driver.version = 7
    third, fourth = (submit(driver, name).detail["run_id"] for name in ("third", "fourth"))
    remaining = [third, first, second, fourth]
    for counts in ((1, 1), (1, 1), (0, 1), (0, 0)):
        assert [target_of(driver, each) for each in remaining] == [CHARGE] * len(remaining)
        expire(driver, remaining.pop(0))
        assert payload_counts(driver) == counts


@pytest.mark.parametrize(("version", "counts"), [(6, (1, 0)), (7, (0, 1))])
def test_deleting_a_schedule_leaves_the_target_of_an_equal_job(version, counts):
    driver = checkpoint(version)
    driver.apply(spec(target=CHARGE))
    run_id = submit(driver).detail["run_id"]
    driver.version = 7
    assert driver.do(Delete(driver.operation(), "demo", "tick")).kind == "done"
    assert (target_of(driver, run_id), payload_counts(driver)) == (CHARGE, counts)


def test_a_corrupt_target_of_a_job_is_detected():
    driver = checkpoint()
    run_id = submit(driver).detail["run_id"]
    driver.execute_sql("UPDATE job_payloads SET target = CAST(replace(target, '42', '43') AS BLOB)")
    assert target_of(driver, run_id) is None


@pytest.mark.parametrize("version", [6, 7])
def test_a_past_time_at_which_a_job_ran_the_same_target_is_refused(version):
    driver = checkpoint(version)
    run_id = submit(driver).detail["run_id"]
    driver.claim(run_id)
    driver.admit(run_id)
    driver.finish(run_id)
    driver.version, driver.now_ms = 7, 9_000
    refusal = driver.apply(spec(target=CHARGE, trigger=At((500, 1_000))))
    assert (refusal.kind, refusal.detail["ran_as"]) == ("refused", "demo/job:Order-42")
    assert driver.apply(spec(target=CHARGE, trigger=At((999, 1_001)))).kind == "done"
    assert driver.apply(spec("other", target=TaskTarget("charge", {}), trigger=At((1_000,)))).kind == "done"


def test_the_same_target_check_does_not_scan_the_jobs_of_one_time():
    def steps_beside(count):
        driver, steps = checkpoint(), []
        add_orders(driver, range(count), 0)
        head = queries.head(driver.db)
        driver.db.set_progress_handler(lambda: steps.append(1), 1)
        assert not coverage.first_run_of_target(driver.db, head, spec(), [driver.now_ms], same_namespace=False)
        return len(steps)

    assert 0 < steps_beside(50) < steps_beside(2) + 48  # a scan takes several steps per row


@pytest.mark.parametrize(
    ("version", "first", "repeat"),
    [(6, True, True), (7, True, True), (7, False, True), (7, True, False)],
    ids=["before the upgrade", "in a batch", "alone, then in a batch", "in a batch, then alone"],
)
def test_a_repeated_key_gets_its_result_after_the_job_was_pruned(version, first, repeat):
    def send(is_in_batch):
        op = in_batch(driver)
        return driver.do(op if is_in_batch else replace(op, in_batch=False))

    driver = checkpoint(version)
    created = send(first)
    driver.version = 7
    expire(driver, created.detail["run_id"])
    again = send(repeat)
    assert (again.again, again.detail) == (True, created.detail)
    assert payload_counts(driver) == (0, 0)


def test_a_batch_is_not_repeated_after_its_results_were_pruned():
    driver = checkpoint()
    expire(driver, driver.do(in_batch(driver)).detail["run_id"])
    driver.now_ms += RESULT_RETENTION_MS + 1
    driver.execute_sql("DELETE FROM operations WHERE key LIKE 'key-%'")
    assert driver.do(ForgetOperations(driver.now_ms, 9)).detail == {"forgotten": 1}
    assert driver.do(in_batch(driver)).reason == OUTCOME_UNKNOWN


def test_a_restore_keeps_the_targets_and_results_of_a_batch():
    driver = checkpoint()
    created = driver.do(in_batch(driver))
    driver.now_ms = 5_000
    driver.restore()
    driver.acquire()
    assert driver.do(in_batch(driver)).again
    assert target_of(driver, created.detail["run_id"]) == CHARGE


def test_a_command_of_reruns_updates_its_runs_together():
    driver = checkpoint()
    run_ids = [submit(driver, str(n)).detail["run_id"] for n in range(5)]
    for run_id in run_ids:
        driver.cancel(run_id)
    statements = []
    driver.db.set_trace_callback(statements.append)
    results = driver.send(*(Rerun(driver.operation(), each, succeeded=False) for each in run_ids)).results
    assert [each.detail["state"] for each in results] == ["Pending"] * 5
    assert 0 < sum("INTO tallies" in each for each in statements) <= 2, "one flush, for the old and the new state"


def test_a_command_of_reruns_reads_its_runs_once_and_keeps_them_for_their_claims():
    driver = checkpoint()
    run_ids = [submit(driver, str(n)).detail["run_id"] for n in range(5)]
    for run_id in run_ids:
        driver.cancel(run_id)
    statements = []
    driver.db.set_trace_callback(statements.append)
    driver.send(*(Rerun(driver.operation(), each, succeeded=False) for each in run_ids))
    assert [driver.machine.run(driver.db, each).state.value for each in run_ids] == ["Pending"] * 5
    assert sum(each.startswith("SELECT runs.run_id") for each in statements) == 1


def test_deleting_an_endpoint_does_not_pass_over_its_finished_jobs():
    def steps_beside(count):
        driver = webhook_checkpoint(spec())
        for n in range(count):
            driver.cancel(submit(driver, str(n), call=None, webhook=WebhookTarget("ledger")).detail["run_id"])
        with counting(driver.db) as cost:
            assert driver.do(DeleteEndpoint(driver.operation(), "demo", "ledger")).kind == "done"
        return cost.steps

    assert steps_beside(50) < steps_beside(2) + 48  # a scan takes several steps per row


def test_a_finished_job_is_only_in_the_indexes_that_find_jobs():
    """Each further index slows down every job on every voter."""
    driver = CheckpointDriver(now_ms=1_000)
    driver.acquire()
    run_id = submit(driver).detail["run_id"]
    driver.claim(run_id)
    driver.admit(run_id)
    driver.finish(run_id)
    indexes = driver.db.execute(
        "SELECT name, tbl_name, sql FROM sqlite_schema"
        " WHERE sql LIKE 'CREATE %INDEX %' AND tbl_name IN ('schedules', 'runs', 'attempts')"
    ).fetchall()

    def has_entry(table, sql):
        condition = sql.partition(" WHERE ")[2] or "TRUE"
        return driver.db.execute(f"SELECT 1 FROM {table} WHERE {condition}").fetchone() is not None

    assert {name for name, table, sql in indexes if has_entry(table, sql)} == {
        *("jobs_by_time", "jobs_expiring", "jobs_of_task", "jobs_planned"),
        *("job_runs_by_task", "runs_of_job_target", "runs_of_task"),
        *("runs_by_state", "runs_of_namespace", "runs_of_schedule"),
    }
