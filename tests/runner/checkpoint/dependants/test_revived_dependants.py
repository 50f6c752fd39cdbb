"""A dependant is deleted or paused while its upstream runs, and returns with a renamed upstream or another one."""

import pytest

from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill, Delete, SetEnabled
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After
from tests.support.checkpoint import OTHER_SCHEDULE, SCHEDULE, owned_checkpoint, spec

DUE_MS = 1_000
DELETED_MS = 1_500
RENAMED = spec("load", schedule_id=SCHEDULE)
REVIVED = spec("report", trigger=After("load"))
THIRD_SCHEDULE = "00000000-0000-7000-8000-000000000333"


def delete_dependant_during_a_run(driver):
    run_id = driver.admitted(DUE_MS)
    driver.now_ms = DELETED_MS
    assert driver.do(Delete(driver.operation(), "demo", "report")).kind == "done"
    return run_id


def rename(driver, old_name, renamed, *others):
    op = Apply(driver.operation(), (), (renamed, *others), renamed_from={renamed.qualified_name: (old_name,)})
    assert driver.do(op).kind == "done"


def dependent_times(driver):
    runs = [queries.run(driver.db, run_id) for run_id in driver.claimable()]
    return [run.scheduled_for_ms for run in runs if run.schedule_id == OTHER_SCHEDULE]


@pytest.mark.parametrize("in_one_apply", [True, False])
@pytest.mark.parametrize(("version", "times", "served_until_ms"), [(5, [], DELETED_MS), (VERSION, [DUE_MS], 0)])
def test_it_follows_the_run_that_was_in_progress(version, times, served_until_ms, in_one_apply):
    driver = owned_checkpoint(spec(), spec("report", trigger=After("tick")))
    driver.version = version
    run_id = delete_dependant_during_a_run(driver)
    if in_one_apply:
        rename(driver, "tick", RENAMED, REVIVED)
    else:
        rename(driver, "tick", RENAMED)
        assert driver.apply(REVIVED).kind == "done"
    driver.finish(run_id)
    assert dependent_times(driver) == times
    assert queries.schedule(driver.db, OTHER_SCHEDULE).served_until_ms == served_until_ms


def test_another_schedule_that_took_the_upstreams_name_is_a_new_upstream():
    first = spec("first", schedule_id=THIRD_SCHEDULE)
    driver = owned_checkpoint(spec(), first, spec("report", trigger=After("first")))
    run_id = delete_dependant_during_a_run(driver)
    rename(driver, "first", spec("retired", schedule_id=THIRD_SCHEDULE))
    rename(driver, "tick", spec("first", schedule_id=SCHEDULE))
    rename(driver, "first", RENAMED, REVIVED)
    driver.finish(run_id)
    assert dependent_times(driver) == []


def test_it_follows_its_upstream_although_another_schedule_took_the_old_name():
    other = spec("other", schedule_id=THIRD_SCHEDULE)
    driver = owned_checkpoint(spec(), other, spec("report", trigger=After("tick")))
    run_id = delete_dependant_during_a_run(driver)
    rename(driver, "tick", RENAMED)
    rename(driver, "other", spec("tick", schedule_id=THIRD_SCHEDULE))
    assert driver.apply(REVIVED).kind == "done"
    driver.finish(run_id)
    assert dependent_times(driver) == [DUE_MS]


@pytest.mark.parametrize("in_one_apply", [True, False])
@pytest.mark.parametrize("old_upstream", ["renamed", "deleted"])
def test_an_unchanged_name_that_now_means_another_schedule_is_a_new_upstream(old_upstream, in_one_apply):
    report = spec("report", trigger=After("first"))
    driver = owned_checkpoint(spec(), spec("first", schedule_id=THIRD_SCHEDULE), report)
    run_id = delete_dependant_during_a_run(driver)
    if old_upstream == "renamed":
        rename(driver, "first", spec("retired", schedule_id=THIRD_SCHEDULE))
    else:
        assert driver.do(Delete(driver.operation(), "demo", "first")).kind == "done"
    if in_one_apply:
        rename(driver, "tick", spec("first", schedule_id=SCHEDULE), report)
    else:
        rename(driver, "tick", spec("first", schedule_id=SCHEDULE))
        assert driver.apply(report).kind == "done"
    driver.finish(run_id)
    assert dependent_times(driver) == []


def return_with_another_upstream(stop, due_ms, version=VERSION):
    """Stop the dependant at DELETED_MS, and give it another upstream while the first one's run is in progress."""
    driver = owned_checkpoint(spec(), spec("other", schedule_id=THIRD_SCHEDULE), spec("report", trigger=After("tick")))
    driver.version = version
    driver.now_ms = DELETED_MS
    if stop == "delete":
        assert driver.do(Delete(driver.operation(), "demo", "report")).kind == "done"
    else:
        assert driver.do(SetEnabled(driver.operation(), "demo", "report", enabled=False)).kind == "done"
    run_id = driver.admitted(due_ms)
    assert driver.apply(spec("report", trigger=After("other"))).kind == "done"
    assert driver.do(SetEnabled(driver.operation(), "demo", "report", enabled=True)).kind == "done"
    return driver, run_id


@pytest.mark.parametrize("stop", ["delete", "disable"])
def test_the_occurrence_that_it_no_longer_awaits_is_skipped_and_can_be_backfilled(stop):
    driver, run_id = return_with_another_upstream(stop, DUE_MS)
    skip = queries.run_or_skip_at(driver.db, OTHER_SCHEDULE, DUE_MS)
    assert (skip.reason, skip.blocked_by) == ("redefined", run_id)

    def backfill():
        revision = queries.schedule(driver.db, OTHER_SCHEDULE).definition_revision
        driver.do(Backfill(driver.operation(), "demo", "report", revision, (DUE_MS,), include_skipped=True))
        return dependent_times(driver)

    assert backfill() == []
    driver.finish(run_id)
    assert dependent_times(driver) == []
    assert backfill() == [DUE_MS]


@pytest.mark.parametrize("stop", ["delete", "disable"])
@pytest.mark.parametrize(("version", "due_ms"), [(VERSION, DELETED_MS + 500), (5, DUE_MS)])
def test_nothing_is_skipped_after_it_stopped_or_under_version_5(stop, version, due_ms):
    driver, _ = return_with_another_upstream(stop, due_ms, version)
    assert queries.run_or_skip_at(driver.db, OTHER_SCHEDULE, due_ms) is None


def test_version_5_does_not_accept_a_command_that_release_0_5_cannot_apply():
    driver = owned_checkpoint(spec(), spec("report", trigger=After("tick"), shadow=True))
    driver.version = 5
    with pytest.raises(AssertionError, match="a schedule stays"):
        rename(driver, "tick", RENAMED, REVIVED)
