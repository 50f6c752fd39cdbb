"""Namespace quotas keep a tenant from filling the disks, and never refuse an operation that frees space."""

from typing import Any

import pytest

from fencepost.runner.checkpoint.apply.access import quota
from fencepost.runner.checkpoint.limits import MAX_WINDOW_S
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.forms.refusal_text import with_text_fields
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol import CommandTarget
from tests.support import rows
from tests.support.checkpoint import CheckpointDriver, spec
from tests.support.retention import DAY_MS, START_MS, checkpoint_with_retention, finished_run, prune

LONG = CommandTarget(argv=("x" * 52_429,))
"""A twentieth of a MiB."""


@pytest.fixture
def driver() -> CheckpointDriver:
    made = CheckpointDriver()
    made.acquire()
    return made


def named(name: str, **changes: Any) -> ScheduleSpec:
    return spec(name, schedule_id=f"id-{name}", **changes)


def store(driver: CheckpointDriver, *schedules: ScheduleSpec, bounded: bool = True, **more: Any) -> OpResult:
    return driver.do(Apply(driver.operation(), (), schedules, bounded=bounded, **more))


def delete(driver: CheckpointDriver, name: str) -> OpResult:
    return driver.do(Delete(driver.operation(), "demo", name))


def held(driver: CheckpointDriver) -> tuple[int, int]:
    """Count anew what the checkpoint keeps count of, and compare."""
    counted = (
        "SELECT SUM(living), SUM(size) FROM (SELECT deleted_ms IS NULL AS living, LENGTH(spec) AS size FROM schedules"
        " WHERE namespace = 'demo' UNION ALL SELECT 1, LENGTH(spec) FROM endpoints WHERE namespace = 'demo')"
    )
    living, size = driver.db.execute(counted).fetchone()
    assert queries.quota_usage(driver.db, "demo") == (living or 0, size or 0)
    return living or 0, size or 0


def test_a_namespace_is_limited_in_definitions(driver: CheckpointDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quota, "MAX_DEFINITIONS", 3)
    assert store(driver, named("a"), endpoints=(rows.endpoint(),)).kind == "done"
    refused = store(driver, named("b"), named("c"))
    assert (refused.kind, refused.reason, refused.changed) == ("refused", "namespace_full", ())
    assert refused.detail == {"quota": {"namespace": "demo", "unit": "definitions", "used": 2, "limit": 3, "added": 2}}
    assert store(driver, named("b")).kind == "done"
    assert store(driver, named("b", target=LONG)).kind == "done", "an edit is accepted at the limit"
    assert store(driver, named("other", namespace="other")).kind == "done", "the limit is per namespace"
    assert store(driver, named("c")).reason == "namespace_full"
    assert delete(driver, "a").kind == "done"
    assert store(driver, named("c")).kind == "done"
    assert store(driver, named("a")).reason == "namespace_full", "a revived schedule counts toward the limit"
    assert held(driver)[0] == 3


def test_a_namespace_is_limited_in_bytes(driver: CheckpointDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quota, "MAX_DEFINITION_BYTES", 1 << 20)
    assert store(driver, *(named(f"s{n}", target=LONG) for n in range(15))).kind == "done"
    refused = store(driver, *(named(f"t{n}", target=LONG) for n in range(5)))
    assert (refused.kind, refused.reason) == ("refused", "namespace_full")
    assert with_text_fields(refused.detail)["holds"] == "the definitions of demo take 0.8 of 1 MiB, and this adds 0.3"
    monkeypatch.setattr(quota, "MAX_DEFINITION_BYTES", 1_000)
    for n in range(14):
        assert store(driver, named(f"s{n}")).kind == "done", "an edit that shrinks a definition is always accepted"
    before = held(driver)[1]
    assert delete(driver, "s14").kind == "done"
    assert held(driver)[1] < before - 52_000


def test_unscoped_credentials_have_no_quota(driver: CheckpointDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quota, "MAX_DEFINITIONS", 0)
    assert store(driver, named("a")).reason == "namespace_full"
    assert store(driver, named("a"), bounded=False).kind == "done"


def test_a_deleted_schedule_is_pruned_after_the_longest_catch_up_window() -> None:
    driver = checkpoint_with_retention()
    run_id = finished_run(driver, START_MS + 1_000)
    delete(driver, "tick")
    kept_ms = MAX_WINDOW_S * 1_000
    driver.now_ms += kept_ms
    assert prune(driver).detail["runs"] == 1, run_id
    assert queries.schedule_named(driver.db, "demo", "tick") is not None
    driver.now_ms += 1
    prune(driver)
    assert queries.schedule_named(driver.db, "demo", "tick") is None
    assert held(driver) == (0, 0)
    assert driver.apply(spec()).detail["schedules"][0]["outcome"] == "created"


@pytest.mark.parametrize("left", ["an open run", "a living schedule"])
def test_a_live_schedule_or_one_with_an_open_run_is_never_pruned(left: str) -> None:
    driver = checkpoint_with_retention()
    if left == "an open run":
        driver.lose(driver.admitted(START_MS + 1_000))
        delete(driver, "tick")
    driver.now_ms += 3_650 * DAY_MS
    prune(driver)
    assert queries.schedule_named(driver.db, "demo", "tick") is not None
