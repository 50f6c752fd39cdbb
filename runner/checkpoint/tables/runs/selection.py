"""Selects runs and one-off jobs for lists, reruns and cancellations, by one set of filters.

A page takes its candidates from the narrowest index that covers them, and tests each against all filters. It examines a
bounded number, so it can be empty and yet have a successor. Candidates, and therefore cursors, come only from the
selection's namespaces or schedule. Pages follow an order that no change of state affects.

Most indexes begin with the namespace, so a search of many namespaces takes several slices.
"""

# ruff: noqa: S608 -- statements are built from this module's constants

import json
import sqlite3
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from fencepost.models.jobs import SCHEDULED
from fencepost.runner.checkpoint.records import BACKFILLED, RunState
from fencepost.runner.checkpoint.tables.cursors import DueCursor, RunCursor
from fencepost.runner.checkpoint.tables.index_scan import MAX_SORTED, IndexRange, Key, Scan, choose_scan, reading_keys
from fencepost.runner.checkpoint.tables.recovery.restored import AWAITS_DECISION
from fencepost.runner.checkpoint.tables.recovery.time_jumps import sql_happened_since
from fencepost.runner.checkpoint.tables.schema import (
    IS_JOB,
    IS_REQUIRED_OR_DEFAULT,
    IS_RULE,
    JOB_RUN,
    JOB_TASK,
    NOT_JOB,
    RESCHEDULED,
    RUN_TASK,
    SPEC_TASK,
)
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, Sliced
from fencepost.runner.checkpoint.tables.status.failure_times import FAILURE_OR_DUE_MS, find_candidates
from fencepost.runner.ids import MAX_TIMESTAMP_MS, job_name

MAX_EXAMINED: Final = 2_000
"""Candidates per page."""
FIRST_TESTED: Final = 100
"""Candidates in the list's order that are tested before a large index is counted or sorted."""
NAMESPACES_PER_SLICE: Final = 100
_LAST: Final = "\x7f"
"""Sorts after every run ID and name, which are printable ASCII without spaces."""

_WITHIN: Final = f"BETWEEN IFNULL(:since_ms, 0) AND IFNULL(:until_ms, {MAX_TIMESTAMP_MS})"
_IS_DUE_WITHIN: Final = f"IIF({IS_JOB}, watermark_ms {_WITHIN}, scheduled_for_ms {_WITHIN} OR triggered_ms {_WITHIN})"
"""SQL. The `triggered_ms` of a scheduled run is the time to which `shift` moved it."""

# Conditions on a row of `schedules` and its run, whose columns are NULL for a job that has none.
_FILTERS: Final[Mapping[str, str]] = {
    "schedule_id": "schedules.schedule_id = :schedule_id",
    "namespaces": "schedules.namespace IN (SELECT value FROM json_each(:namespaces))",
    "without": "schedules.schedule_id NOT IN (SELECT value FROM json_each(:without))",
    "without_jobs": NOT_JOB,
    "task": f"IIF(runs.run_id IS NULL, {SPEC_TASK}, {RUN_TASK}) = :task",
    "prefix": "schedules.name >= :prefix AND schedules.name < :prefix || char(127)",
    "states": f"IFNULL(runs.state, IIF(job_due_ms IS NULL, 'Cancelled', '{SCHEDULED}'))"
    " IN (SELECT value FROM json_each(:states))",
    "since_ms": _IS_DUE_WITHIN,
    "until_ms": _IS_DUE_WITHIN,
    "ended_since_ms": sql_happened_since("IFNULL(runs.ended_ms, job_cancelled_ms)", ":ended_since_ms"),
    "host": "(SELECT host FROM attempts WHERE attempts.run_id = runs.run_id ORDER BY n DESC LIMIT 1) = :host",
    "worker": "EXISTS (SELECT 1 FROM attempts WHERE attempts.run_id = runs.run_id"
    " AND :worker IN (worker, substr(worker, 1, instr(worker, '/') - 1)))",
    # The rerun of a one-off job does not queue, but every rerun records its overrides.
    "backfilled": f"(runs.backlog IN {BACKFILLED} OR runs.overrides IS NOT NULL)",
    "created_by": f"IFNULL(IIF({IS_JOB}, definition_revision, runs.created_revision) <= :created_by_revision,"
    " runs.revision <= :created_by_revision OR runs.created_ms <= :created_by_ms)",
    "ended_by": "runs.revision <= :ended_by",
    "changed_after": "(runs.state != 'Pending' OR runs.revision > :changed_after)",
    "outstanding": "runs.outstanding_revision IS NOT NULL AND runs.resolution IS NULL",
    "without_resolved": "runs.resolution IS NULL",
    "awaits_result": f"runs.outstanding_revision IS NULL AND {IS_REQUIRED_OR_DEFAULT}",
    "restored": AWAITS_DECISION,
    "without_notifications": f"NOT {IS_RULE}",
}
_FILTERS_BY_FAILURE: Final[Mapping[str, str]] = {
    **_FILTERS,
    "since_ms": f"{FAILURE_OR_DUE_MS} >= :since_ms",
    "until_ms": f"{FAILURE_OR_DUE_MS} <= :until_ms",
}
_ITS_SCHEDULE: Final = "CROSS JOIN schedules ON schedules.schedule_id = runs.schedule_id"
_ITS_RUN: Final = "JOIN runs ON runs.schedule_id = schedules.schedule_id"
_RUNS_JOB_TASK: Final = JOB_TASK.replace("namespace", "runs.namespace")
_LISTED_RUNS: Final = f"runs ON runs.run_id = listed.value {_ITS_SCHEDULE}"
_LISTED_JOBS: Final = f"schedules ON schedules.schedule_id = listed.value LEFT {_ITS_RUN}"

# A cursor tightens one of these bounds, because SQLite seeks by only one of two bounds on the same side.
_IDS: Final = "runs.run_id >= :first_id AND runs.run_id < :end_id"
_UNREAD: Final = "+run_id > :after AND +run_id < :before"
_NAMES: Final = "schedules.name >= :first_name AND schedules.name < :prefix || char(127)"
_TIMES: Final = f"{IS_JOB} AND watermark_ms >= :first_ms AND (watermark_ms, schedules.schedule_id) < (:end_ms, :end_id)"
_BY_NAME: Final = "schedules INDEXED BY sqlite_autoindex_schedules_2"
"""SQL: the index of `UNIQUE (namespace, name)`."""
_NAMESPACES: Final = "SELECT namespace FROM stored WHERE namespace >= ? ORDER BY namespace LIMIT ?"
_NEXT_RESCHEDULING: Final = (
    f"SELECT MIN(namespace) FROM runs INDEXED BY runs_rescheduled WHERE {RESCHEDULED} AND namespace"
)
_RESCHEDULING_NAMESPACES: Final = f"""
    WITH RECURSIVE found (name) AS (
        {_NEXT_RESCHEDULING} >= ? UNION ALL SELECT ({_NEXT_RESCHEDULING} > name) FROM found WHERE name IS NOT NULL
    ) SELECT name FROM found WHERE name IS NOT NULL LIMIT ?"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """Filters, of which a match satisfies all that are not None. Time bounds are inclusive.

    Attributes:
        without: the IDs of schedules to leave out.
        task: a task's name, or `endpoint:NAME`.
        prefix: the start of a one-off job's ID; empty for all one-off jobs.
        since_ms: with `until_ms`, bounds the due time. A shifted run has two, and either counts.
        by_failure: they bound a run's latest failure instead, if it has one. A job without a run then has no time.
        host: of the latest attempt. An earlier attempt's host says nothing about a run's result.
        worker: of any attempt; a credential's name stands for all its instances.
        backfilled: the run was backfilled or rerun.
        created_by: the job was submitted, or the schedule's run created, by this revision. The time counts only for a
            run from before cluster version 5 that has changed since.
        ended_by: the run had its current result, or its current wait, at this revision.
        changed_after: a Pending run matches only if it changed after this revision.
        awaits_result: for unfinished states: the work is required, and has not been outstanding.
    """

    namespaces: Collection[str] | None = None
    schedule_id: str | None = None
    without: Sequence[str] | None = None
    without_jobs: bool | None = None
    task: str | None = None
    prefix: str | None = None
    states: Sequence[str] | None = None
    since_ms: int | None = None
    until_ms: int | None = None
    by_failure: bool = False
    ended_since_ms: int | None = None
    host: str | None = None
    worker: str | None = None
    backfilled: bool | None = None
    created_by: tuple[int, int] | None = None
    ended_by: int | None = None
    changed_after: int | None = None
    without_notifications: bool | None = None
    outstanding: bool | None = None
    without_resolved: bool | None = None
    awaits_result: bool | None = None
    restored: bool | None = None

    @property
    def needs_run(self) -> bool:
        """Whether it filters by something that a skip range does not have."""
        return any(each is not None for each in (self.task, self.prefix, self.ended_since_ms, self.host, self.worker))

    def sql(self) -> tuple[str, dict[str, object]]:
        """Return the condition and its values."""
        values = {each.name: getattr(self, each.name) for each in fields(self)}
        filters = _FILTERS_BY_FAILURE if self.by_failure else _FILTERS
        condition = " AND ".join(sql for name, sql in filters.items() if values[name] is not None)
        values["created_by_revision"], values["created_by_ms"] = self.created_by or (None, None)
        values |= {name: json.dumps(list(values[name] or ())) for name in ("namespaces", "states", "without")}
        return condition or "TRUE", values | {"prefix": job_name(self.prefix or "")}


class Found[R, C](NamedTuple):
    """The result of a search. Its rows match in the current slice, whose connection is `db`."""

    db: sqlite3.Connection
    rows: list[R]
    cursor: C | None


class _Order(NamedTuple):
    """A list's key, and the SQL that joins the row of the key's last column."""

    columns: tuple[str, ...]
    rows: str
    is_descending: bool


class _Candidates(NamedTuple):
    """The scans of which a search reads one, and the ranges that it reads besides."""

    scans: Sequence[Scan]
    failed: Sequence[IndexRange]


_NEWEST_RUNS: Final = _Order(("runs.run_id",), _LISTED_RUNS, is_descending=True)
_OLDEST_RUNS: Final = _NEWEST_RUNS._replace(is_descending=False)
_NEWEST_JOBS: Final = _Order(("watermark_ms", "schedules.schedule_id"), _LISTED_JOBS, is_descending=True)
_JOBS_BY_NAME: Final = _Order(
    ("schedules.namespace", "schedules.name", "schedules.schedule_id"), _LISTED_JOBS, is_descending=False
)


def page_of_runs(
    db: sqlite3.Connection, selection: Selection, before: str | None, limit: int
) -> Sliced[Found[str, str]]:
    """Return the IDs of matching runs, newest first, and the next page's `before`."""
    candidates_of = partial(_run_candidates, selection, "runs.run_id < :before", {"before": before or _LAST})
    db, found, last = yield from _search(db, selection, _NEWEST_RUNS, candidates_of, limit)
    return Found(db, found, None if last is None else last[0])


def page_of_oldest_runs(
    db: sqlite3.Connection, selection: Selection, after: str | None, limit: int
) -> Sliced[Found[str, str]]:
    """Return the IDs of matching runs, oldest first, and the next page's `after`."""
    candidates_of = partial(_run_candidates, selection, "runs.run_id > :after", {"after": after or ""})
    db, found, last = yield from _search(db, selection, _OLDEST_RUNS, candidates_of, limit)
    return Found(db, found, None if last is None else last[0])


def page_of_jobs(
    db: sqlite3.Connection, selection: Selection, after: str | None, limit: int
) -> Sliced[Found[str, str]]:
    """Return the schedule IDs of matching one-off jobs by namespace and name, and the next `after`, NAMESPACE/NAME."""
    namespace, _, name = (after or "").partition("/")
    unread = f"{IS_JOB} AND (schedules.namespace, schedules.name) > (:namespace, :name)"

    def candidates_of(db: sqlite3.Connection, namespaces: Sequence[str]) -> _Candidates:
        due, failed = _split_by_failure(db, selection, namespaces, unread, namespace=namespace, name=name)
        scans = _job_scans(due, _job_bounds(due, namespaces, after=after or ""), by_name=True)
        return _Candidates(scans, failed)

    db, found, last = yield from _search(db, selection, _JOBS_BY_NAME, candidates_of, limit, namespace)
    return Found(db, found, None if last is None else "/".join(last[:2]))


def page_of_newest_jobs(
    db: sqlite3.Connection, selection: Selection, before: DueCursor | None, limit: int
) -> Sliced[Found[str, DueCursor]]:
    """Return the schedule IDs of matching one-off jobs, latest due time first, and the next page's `before`."""
    end = before or DueCursor(MAX_TIMESTAMP_MS + 1, "")
    unread = {"first_ms": 0, "end_ms": end.due_ms, "end_id": end.schedule_id}

    def candidates_of(db: sqlite3.Connection, namespaces: Sequence[str]) -> _Candidates:
        due, failed = _split_by_failure(db, selection, namespaces, _TIMES, **unread)
        scans = _job_scans(due, _job_bounds(due, namespaces, before=before), by_name=False)
        return _Candidates(scans, failed)

    db, found, last = yield from _search(db, selection, _NEWEST_JOBS, candidates_of, limit)
    return Found(db, found, None if last is None else DueCursor(*last))


def _search(
    db: sqlite3.Connection,
    selection: Selection,
    order: _Order,
    candidates_of: Callable[[sqlite3.Connection, Sequence[str]], _Candidates],
    limit: int,
    first_namespace: str = "",
) -> Sliced[Found[str, Key]]:
    """Gather the first candidates of all namespaces, and test them in the last slice."""
    gathered, kept = list[Key](), max(limit, SLICE_ROWS)
    while True:
        namespaces = _namespaces_from(db, selection, order, first_namespace, NAMESPACES_PER_SLICE + 1)
        is_last = len(namespaces) <= NAMESPACES_PER_SLICE
        scans, failed = candidates_of(db, namespaces[:NAMESPACES_PER_SLICE])
        scan = choose_scan(db, scans, partial(_fills_page, db, selection, order, limit)).including(failed)
        with reading_keys(db, scan, order.columns, descending=order.is_descending, others=gathered) as keys:
            if is_last and len(gathered) < kept:  # no candidate was dropped
                return Found(db, *_take_matches(db, selection, order.rows, keys, limit))
            gathered = list(islice(keys, kept))
        if is_last or (order is _JOBS_BY_NAME and len(gathered) >= limit):
            found, last = _take_matches(db, selection, order.rows, iter(gathered), limit)
            return Found(db, found, last or gathered[-1])
        first_namespace = namespaces[-1]
        db = yield


def _fills_page(db: sqlite3.Connection, selection: Selection, order: _Order, limit: int, scan: Scan) -> bool:
    with reading_keys(db, scan, order.columns, descending=order.is_descending) as keys:
        return len(_take_matches(db, selection, order.rows, islice(keys, FIRST_TESTED), limit)[0]) == limit


def matching_runs(db: sqlite3.Connection, selection: Selection, run_ids: Sequence[str]) -> set[str]:
    """Return those of at most `MAX_EXAMINED` runs that match."""
    keys = iter([(run_id,) for run_id in run_ids])
    return {*_take_matches(db, selection, _LISTED_RUNS, keys, MAX_EXAMINED)[0]}


def _take_matches(
    db: sqlite3.Connection, selection: Selection, rows: str, keys: Iterator[Key], limit: int
) -> tuple[list[str], Key | None]:
    """Return the IDs of the first matches among the candidates, and the last key examined unless none is left."""
    condition, values = selection.sql()
    # As a result column, the condition cannot make SQLite choose another index than the primary key.
    query = f"SELECT listed.value, {condition} FROM json_each(:ids) AS listed CROSS JOIN {rows}"
    found, examined = list[str](), 0
    while batch := list(islice(keys, min(max(limit, examined), MAX_EXAMINED - examined))):
        is_match = dict(db.execute(query, values | {"ids": json.dumps([key[-1] for key in batch])}))
        for key in batch:
            examined += 1
            if is_match.get(key[-1]):
                found.append(key[-1])
            if len(found) == limit or examined == MAX_EXAMINED:
                return found, key
    return found, None


def _namespaces_from(db: sqlite3.Connection, selection: Selection, order: _Order, first: str, limit: int) -> list[str]:
    """Return the next of the namespaces in which a search reads index ranges of their own."""
    if (namespaces := namespaces_of(db, selection)) is not None:
        return sorted(each for each in namespaces if each >= first)[:limit]
    has_own_index = selection.outstanding or selection.by_failure or (selection.task, selection.prefix) != (None, None)
    query = _NAMESPACES if has_own_index or order.rows == _LISTED_JOBS else _RESCHEDULING_NAMESPACES
    return [each for (each,) in db.execute(query, (first, limit))]


def namespaces_of(db: sqlite3.Connection, selection: Selection) -> Collection[str] | None:
    """Return the namespaces that can have matches; None for all."""
    if selection.namespaces is not None or selection.schedule_id is None:
        return selection.namespaces
    query = "SELECT namespace FROM schedules WHERE schedule_id = ?"
    return [each for (each,) in db.execute(query, (selection.schedule_id,))]


def _split_by_failure(
    db: sqlite3.Connection, selection: Selection, namespaces: Sequence[str], past_cursor: str, **cursor: object
) -> tuple[Selection, list[IndexRange]]:
    """Return the selection to scan by due time, and the further candidates that `by_failure` needs."""
    if not selection.by_failure or selection.since_ms is None:
        return selection, []
    until_ms = MAX_TIMESTAMP_MS if selection.until_ms is None else selection.until_ms
    run_ids = find_candidates(db, set(namespaces), selection.since_ms, until_ms, MAX_SORTED)
    if run_ids is None:  # too many to sort for each page, so the pages go on through all earlier work
        return replace(selection, since_ms=None), []
    source = f"json_each(:ids) AS listed CROSS JOIN {_LISTED_RUNS}"
    # `IS TRUE` keeps SQLite from seeking by the cursor in place of the ID.
    return selection, [IndexRange(source, f"({past_cursor}) IS TRUE", {**cursor, "ids": json.dumps(sorted(run_ids))})]


def _run_candidates(
    selection: Selection, past_cursor: str, cursor: Mapping[str, str], db: sqlite3.Connection, namespaces: Sequence[str]
) -> _Candidates:
    due, failed = _split_by_failure(db, selection, namespaces, past_cursor, **cursor)
    return _Candidates(_run_scans(due, namespaces, **cursor), failed)


def _run_scans(selection: Selection, namespaces: Sequence[str], *, after: str = "", before: str = _LAST) -> list[Scan]:
    """Return the ways to find a selection's runs between two IDs, the likely narrowest first."""
    since_ms, until_ms, values = selection.since_ms, selection.until_ms, selection.sql()[1]
    next_id = f"{after} "  # sorts between `after` and any later ID
    values |= {
        "after": after,
        "before": before,
        "first_name": values["prefix"],
        "first_id": next_id if since_ms is None else max(next_id, RunCursor(since_ms, 0, "").first_run_id),
        "end_id": before if until_ms is None else min(before, RunCursor(until_ms + 1, 0, "").first_run_id),
    }
    has_times = since_ms is not None or until_ms is not None
    scopes = [values | {"namespace": each} for each in namespaces]
    due = f"namespace = :namespace AND {RESCHEDULED} AND triggered_ms {_WITHIN}"
    # These ranges are sorted for each page, but keep only the runs that were rescheduled across a time bound.
    rescheduled = [
        IndexRange("runs INDEXED BY runs_rescheduled", f"{due} AND {_UNREAD} AND NOT ({_IDS})", each)
        for each in scopes
        if has_times
    ]
    scans = _outstanding_scans(selection, scopes, "", _UNREAD)
    if selection.prefix is not None:
        seek, join = f"schedules.namespace = :namespace AND {_NAMES}", f"CROSS {_ITS_RUN}"
        ranges = [IndexRange(_BY_NAME, seek, each, join, _UNREAD) for each in scopes]
        scans.append(Scan(ranges, is_ordered=False))
    if selection.task is not None and selection.schedule_id is None:
        seek = f"namespace = :namespace AND {RUN_TASK} = :task AND {_IDS}"
        ranges = [IndexRange("runs INDEXED BY runs_of_task", seek, each) for each in scopes]
        scans.append(Scan(ranges + rescheduled, is_ordered=True))
        if selection.states is None:
            return scans
    if selection.schedule_id is not None:
        index, scope, scopes = "runs_of_schedule", "schedule_id = :schedule_id", [values]
    elif selection.namespaces is not None:
        index, scope = "runs_of_namespace", "namespace = :namespace"
    else:
        index, scope, scopes = "runs_by_state", "TRUE", [values]
    states = [state.value for state in RunState] if selection.states is None else selection.states
    # Without the plus sign, SQLite compiles the statement again for each state, to consider the partial indexes.
    source, seek = f"runs INDEXED BY {index}", f"{scope} AND state = +:state AND {_IDS}"
    ranges = [IndexRange(source, seek, each | {"state": state}) for each in scopes for state in states]
    return [*scans, Scan(ranges + rescheduled, is_ordered=True)]


def _outstanding_scans(
    selection: Selection, scopes: Sequence[Mapping[str, object]], join: str, past_cursor: str
) -> list[Scan]:
    """Return the scan of outstanding runs, if the selection has no others."""
    if not selection.outstanding:
        return []
    source, seek = "outstanding INDEXED BY outstanding_by_time", "outstanding.namespace = :namespace AND is_run"
    joins = f"CROSS JOIN runs ON runs.run_id = outstanding.id {join}"
    return [Scan([IndexRange(source, seek, each, joins, past_cursor) for each in scopes], is_ordered=False)]


def _job_bounds(
    selection: Selection, namespaces: Sequence[str], after: str = "", before: DueCursor | None = None
) -> list[dict[str, object]]:
    """Return the selection's values with those of `_NAMES` and `_TIMES`, for each of these namespaces."""
    end = DueCursor(1 + (MAX_TIMESTAMP_MS if selection.until_ms is None else selection.until_ms), "")
    end = min(end, before or end)
    values = selection.sql()[1] | {"first_ms": selection.since_ms or 0, "end_ms": end.due_ms, "end_id": end.schedule_id}
    prefix, (namespace, _, name) = job_name(selection.prefix or ""), after.partition("/")
    return [
        values | {"namespace": each, "first_name": max(prefix, f"{name} ") if each == namespace else prefix}
        for each in namespaces
    ]


def _job_scans(selection: Selection, scopes: Sequence[Mapping[str, object]], *, by_name: bool) -> list[Scan]:
    """Return the ways to find a selection's one-off jobs within the bounds of `scopes`, the likely narrowest first."""
    past_cursor, states = _NAMES if by_name else _TIMES, selection.states

    def of_jobs(source: str, seek: str) -> list[IndexRange]:
        return [IndexRange(source, f"namespace = :namespace AND {seek}", each, rest=past_cursor) for each in scopes]

    if selection.schedule_id is not None:
        return [Scan(of_jobs("schedules", "schedule_id = :schedule_id"), is_ordered=True)]
    scans = _outstanding_scans(selection, scopes, _ITS_SCHEDULE, f"{IS_JOB} AND {past_cursor}")
    if states is not None:
        if selection.task is None:
            source, scope = "runs INDEXED BY runs_of_namespace", "runs.namespace = :namespace"
        else:
            source, scope = (
                "runs INDEXED BY job_runs_by_task",
                f"{JOB_RUN} AND {_RUNS_JOB_TASK} = :namespace || '/' || :task",
            )
        seek = f"{scope} AND state IN (SELECT value FROM json_each(:states))"
        ranges = [IndexRange(source, seek, each, _ITS_SCHEDULE, past_cursor) for each in scopes]
        if SCHEDULED in states:
            ranges += of_jobs("schedules INDEXED BY jobs_due_in_namespace", "job_due_ms IS NOT NULL")
        if RunState.CANCELLED.value in states:
            ranges += of_jobs("schedules INDEXED BY jobs_cancelled", "job_cancelled_ms IS NOT NULL")
        scans.append(Scan(ranges, is_ordered=False))
    if selection.task is not None:
        ranges = of_jobs("schedules INDEXED BY jobs_of_task", f"{SPEC_TASK} = :task AND {_TIMES}")
        scans.append(Scan(ranges, is_ordered=not by_name))
    elif not by_name or selection.since_ms is not None or selection.until_ms is not None:
        scans.append(Scan(of_jobs("schedules INDEXED BY jobs_by_time", _TIMES), is_ordered=not by_name))
    if by_name or selection.prefix:
        scans.append(Scan(of_jobs(_BY_NAME, _NAMES), is_ordered=by_name))
    return scans
