"""Advice about early work keeps the caution of a restore, although a rewind has moved the restore's time before it."""

import pytest

from fencepost.runner.checkpoint.ops.management_ops import RewindClock
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.nearby_runs import MAX_NEARBY
from fencepost.runner.management.api.repeat_evidence import doubt_of_occurrences
from fencepost.runner.schedule_spec import Missed
from tests.support.checkpoint import HOUR_MS, owned_checkpoint

RIGHT_H, WRONG_H = 1, 49


def run_at(driver, *hours):
    for hour in hours:
        driver.finish(driver.admitted(hour * HOUR_MS))


def skip_at(driver, hour):
    driver.now_ms = at_ms = hour * HOUR_MS
    driver.materialise(missed=(Missed(at_ms, at_ms, 1, "missed_window"),))


def rewind(driver):
    driver.now_ms = RIGHT_H * HOUR_MS
    while not driver.do(RewindClock(driver.operation(), driver.now_ms)).detail["finished"]:
        pass


def restore(driver):
    driver.restore()
    driver.acquire()


def caution(driver, first_h, last_h):
    schedule = queries.schedule_named(driver.db, "demo", "tick")
    return doubt_of_occurrences(driver.db, schedule, first_h * HOUR_MS, last_h * HOUR_MS).caution or ""


@pytest.mark.parametrize("newer_runs", [0, 1, MAX_NEARBY + 1])
def test_a_span_that_ends_with_a_run_from_the_backup(newer_runs):
    driver = owned_checkpoint()
    run_at(driver, WRONG_H)
    restore(driver)
    rewind(driver)
    run_at(driver, *range(2, 3 + newer_runs))
    assert caution(driver, 3, WRONG_H).startswith("The cluster was restored")
    assert caution(driver, 3, WRONG_H - 1) == "", "these times were first due after the restore"


def test_a_skip_from_the_backup_may_have_been_backfilled():
    driver = owned_checkpoint()
    run_at(driver, WRONG_H)
    skip_at(driver, WRONG_H + 1)
    restore(driver)
    rewind(driver)
    assert caution(driver, WRONG_H + 1, WRONG_H + 1).startswith("The cluster was restored")


def test_early_work_from_after_the_restore_has_no_caution():
    driver = owned_checkpoint()
    restore(driver)
    run_at(driver, WRONG_H, WRONG_H + 1)
    skip_at(driver, WRONG_H + 2)
    rewind(driver)
    assert caution(driver, WRONG_H + 1, WRONG_H + 2) == ""
