"""Helpers for retention and pruning tests."""

from typing import Any

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Prune, Trigger
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.events import ALL_EVENTS
from tests.rigs.checkpoint import HOUR_MS, SCHEDULE, Book, spec

DAY_MS = 24 * HOUR_MS
START_MS = 100 * DAY_MS
KEPT_S = 3_600


def retained(*more: schedule_spec.ScheduleSpec, **changes: Any) -> Book:
    book = Book(now_ms=START_MS)
    book.acquire()
    assert book.apply(spec(retention_s=KEPT_S, **changes), *more).kind == "done"
    return book


def pruned(book: Book, before_ms: int | None = None, limit: int = 1_000, schedule_id: str = SCHEDULE) -> OpResult:
    result = book.do(Prune(schedule_id, book.now_ms if before_ms is None else before_ms, limit))
    assert result.kind == "done", result
    return result


def row(book: Book) -> Schedule:
    found = queries.schedule_named(book.db, "demo", "tick")
    assert found is not None
    return found


def ran(book: Book, at_ms: int, *, succeeded: bool = True) -> str:
    run_id = book.admitted(at_ms)
    book.finish(run_id, succeeded=succeeded)
    return run_id


def kept(book: Book) -> list[str]:
    return [run_id for (run_id,) in book.db.execute("SELECT run_id FROM runs ORDER BY run_id")]


def rows_of(book: Book, run_id: str) -> int:
    counted = (f"SELECT COUNT(*) FROM {table} WHERE run_id = ?" for table in ("runs", "attempts", ALL_EVENTS))
    return sum(book.db.execute(each, (run_id,)).fetchone()[0] for each in counted)


def key_at(ms: int, n: int = 1) -> str:
    stamp = f"{ms:012x}"
    return f"{stamp[:8]}-{stamp[8:]}-7000-8000-{n:012x}"


def trigger(book: Book, key: str, principal: str = "alice") -> OpResult:
    return book.do(Trigger(book.operation(key, principal=principal), "demo", "tick"))
