"""Work that is due stays due after a rewind, and nothing that a rewind left in the future counts as new."""

import pytest

from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.job_ops import StartJobs, SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import Rerun, RewindClock, SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, Prune
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.runs.selection import Selection, page_of_runs
from fencepost.runner.checkpoint.tables.slices import complete
from fencepost.runner.ids import job_name
from fencepost.runner.schedule_spec import After, At, Retry
from fencepost.worker.protocol import TaskTarget
from tests.support.checkpoint import CLUSTER, HOUR_MS, OTHER_SCHEDULE, SCHEDULE, owned_checkpoint, spec

RIGHT_MS, WRONG_MS = HOUR_MS, 49 * HOUR_MS


def rewind(driver, to_ms=RIGHT_MS):
    driver.now_ms = to_ms
    while not driver.do(RewindClock(driver.operation(), to_ms)).detail["finished"]:
        pass


def rerun(driver, run_id, **overrides):
    return driver.do(Rerun(driver.operation(), run_id, **overrides))


def submit(driver, *, delay_ms):
    """Submit a job at the wrong time, or for that time, and return its run's ID."""
    driver.now_ms = WRONG_MS
    job = spec(job_name("a"), trigger=At((WRONG_MS - 1,)), target=TaskTarget("pay"), retry=Retry(attempts=2))
    assert driver.do(SubmitJob(driver.operation(), job, delay_ms, bounded=False)).kind == "done"
    driver.do(StartJobs((OTHER_SCHEDULE,)))
    return job_rows.by_name(driver.db, "demo", job.name).run_id(CLUSTER)


def waits_ms(driver, run_id):
    run = driver.run(run_id)
    assert run.state.value == "Pending"
    return max(run.not_before_ms - driver.now_ms, 0)


@pytest.mark.parametrize("was_launched", [False, True])
@pytest.mark.parametrize("is_queued_first", [False, True])
def test_a_rerun_of_an_early_run_is_due(was_launched, is_queued_first):
    driver = owned_checkpoint()
    run_id = driver.admitted(WRONG_MS) if was_launched else driver.create_run(WRONG_MS)
    driver.finish(run_id, succeeded=False) if was_launched else driver.cancel(run_id)
    steps = [lambda: rewind(driver), lambda: rerun(driver, run_id)]
    for step in reversed(steps) if is_queued_first else steps:
        step()
    assert driver.claimable() == [run_id]


@pytest.mark.parametrize("ends_first", [False, True])
def test_the_dependant_of_an_early_run_is_due(ends_first):
    driver = owned_checkpoint(spec(), spec("then", trigger=After("tick")))
    run_id = driver.admitted(WRONG_MS)
    steps = [lambda: rewind(driver), lambda: driver.finish(run_id)]
    for step in reversed(steps) if ends_first else steps:
        step()
    assert [driver.run(each).schedule for each in driver.claimable()] == ["then"]


@pytest.mark.parametrize("fails_first", [False, True])
def test_the_retry_of_a_job_that_ran_early_waits_only_for_its_backoff(fails_first):
    driver = owned_checkpoint()
    run_id = submit(driver, delay_ms=None)
    driver.claim(run_id)
    driver.admit(run_id)
    steps = [lambda: rewind(driver), lambda: driver.finish(run_id, succeeded=False)]
    for step in reversed(steps) if fails_first else steps:
        step()
    assert waits_ms(driver, run_id) == driver.run(run_id).backoff_ms


def test_the_retry_of_a_released_run_waits_only_for_its_backoff():
    driver = owned_checkpoint(spec(on_unknown="release", retry=Retry(attempts=2)))
    run_id = driver.admitted(WRONG_MS)
    driver.lose(run_id)
    rewind(driver)
    driver.finish(run_id, succeeded=False)
    assert waits_ms(driver, run_id) == driver.run(run_id).backoff_ms


def test_a_job_for_a_fixed_time_that_has_not_run_waits_for_it():
    driver = owned_checkpoint()
    run_id = submit(driver, delay_ms=None)
    rewind(driver)
    assert waits_ms(driver, run_id) == WRONG_MS - 1 - RIGHT_MS


@pytest.mark.parametrize("submitted_under", [4, VERSION])
def test_an_immediate_job_that_a_freeze_held_is_due(submitted_under):
    driver = owned_checkpoint()
    driver.version = submitted_under
    driver.do(SetFrozen(driver.operation(), frozen=True))
    run_id = submit(driver, delay_ms=0)
    driver.version = VERSION
    rewind(driver)
    driver.do(SetFrozen(driver.operation(), frozen=False))
    driver.do(StartJobs((OTHER_SCHEDULE,)))
    assert waits_ms(driver, run_id) == 0


def test_an_early_result_in_a_backup_needs_force_and_gets_an_unused_attempt_number():
    driver = owned_checkpoint()
    run_id = driver.admitted(WRONG_MS)
    driver.finish(run_id, succeeded=False)
    rewind(driver)
    driver.restore()
    assert rerun(driver, run_id).reason == "may_have_run"
    rerun(driver, run_id, force=True)
    assert [driver.claim(run_id, n).kind for n in (2, 1_000_001)] == ["denied", "claimed"]


def test_a_selection_takes_what_existed_at_its_revision_whatever_its_date():
    driver = owned_checkpoint(spec(overlap="allow"))
    early = driver.admitted(WRONG_MS)
    rewind(driver)
    as_of = Selection(created_by=(queries.head(driver.db).revision, RIGHT_MS + 1_000))
    driver.create_run(RIGHT_MS + 1_000)
    driver.lose(early)
    assert complete(driver.db, page_of_runs(driver.db, as_of, None, 9))[1:] == ([early], None)


@pytest.mark.parametrize(("since_ms", "matches"), [(RIGHT_MS - 1, True), (RIGHT_MS + 1, False), (WRONG_MS, True)])
def test_an_early_run_did_not_end_after_the_rewind(since_ms, matches):
    """The rerun that an attestation prints selects by `--ended-since`, and must leave out earlier incidents."""
    driver = owned_checkpoint()
    driver.finish(run_id := driver.admitted(WRONG_MS), succeeded=False)
    rewind(driver)
    search = page_of_runs(driver.db, Selection(ended_since_ms=since_ms), None, 10)
    assert complete(driver.db, search).rows == [run_id] * matches


@pytest.mark.parametrize(("version", "repeats"), [(5, True), (VERSION, False)])
def test_a_backfill_after_two_rewinds_does_not_repeat_a_pruned_early_run(version, repeats):
    driver = owned_checkpoint(spec(retention_s=3_600))
    driver.version = version
    early = driver.admitted(WRONG_MS)
    driver.finish(early)
    driver.now_ms = WRONG_MS + 48 * HOUR_MS
    driver.materialise()
    driver.do(Prune(SCHEDULE, driver.now_ms - HOUR_MS, 100))
    assert queries.run(driver.db, early) is None
    rewind(driver)

    # Real time passes the early span, and then the clock is wrong again.
    driver.now_ms = 500 * HOUR_MS
    driver.materialise()
    rewind(driver, 200 * HOUR_MS)
    revision = queries.schedule_named(driver.db, "demo", "tick").definition_revision
    assert driver.do(Backfill(driver.operation(), "demo", "tick", revision, (WRONG_MS,))).kind == "done"
    assert driver.claimable() == [early] * repeats
