"""The lookup table of outstanding work, and its totals. Every query seeks, so none slows down as the work piles up.

The cache keeps both in step with the marks on runs and skip ranges. Indexes on those tables would serve too, but every
write of work that is not required would have to evaluate them, and they could not count.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import heapq
import sqlite3
from collections import Counter
from collections.abc import Collection
from contextlib import ExitStack, closing
from itertools import islice
from typing import Any, Final, NamedTuple

from fencepost.models.outstanding.outstanding_work import Stage
from fencepost.runner.checkpoint.records import Run, RunState, SkipRange
from fencepost.runner.checkpoint.states.occurrence import NOT_SUCCEEDED
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.slices import AFTER_ALL, Sliced

TASK_PREFIX: Final = "task:"
"""Precedes a task's name, or `endpoint:NAME`, in the `work` of a one-off job. A schedule's `work` is its ID."""

_KEY: Final = "at_ms, is_run, id"
_ADD: Final = (
    f"INSERT INTO outstanding ({_KEY}, namespace, work, stage, count, kept_runs, revision, is_by_default)"
    " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
)
_REMOVE: Final = (
    f"DELETE FROM outstanding WHERE ({_KEY}) = (?, ?, ?) RETURNING namespace, work, stage, count, kept_runs"
)
_ADD_TO_TOTAL: Final = (
    "INSERT INTO outstanding_totals (namespace, work, stage, count, kept_runs) VALUES (?, ?, ?, ?, ?)"
    " ON CONFLICT DO UPDATE SET count = count + excluded.count, kept_runs = kept_runs + excluded.kept_runs"
)
_DROP_EMPTY_TOTAL: Final = "DELETE FROM outstanding_totals WHERE (namespace, work, stage) = (?, ?, ?) AND count = 0"
_OF_WORK: Final = "namespace = ? AND work = ?"
_NEWEST: Final = (
    f"SELECT revision, {_KEY} FROM outstanding INDEXED BY outstanding_by_revision WHERE {_OF_WORK} AND stage = ?"
    " ORDER BY revision DESC LIMIT 1"
)
_NEWEST_DECLARED: Final = (
    f"SELECT revision, {_KEY} FROM outstanding INDEXED BY outstanding_declared WHERE {_OF_WORK} AND stage = ?"
    " AND is_by_default IS NULL ORDER BY revision DESC LIMIT 1"
)
_REVISION_OF_TOTAL: Final = (
    "SELECT MAX(revision) FROM outstanding INDEXED BY outstanding_by_revision"
    " WHERE namespace = totals.namespace AND work = totals.work AND stage = totals.stage"
)
# An occurrence that joins a group raises its revision, and one that leaves lowers its count.
_VERSION: Final = f"group_concat(count || '@' || ({_REVISION_OF_TOTAL}))"
_WORK_AFTER: Final = (
    "SELECT namespace, work, {} FROM outstanding_totals AS totals WHERE (namespace, work) > (?, ?) AND namespace <= ?"
    " GROUP BY namespace, work ORDER BY namespace, work LIMIT ?"
)
_SINCE_MS: Final = (
    "SELECT at_ms FROM events WHERE revision >= (SELECT MIN(revision) FROM outstanding INDEXED BY outstanding_by_revision"
    f" WHERE {_OF_WORK} AND stage = ?) ORDER BY revision LIMIT 1"
)


class Group(NamedTuple):
    """The outstanding occurrences of one schedule, or of the one-off jobs of one task, that are at one stage."""

    namespace: str
    work: str
    stage: Stage
    occurrences: int


def update(db: sqlite3.Connection, record: Run | SkipRange, *, is_by_default: bool = False) -> None:
    """Add, replace or remove a record's entry, as its mark demands.

    Args:
        is_by_default: it is the run of a one-off job that is required only by default.
    """
    remove(db, record)
    if not is_outstanding(record):
        return
    key = key_of(record)
    count = record.count if isinstance(record, SkipRange) else 1
    # `keep` limits the finished runs of scheduled occurrences, and these must not use up that limit.
    is_kept_run = isinstance(record, Run) and record.scheduled_for_ms is not None and record.ended_ms is not None
    total = (record.namespace, _work_of(record), stage_of(record), count, int(is_kept_run))
    db.execute(_ADD, (key.at_ms, key.rank, key.id, *total, record.outstanding_revision, is_by_default or None))
    db.execute(_ADD_TO_TOTAL, total)


def remove(db: sqlite3.Connection, record: Run | SkipRange) -> None:
    """Remove a record's entry, if it has one."""
    key = key_of(record)
    for namespace, work, stage, count, kept_runs in db.execute(_REMOVE, (key.at_ms, key.rank, key.id)).fetchall():
        db.execute(_ADD_TO_TOTAL, (namespace, work, stage, -count, -kept_runs))
        db.execute(_DROP_EMPTY_TOTAL, (namespace, work, stage))


def key_of(record: Run | SkipRange) -> RunCursor:
    """Return a record's position among outstanding work. A range is as old as its first occurrence."""
    return RunCursor(record.first_ms, 0, record.schedule_id) if isinstance(record, SkipRange) else RunCursor.of(record)


def stage_of(record: Run | SkipRange) -> Stage:
    """Return what an outstanding occurrence waits for."""
    if isinstance(record, SkipRange):
        return "upstream" if record.reason == NOT_SUCCEEDED else "ended"
    if record.state in {RunState.UNKNOWN, RunState.CANCELLING}:
        return "unknown"
    return "rerunning" if record.ended_ms is None else "ended"


def _work_of(record: Run | SkipRange) -> str:
    if isinstance(record, SkipRange) or not record.is_job:
        return record.schedule_id
    return f"{TASK_PREFIX}endpoint:{record.endpoint}" if record.is_delivery else f"{TASK_PREFIX}{record.needs}"


def record_at(db: sqlite3.Connection, key: RunCursor) -> Run | SkipRange:
    """Return the run or skip range of an entry."""
    record = queries.run(db, key.id) if key.rank else queries.skip_at(db, key.id, key.at_ms)
    assert record is not None, "an entry is removed with its record"
    return record


class WorkScan:
    """A pass over the schedules and tasks with outstanding work, in these namespaces or in all, a slice at a time."""

    def __init__(self, namespaces: Collection[str] | None) -> None:
        names = sorted(namespaces or (), reverse=True)
        self._spans = [("", "", AFTER_ALL)] if namespaces is None else [(each, "", each) for each in names]

    @property
    def is_done(self) -> bool:
        return not self._spans

    def next_versions(self, db: sqlite3.Connection) -> list[tuple[str, str, str]]:
        """Return the next pairs of namespace and work, each with a text that changes whenever its groups do."""
        return self._select(db, _VERSION)

    def next_counts(self, db: sqlite3.Connection) -> list[tuple[str, str, int]]:
        return self._select(db, "SUM(count)")

    def _select(self, db: sqlite3.Connection, aggregate: str) -> list[Any]:
        span = self._spans.pop()
        rows = db.execute(_WORK_AFTER.format(aggregate), (*span, slices.INDEX_SLICE_ROWS)).fetchall()
        if len(rows) == slices.INDEX_SLICE_ROWS:
            self._spans.append((rows[-1][0], rows[-1][1], span[2]))
        return rows


def scan_counts(namespaces: Collection[str] | None) -> Sliced[dict[str, int]]:
    """Return the exact number of outstanding occurrences in each of these namespaces, or of all, that has some."""
    scan, counts = WorkScan(namespaces), Counter[str]()
    while not scan.is_done:
        for namespace, _, count in scan.next_counts((yield)):
            counts[namespace] += count
    return dict(counts)


def groups_of_work(db: sqlite3.Connection, namespace: str, work: str) -> list[Group]:
    """Return the groups of one schedule or task, ordered by stage."""
    query = f"SELECT namespace, work, stage, count FROM outstanding_totals WHERE {_OF_WORK} ORDER BY stage"
    return [Group(*row) for row in db.execute(query, (namespace, work))]


def since_ms(db: sqlite3.Connection, group: Group) -> int:
    """Return a time by which a group had its first occurrence; 0 if all events since then have been pruned."""
    row = db.execute(_SINCE_MS, (group.namespace, group.work, group.stage)).fetchone()
    return 0 if row is None else int(row[0])


def namespaces_with_work(db: sqlite3.Connection, namespaces: Collection[str] | None) -> list[str]:
    """Return those of these namespaces, or of all, that have outstanding work, ordered by name."""
    if namespaces is not None:
        has_work = "SELECT 1 FROM outstanding_totals WHERE namespace = ? LIMIT 1"
        return [each for each in sorted(set(namespaces)) if db.execute(has_work, (each,)).fetchone()]
    query = "SELECT MIN(namespace) FROM outstanding_totals WHERE namespace > ?"
    found, namespace = [], ""
    while (namespace := db.execute(query, (namespace,)).fetchone()[0]) is not None:
        found.append(namespace)
    return found


def stages_of_work(db: sqlite3.Connection, namespace: str, work: str) -> set[Stage]:
    """Return the stages at which a schedule or task has outstanding occurrences."""
    query = f"SELECT stage FROM outstanding_totals WHERE {_OF_WORK}"
    return {stage for (stage,) in db.execute(query, (namespace, work))}


def works_at_stage(db: sqlite3.Connection, namespace: str, stage: Stage) -> list[str]:
    """Return the `work` of each of a namespace's groups at a stage, in order."""
    query = "SELECT work FROM outstanding_totals WHERE namespace = ? AND stage = ? ORDER BY work"
    return [work for (work,) in db.execute(query, (namespace, stage))]


def count_of_work(db: sqlite3.Connection, namespace: str, work: str) -> int:
    """Return how many occurrences of a schedule or task are outstanding."""
    query = f"SELECT IFNULL(SUM(count), 0) FROM outstanding_totals WHERE {_OF_WORK}"
    count: int = db.execute(query, (namespace, work)).fetchone()[0]
    return count


def count_kept_runs(db: sqlite3.Connection, namespace: str, schedule_id: str) -> int:
    """Return how many of a schedule's finished scheduled runs are outstanding."""
    query = f"SELECT IFNULL(SUM(kept_runs), 0) FROM outstanding_totals WHERE {_OF_WORK}"
    count: int = db.execute(query, (namespace, schedule_id)).fetchone()[0]
    return count


def newest(db: sqlite3.Connection, group: Group) -> tuple[int, Run | SkipRange] | None:
    """Return the record that joined a group last, and the revision at which it did; None if the group is now empty.

    Jobs that are required only by default count only if the group has no others, so that they never hide one that pages.
    """
    key = (group.namespace, group.work, group.stage)
    row = db.execute(_NEWEST_DECLARED, key).fetchone() or db.execute(_NEWEST, key).fetchone()
    return None if row is None else (row[0], record_at(db, RunCursor(*row[1:])))


def oldest(
    db: sqlite3.Connection,
    namespaces: Collection[str] | None,
    limit: int,
    *,
    after: RunCursor | None = None,
    work: str | None = None,
) -> list[RunCursor]:
    """Return the keys of the oldest entries past a cursor, in these namespaces or in all, and optionally of one `work`."""
    after = after or RunCursor(-1, 0, "")
    if namespaces is None and work is None:
        query = f"SELECT {_KEY} FROM outstanding WHERE ({_KEY}) > (?, ?, ?) ORDER BY {_KEY} LIMIT ?"
        return [RunCursor(*row) for row in db.execute(query, (after.at_ms, after.rank, after.id, limit))]
    index, of_work = ("outstanding_by_time", "") if work is None else ("outstanding_of_work", "AND work = :work")
    query = (
        f"SELECT {_KEY} FROM outstanding INDEXED BY {index} WHERE namespace = :namespace {of_work}"
        f" AND ({_KEY}) > (:at_ms, :rank, :id) ORDER BY {_KEY}"
    )
    values = {"work": work, "at_ms": after.at_ms, "rank": after.rank, "id": after.id}
    with ExitStack() as stack:
        cursors = [
            stack.enter_context(closing(db.execute(query, values | {"namespace": each})))
            for each in namespaces_with_work(db, namespaces)
        ]
        return [RunCursor(*row) for row in islice(heapq.merge(*cursors), limit)]
