"""Counts the one-off jobs that finished without success in the last day and are not resolved, by task and outcome."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import heapq
import sqlite3
from collections.abc import Iterable
from typing import Final, NamedTuple

from fencepost.models.status.conditions import JobOutcome
from fencepost.runner.checkpoint.tables.schema import ABANDONED_JOB, FAILED_JOB, HAS_EXPIRED, JOB_TASK
from fencepost.runner.checkpoint.tables.slices import INDEX_SLICE_ROWS, Sliced

WINDOW_MS: Final = 86_400_000
MAX_COUNTED: Final = 10_000
MIN_COUNTED: Final = 1_000
_MAX_COUNT_ROWS: Final = 50_000
"""Per search. After this many, further tasks are counted only up to `MIN_COUNTED`."""
_ROWS_PER_TASK: Final = 20
"""The cost of a task's seeks."""
FAILURES: Final[tuple[JobOutcome, ...]] = ("failed", "expired")

_ABANDONED: Final = f"FROM runs INDEXED BY runs_abandoned_jobs WHERE {ABANDONED_JOB} AND {HAS_EXPIRED}"
_FROM: Final[dict[JobOutcome, str]] = {
    "failed": f"FROM runs INDEXED BY runs_failed_jobs WHERE {FAILED_JOB} AND {JOB_TASK}",
    "expired": f"{_ABANDONED} = 1 AND {JOB_TASK}",
    "interrupted": f"{_ABANDONED} = 0 AND {JOB_TASK}",
}


class UnsuccessfulJobs(NamedTuple):
    """The jobs of one task with one outcome.

    Attributes:
        key: NAMESPACE/TASK, or NAMESPACE/endpoint:NAME.
        has_more: counting stopped at `number`.
        first_ms: when the first of them finished.
        run_id: of the latest, which the later fields describe.
    """

    key: str
    outcome: JobOutcome
    number: int
    has_more: bool
    first_ms: int
    run_id: str
    ended_ms: int
    is_outstanding: bool


def scan_by_task(now_ms: int) -> Sliced[Iterable[UnsuccessfulJobs]]:
    """Return every task and outcome that has a job within `WINDOW_MS`, by task and then the latest first."""
    db = yield
    found, counted, rows = {outcome: list[UnsuccessfulJobs]() for outcome in _FROM}, 0, 0
    for outcome, source in _FROM.items():
        key = ""
        while row := db.execute(f"SELECT {JOB_TASK} {source} > ? ORDER BY 1 LIMIT 1", (key,)).fetchone():
            key, limit = row[0], MAX_COUNTED if counted < _MAX_COUNT_ROWS else MIN_COUNTED
            if (jobs := _count(db, key, outcome, now_ms, limit)) is not None:
                found[outcome].append(jobs)
                counted += jobs.number
            if (rows := rows + _ROWS_PER_TASK + (jobs.number if jobs else 0)) >= INDEX_SLICE_ROWS:
                db, rows = (yield), 0
    return heapq.merge(*found.values(), key=lambda each: (each.key, -each.ended_ms))


def _count(db: sqlite3.Connection, key: str, outcome: JobOutcome, now_ms: int, limit: int) -> UnsuccessfulJobs | None:
    span_ms = now_ms - WINDOW_MS, now_ms
    if not (newest := latest(db, key, [outcome], span_ms)):
        return None
    ((run_id, ended_ms),) = newest
    in_span = f"SELECT ended_ms {_FROM[outcome]} = ? AND ended_ms BETWEEN ? AND ? LIMIT ?"
    number, first_ms = db.execute(f"SELECT COUNT(*), MIN(ended_ms) FROM ({in_span})", (key, *span_ms, limit)).fetchone()
    (revision,) = db.execute("SELECT outstanding_revision FROM runs WHERE run_id = ?", (run_id,)).fetchone()
    return UnsuccessfulJobs(key, outcome, number, number == limit, first_ms, run_id, ended_ms, revision is not None)


def latest(
    db: sqlite3.Connection, key: str, outcomes: Iterable[JobOutcome], span_ms: tuple[int, int], limit: int = 1
) -> list[tuple[str, int]]:
    """Return the run ID and end of a task's jobs that finished within a span, latest first."""
    parts = (f"SELECT run_id, ended_ms {_FROM[each]} = :key AND ended_ms BETWEEN :from AND :to" for each in outcomes)
    values = {"key": key, "from": span_ms[0], "to": span_ms[1], "limit": limit}
    return db.execute(f"{' UNION ALL '.join(parts)} ORDER BY ended_ms DESC LIMIT :limit", values).fetchall()
