"""Jobs that one command submits are written together, and still see each other."""

from random import Random

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import TABLES
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, JobQuota, PruneJobs, RescheduleJob, StartJobs
from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.worker.protocol import TaskTarget, WebhookTarget
from tests.support.checkpoint import spec, webhook_checkpoint
from tests.support.jobs import submission

HOOK = {"call": None, "webhook": WebhookTarget("ledger", '{"order": 42}')}


@pytest.fixture
def driver():
    return webhook_checkpoint(spec())


def test_a_command_that_repeats_a_job_creates_it_once(driver):
    first = submission(driver)
    conflicting = submission(driver, call=TaskTarget("refund"))
    created, retried, duplicate, conflict = driver.send(first, first, submission(driver), conflicting).results
    assert (created.detail["created"], created.again) == (True, False)
    assert (retried.detail, retried.again) == (created.detail, True)
    assert duplicate.detail == created.detail | {"created": False}
    assert conflict.reason == "job_conflict"
    assert driver.db.execute("SELECT run_id FROM runs").fetchall() == [(created.detail["run_id"],)]


def test_a_follower_finds_a_job_of_an_earlier_command_before_its_flush(driver):
    head = queries.head(driver.db)
    created = []
    for revision in (head.revision, head.revision + 1):
        command = ops.Command(
            version=ops.VERSION,
            expect_epoch=head.epoch,
            expect_revision=revision,
            now_ms=0,
            actor="node1",
            ops=(submission(driver),),
        )
        (result,) = driver.machine.apply(driver.db, ops.encode(command)).results
        created.append(result.detail["created"])
        changes = driver.db.total_changes
        driver.machine.pools(driver.db)
        assert driver.db.total_changes == changes, "a read between commands must write nothing"
    assert created == [True, False]


@pytest.mark.parametrize("taken_by", ["job", "schedule"])
def test_a_schedule_id_that_the_same_command_took_is_refused(driver, taken_by):
    job = submission(driver)
    if taken_by == "job":
        earlier = replace(submission(driver), spec=replace(job.spec, name="job:other"))
    else:
        earlier = Apply(driver.operation(), (), (replace(spec("other"), schedule_id=job.spec.schedule_id),))
    assert [each.reason for each in driver.send(earlier, job).results] == [None, "schedule_id_taken"]


def test_the_quota_counts_earlier_jobs_of_the_same_command(driver):
    batch = [replace(submission(driver, f"Order-{n}", bounded=True), quota=JobQuota(2, 10_000)) for n in range(3)]
    assert [each.reason for each in driver.send(*batch).results] == [None, None, "too_many_jobs"]
    assert job_rows.usage(driver.db, "demo")[0] == 2


@pytest.mark.parametrize("fields", [{}, HOOK, {"deadline_s": 1}])
def test_the_cached_job_equals_its_stored_row(driver, fields):
    op = submission(driver, **fields)
    run_id = driver.do(op).detail["run_id"]
    schedule_id = op.spec.schedule_id
    assert driver.machine.schedules(driver.db, [schedule_id]) == [queries.schedule(driver.db, schedule_id)]
    assert driver.machine.run(driver.db, run_id) == queries.run(driver.db, run_id)


@pytest.mark.parametrize("fields", [{}, HOOK, {"delay_ms": 5_000}])
def test_new_jobs_of_a_scoped_credential_need_no_query_or_update_of_their_own(driver, fields):
    batch = [submission(driver, f"Order-{n}", bounded=True, **fields) for n in range(100)]
    patterns = ("task:charge", "webhook:ledger")
    batch = [replace(op, operation=replace(op.operation, targets=patterns)) for op in batch]
    verbs = []
    driver.db.set_trace_callback(lambda statement: verbs.append(statement.split(maxsplit=1)[0]))
    assert all(each.detail["created"] for each in driver.send(*batch).results)
    assert len(verbs) - verbs.count("INSERT") < 10


def random_op(driver, random, submitted):
    job = submission(
        driver,
        f"Order-{random.randrange(12)}",
        random.choice([0, 0, 1_000, None]),
        namespace=random.choice(["demo", "demo", "shop"]),
        bounded=random.random() < 0.5,
        retention_s=1,
        **random.choice([{}, {}, HOOK]),
    )
    submitted.append(replace(job, quota=JobQuota(6, 10_000)))
    earlier = random.choice(submitted[-12:])
    others = [
        earlier,
        CancelJob(driver.operation(), *earlier.spec.full_name),
        CancelJob(driver.operation(), *job.spec.full_name),
        RescheduleJob(driver.operation(), *earlier.spec.full_name, driver.now_ms + 1_500),
        StartJobs(tuple(each.spec.schedule_id for each in submitted[-40:])),
        PruneJobs(driver.now_ms, 10),
        SetFrozen(driver.operation(), frozen=random.random() < 0.2),
    ]
    return submitted[-1] if random.random() < 0.5 else random.choice(others)


def play(seed):
    """Apply random commands on jobs, and return their results and the tables."""
    driver = webhook_checkpoint(spec())
    random = Random(seed)
    submitted = []
    results = []
    for _ in range(10):
        driver.now_ms += 1_000
        results.append(driver.send(*(random_op(driver, random, submitted) for _ in range(20))))
    return results, {table: driver.db.execute(f"SELECT * FROM {table}").fetchall() for table in TABLES}


@pytest.mark.parametrize("seed", range(3))
def test_buffering_changes_no_result_and_no_row(seed, monkeypatch):
    buffered = play(seed)
    take_changed = Commit.take_changed

    def forget_everything_after_the_operation(commit):
        commit.cache.flush_and_clear()
        return take_changed(commit)

    monkeypatch.setattr(Commit, "take_changed", forget_everything_after_the_operation)
    assert play(seed) == buffered
