"""Advice about early work keeps the caution of a restore, although a rewind has moved the restore's time before it."""

from itertools import cycle

import pytest

from fencepost.runner.checkpoint.ops.management_ops import RewindClock
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.rerun.nearby_runs import MAX_NEARBY
from fencepost.runner.management.advice.rerun.repeat_evidence import assess_occurrences
from fencepost.runner.schedule_spec import After, Every, Missed
from tests.support.checkpoint import HOUR_MS, owned_checkpoint, spec

RIGHT_H, WRONG_H = 1, 49


def run_at(driver, *hours):
    for hour in hours:
        driver.finish(driver.admitted(hour * HOUR_MS))
        for dependant_run in driver.claimable():
            driver.claim(dependant_run)
            driver.admit(dependant_run)
            driver.finish(dependant_run)


def skip_at(driver, hour, reason="missed_window"):
    driver.now_ms = at_ms = hour * HOUR_MS
    driver.materialise(missed=(Missed(at_ms, at_ms, 1, reason),))


def rewind(driver):
    driver.now_ms = RIGHT_H * HOUR_MS
    while not driver.do(RewindClock(driver.operation(), driver.now_ms)).detail["finished"]:
        pass


def restore(driver):
    driver.restore()
    driver.acquire()


def caution(driver, first_h, last_h, name="tick"):
    schedule = queries.schedule_named(driver.db, "demo", name)
    return assess_occurrences(driver.db, schedule, first_h * HOUR_MS, last_h * HOUR_MS).caution or ""


@pytest.mark.parametrize("name", ["tick", "dependant"])
@pytest.mark.parametrize("newer_runs", [0, 1, MAX_NEARBY + 1])
def test_a_span_that_ends_with_a_run_from_the_backup(newer_runs, name):
    driver = owned_checkpoint(spec(), spec("dependant", trigger=After("tick")))
    run_at(driver, WRONG_H)
    restore(driver)
    rewind(driver)
    run_at(driver, *range(2, 3 + newer_runs))
    assert caution(driver, 3, WRONG_H, name).count("The cluster was restored")
    assert caution(driver, 3, WRONG_H - 1, name) == "", "these times were first due after the restore"


def test_a_skip_from_the_backup_may_have_been_backfilled():
    driver = owned_checkpoint()
    run_at(driver, WRONG_H)
    skip_at(driver, WRONG_H + 1)
    restore(driver)
    rewind(driver)
    assert caution(driver, WRONG_H + 1, WRONG_H + 1).count("The cluster was restored")


def test_a_skip_of_the_restore_behind_more_skips_than_are_read():
    # The upstream itself has a caution for any span with this many skips, so only its dependant shows the rule.
    driver = owned_checkpoint(spec(), spec("dependant", trigger=After("tick")))
    restore(driver)
    skip_at(driver, WRONG_H, "restored")
    rewind(driver)
    run_at(driver, 2)
    # Adjacent skips with one reason would be stored as one record.
    for hour, reason in zip(range(3, MAX_NEARBY + 4), cycle(["missed_window", "excluded"])):
        skip_at(driver, hour, reason)
    assert caution(driver, 3, WRONG_H, "dependant").count("The cluster was restored")
    assert caution(driver, 3, WRONG_H - 1, "dependant") == "", "these times were first due after the restore"


def test_early_work_from_after_the_restore_has_no_caution():
    driver = owned_checkpoint()
    restore(driver)
    run_at(driver, WRONG_H, WRONG_H + 1)
    skip_at(driver, WRONG_H + 2)
    rewind(driver)
    assert caution(driver, WRONG_H + 1, WRONG_H + 2) == ""


def retime(driver):
    driver.apply(spec(trigger=Every(2 * 3_600)))


@pytest.mark.parametrize("event", [restore, retime])
def test_an_event_under_a_wrong_clock_is_recorded_at_the_time_of_the_rewind(event):
    driver = owned_checkpoint()
    run_at(driver, WRONG_H)
    event(driver)
    assert " at 1970-01-03T01:00:00Z" in caution(driver, WRONG_H, WRONG_H)
    rewind(driver)
    assert "as recorded at 1970-01-01T01:00:00Z" in caution(driver, RIGHT_H, WRONG_H)


@pytest.mark.parametrize("event", [restore, retime])
def test_an_event_under_the_right_clock_keeps_its_time_through_a_rewind(event):
    driver = owned_checkpoint()
    driver.now_ms = HOUR_MS // 2
    event(driver)
    driver.now_ms = WRONG_H * HOUR_MS
    driver.acquire()
    rewind(driver)
    assert " at 1970-01-01T00:30:00Z" in caution(driver, 0, WRONG_H)
