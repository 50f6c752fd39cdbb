"""A definition plans only occurrences after it was applied, except a past `at` time that is new."""

from typing import Any

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from tests.support.checkpoint import HOUR_MS, CheckpointDriver, spec

NOW_MS = 10 * HOUR_MS
CRON = schedule_spec.Cron("* * * * *")


def row(driver: CheckpointDriver) -> Schedule:
    found = queries.schedule_named(driver.db, "demo", "tick")
    assert found is not None
    return found


def applied(driver: CheckpointDriver, trigger: schedule_spec.TriggerSpec, **changes: Any) -> OpResult:
    return driver.apply(spec(trigger=trigger, **changes))


def new_driver() -> CheckpointDriver:
    driver = CheckpointDriver(now_ms=NOW_MS)
    driver.acquire()
    return driver


@pytest.mark.parametrize(
    ("late_ms", "window_s", "armed"),
    [
        (3_000, 3_600, True),
        (HOUR_MS, 3_600, True),
        (HOUR_MS + 1, 3_600, False),
        (60_000, 1, True),
        (60_001, 1, False),
        (2 * HOUR_MS, 7_200, True),
    ],
)
def test_a_late_at_is_armed_within_the_catch_up_window(late_ms: int, window_s: int, armed: bool) -> None:
    late, window = schedule_spec.At((NOW_MS - late_ms,)), schedule_spec.CatchUp(window_s=window_s)
    driver = new_driver()
    result = applied(driver, late, catch_up=window)
    assert result.reason == (None if armed else "at_has_passed")
    if armed:
        assert row(driver).watermark_ms == NOW_MS - late_ms - 1
    driver = new_driver()
    assert applied(driver, schedule_spec.AnyOf((CRON, late)), catch_up=window).kind == "done", (
        "a past time is accepted together with a recurring trigger"
    )
    assert row(driver).watermark_ms == (NOW_MS - late_ms - 1 if armed else NOW_MS)
    assert row(driver).defined_ms == NOW_MS


def test_only_at_times_within_the_window_are_armed_and_all_past_is_rejected() -> None:
    driver = new_driver()
    assert applied(driver, schedule_spec.At((1_000, NOW_MS - 5_000, NOW_MS - 3_000, NOW_MS + 1))).kind == "done"
    assert row(driver).watermark_ms == NOW_MS - 5_001
    driver = new_driver()
    assert applied(driver, schedule_spec.At((1_000, NOW_MS + 1))).kind == "done"
    assert row(driver).watermark_ms == NOW_MS
    for gone in (
        schedule_spec.At((1_000, 2_000)),
        schedule_spec.AnyOf((schedule_spec.At((1_000,)), schedule_spec.At((2_000, 3_000)))),
    ):
        assert applied(new_driver(), gone).reason == "at_has_passed"


def test_the_number_of_at_times_is_limited() -> None:
    many = tuple(range(NOW_MS + 1, NOW_MS + MAX_WAITING + 1))
    assert applied(new_driver(), schedule_spec.At(many)).kind == "done"
    assert (
        applied(new_driver(), schedule_spec.AnyOf((schedule_spec.At(many), schedule_spec.At((1,))))).reason
        == "too_many_instants"
    )


def test_only_newly_added_at_times_are_armed() -> None:
    first, second = NOW_MS - 5_000, NOW_MS - 3_000
    driver = new_driver()
    applied(driver, schedule_spec.At((first, NOW_MS + HOUR_MS)))
    driver.materialise(first)
    assert row(driver).watermark_ms == NOW_MS
    driver.now_ms += 1_000
    applied(driver, schedule_spec.At((first, NOW_MS + HOUR_MS)), overlap="allow")
    assert row(driver).watermark_ms == driver.now_ms - 1_000, "an edit outside the trigger keeps the watermark"
    driver.now_ms += 4_000
    applied(driver, schedule_spec.AnyOf((CRON, schedule_spec.At((first, second, driver.now_ms - 1_000)))))
    assert row(driver).watermark_ms == driver.now_ms - 1_001, "times behind the watermark are not armed"
    driver.now_ms += 1_000
    assert applied(driver, schedule_spec.At((first, second + 1_000))).reason == "at_has_passed"
    assert applied(driver, schedule_spec.At((first, second))).kind == "done", (
        "past times that were already listed are accepted"
    )
    assert row(driver).watermark_ms > second
