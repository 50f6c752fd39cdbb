"""Each of the four defences against a duplicate run works with the other three removed."""

import sqlite3
from itertools import count
from typing import Any

import pytest

from fencepost.runner.checkpoint.apply.runs import new_run
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cache import Cache
from tests.support.checkpoint import SCHEDULE, CheckpointDriver, spec
from tests.support.in_memory import InMemory

LAYERS = ("watermark", "existence check", "computed id", "unique index")
WORDS = {"watermark": "stale_plan", "computed id": "runs.run_id", "unique index": "runs.schedule_id"}
AT_MS = 1_000


class WithoutIndex(InMemory):
    """Makes the table of runs without its UNIQUE index."""

    def execute(self, statement: str, *values: Any) -> sqlite3.Cursor:
        return super().execute(statement.replace(",\n    UNIQUE (schedule_id, scheduled_for_ms)", ""), *values)


def planned_twice(patch: pytest.MonkeyPatch, left: str | None) -> tuple[int, str | None]:
    """Plan an instant, and then again as another owner would, with one layer left.

    Returns:
        How many runs there are, and what refused the second one.
    """
    keeps_index = left == "unique index"
    driver = CheckpointDriver(InMemory() if keeps_index else WithoutIndex())
    driver.acquire()
    driver.apply(spec(overlap="allow", max_concurrent=9))
    schedule = queries.schedule_named(driver.db, "demo", "tick")
    assert schedule is not None
    driver.now_ms = AT_MS
    plan = Materialise(SCHEDULE, schedule.definition_revision, schedule.watermark_ms, AT_MS, (), (AT_MS,))
    if left != "existence check":
        patch.setattr(Cache, "has_run", lambda *_: False)
    if left != "computed id":
        drawn = count()
        patch.setattr(new_run, "run_id", lambda *_: f"drawn-{next(drawn)}")
    assert driver.do(plan).kind == "done"
    if left != "watermark":
        driver.execute_sql(f"UPDATE schedules SET watermark_ms = {schedule.watermark_ms}")
    try:
        refused = driver.do(plan).reason
    except sqlite3.IntegrityError as fault:
        refused = str(fault)
    (runs,) = driver.db.execute("SELECT COUNT(*) FROM runs").fetchone()
    return runs, refused


@pytest.mark.parametrize("left", LAYERS)
def test_one_layer_is_enough(left: str, monkeypatch: pytest.MonkeyPatch) -> None:
    runs, refused = planned_twice(monkeypatch, left)
    assert runs == 1
    assert WORDS.get(left, "") in (refused or "")


def test_without_any_layer_the_occurrence_is_duplicated(monkeypatch: pytest.MonkeyPatch) -> None:
    assert planned_twice(monkeypatch, None) == (2, None)
