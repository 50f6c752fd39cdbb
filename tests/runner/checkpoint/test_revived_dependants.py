"""A dependant is deleted while its upstream runs, and returns after the upstream was renamed."""

import pytest

from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete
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
