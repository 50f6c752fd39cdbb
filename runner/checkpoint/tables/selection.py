"""Selects runs and one-off jobs for lists, reruns and cancellations, by one set of filters.

A page examines a bounded number of rows, so it can be empty and yet have a successor. Pages follow an order that no
change of state affects.
"""

# ruff: noqa: S608 -- statements are built from this module's constants

import json
import sqlite3
from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, fields
from typing import Final

from fencepost.models.jobs import SCHEDULED
from fencepost.runner.checkpoint.tables.schema import IS_JOB, IS_RULE
from fencepost.runner.ids import job_name

MAX_EXAMINED: Final = 2_000
"""Rows per page; for runs, of each state and namespace."""
_LAST: Final = "\x7f"
"""Sorts after every run ID and name, which are printable ASCII without spaces."""

# Conditions on a row of `schedules` and its run, whose columns are NULL for a job that has none.
_FILTERS: Final[Mapping[str, str]] = {
    "schedule_id": "schedules.schedule_id = :schedule_id",
    "task": "IIF(runs.run_id IS NULL,"
    " IFNULL('endpoint:' || json_extract(spec, '$.target.endpoint'), json_extract(spec, '$.target.task')),"
    " IFNULL('endpoint:' || runs.endpoint, runs.needs)) = :task",
    "prefix": "schedules.name >= :prefix AND schedules.name < :prefix || char(127)",
    "states": f"IFNULL(runs.state, IIF(job_due_ms IS NULL, 'Cancelled', '{SCHEDULED}'))"
    " IN (SELECT value FROM json_each(:states))",
    "since_ms": f"IIF({IS_JOB}, watermark_ms, IFNULL(scheduled_for_ms, triggered_ms)) >= :since_ms",
    "until_ms": f"IIF({IS_JOB}, watermark_ms, IFNULL(scheduled_for_ms, triggered_ms)) <= :until_ms",
    "ended_since_ms": "IFNULL(runs.ended_ms, job_cancelled_ms) >= :ended_since_ms",
    "host": "(SELECT host FROM attempts WHERE attempts.run_id = runs.run_id ORDER BY n DESC LIMIT 1) = :host",
    "worker": "EXISTS (SELECT 1 FROM attempts WHERE attempts.run_id = runs.run_id"
    " AND :worker IN (worker, substr(worker, 1, instr(worker, '/') - 1)))",
    "created_by": f"IFNULL(IIF({IS_JOB}, definition_revision, runs.created_revision) <= :created_by_revision,"
    " runs.revision <= :created_by_revision OR runs.created_ms <= :created_by_ms)",
    "ended_by": "runs.revision <= :ended_by",
    "changed_after": "(runs.state != 'Pending' OR runs.revision > :changed_after)",
    "without_notifications": f"NOT {IS_RULE}",
}
_RUN_AND_SCHEDULE: Final = "CROSS JOIN schedules ON schedules.schedule_id = runs.schedule_id"


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """Filters, of which a match satisfies all that are not None. Time bounds are inclusive.

    Attributes:
        task: a task's name, or `endpoint:NAME`.
        prefix: the start of a one-off job's ID; empty for all one-off jobs.
        since_ms: with `until_ms`, bounds the due time.
        host: of the latest attempt. An earlier attempt's host says nothing about a run's result.
        worker: of any attempt; a credential's name stands for all its instances.
        created_by: the job was submitted, or the schedule's run created, by this revision. The time counts only for a
            run from before cluster version 5 that has changed since.
        ended_by: the run had its current result at this revision.
        changed_after: a Pending run matches only if it changed after this revision.
    """

    namespaces: Collection[str] | None = None
    schedule_id: str | None = None
    task: str | None = None
    prefix: str | None = None
    states: Sequence[str] | None = None
    since_ms: int | None = None
    until_ms: int | None = None
    ended_since_ms: int | None = None
    host: str | None = None
    worker: str | None = None
    created_by: tuple[int, int] | None = None
    ended_by: int | None = None
    changed_after: int | None = None
    without_notifications: bool | None = None

    def sql(self) -> tuple[str, dict[str, object]]:
        """Return the condition and its values. It ignores `namespaces`, which choose the index entries to read."""
        values = {each.name: getattr(self, each.name) for each in fields(self)}
        condition = " AND ".join(sql for name, sql in _FILTERS.items() if values[name] is not None)
        values["created_by_revision"], values["created_by_ms"] = self.created_by or (None, None)
        values |= {"prefix": job_name(self.prefix or ""), "states": json.dumps(self.states)}
        return condition or "TRUE", values


def matching_run_ids(db: sqlite3.Connection, selection: Selection, run_ids: Sequence[str]) -> set[str]:
    """Return those of these runs that match, whatever their namespace."""
    condition, values = selection.sql()
    listed = "runs.run_id IN (SELECT value FROM json_each(:ids))"
    query = f"SELECT run_id FROM runs {_RUN_AND_SCHEDULE} WHERE {listed} AND {condition}"
    return {run_id for (run_id,) in db.execute(query, values | {"ids": json.dumps(run_ids)})}


def page_of_runs(
    db: sqlite3.Connection, selection: Selection, before: str | None, limit: int
) -> tuple[list[str], str | None]:
    """Return the IDs of matching runs, newest first, and the next page's `before`. The selection must have states."""
    assert selection.states is not None
    if selection.schedule_id is not None:
        index, scope = "runs_of_schedule", "runs.schedule_id = :schedule_id"
    elif selection.namespaces is not None:
        index, scope = "runs_of_namespace", "runs.namespace = :namespace"
    else:
        index, scope = "runs_by_state", "TRUE"
    source, within = f"runs INDEXED BY {index}", f"{scope} AND runs.state = :state AND runs.run_id < :before"
    condition, values = selection.sql()
    values |= {"before": before or _LAST, "limit": limit, "examined": MAX_EXAMINED - 1}
    namespaces = sorted(selection.namespaces or ()) if index == "runs_of_namespace" else [""]
    scans = [values | {"namespace": each, "state": state} for each in namespaces for state in selection.states]
    farthest = f"SELECT run_id FROM {source} WHERE {within} ORDER BY run_id DESC LIMIT 1 OFFSET :examined"
    horizon: str | None = max((row[0] for scan in scans for row in db.execute(farthest, scan)), default=None)
    query = (
        f"SELECT run_id FROM {source} {_RUN_AND_SCHEDULE} WHERE {within} AND runs.run_id >= :horizon AND {condition}"
        " ORDER BY run_id DESC LIMIT :limit"
    )
    found = [row[0] for scan in scans for row in db.execute(query, scan | {"horizon": horizon or ""})]
    found = sorted(found, reverse=True)[:limit]
    return found, found[-1] if len(found) == limit else horizon


def page_of_jobs(
    db: sqlite3.Connection, selection: Selection, after: tuple[str, str], limit: int
) -> tuple[list[tuple[str, str]], tuple[str, str] | None]:
    """Return the namespaces and schedule names of matching one-off jobs, in order, and the next page's `after`."""
    condition, values = selection.sql()
    query = (
        f"SELECT name, {condition} FROM schedules LEFT JOIN runs ON runs.schedule_id = schedules.schedule_id"
        " WHERE schedules.namespace = :namespace AND name >= :first AND name < :prefix || char(127) ORDER BY name"
    )
    prefix, found, examined = job_name(selection.prefix or ""), list[tuple[str, str]](), 0
    used = db.execute("SELECT namespace FROM stored WHERE namespace >= ? AND jobs > 0 ORDER BY namespace", after[:1])
    for (namespace,) in used.fetchall():
        if selection.namespaces is not None and namespace not in selection.namespaces:
            continue
        first = max(prefix, f"{after[1]} ") if namespace == after[0] else prefix
        with closing(db.execute(query, values | {"namespace": namespace, "first": first})) as rows:
            for name, is_match in rows:
                examined += 1
                found += [(namespace, name)] if is_match else []
                if len(found) == limit or examined == MAX_EXAMINED:
                    return found, (namespace, name)
    return found, None
