"""Lists the namespaces with enabled schedules or retained jobs per pool and target kind, with one index seek each."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from fencepost.runner.checkpoint.tables.schema import IS_JOB, NOT_DELIVERY, PLANNED, WORK_SCOPE
from fencepost.runner.ids import is_job
from fencepost.worker.protocol.kinds import Kind

MAX_PLANNED: Final = 200
"""Read limit; this many suffice to show that slots are shared."""

_AMONG: Final = f"FROM schedules INDEXED BY schedules_planned WHERE {PLANNED} AND {WORK_SCOPE}"
_NEXT: Final = f"SELECT {WORK_SCOPE} {_AMONG} > ? ORDER BY {WORK_SCOPE} LIMIT 1"
_JOBS: Final = f"FROM schedules INDEXED BY jobs_planned WHERE {IS_JOB}"
_NEXT_OF_JOBS: Final = f"SELECT {WORK_SCOPE} {_JOBS} AND {WORK_SCOPE} > ? ORDER BY {WORK_SCOPE} LIMIT 1"
_BY_SCOPE: Final = f"SELECT name, digest {_AMONG} = ? AND NOT IFNULL(json_extract(spec, '$.shadow'), 0) LIMIT ?"
_OLDEST_PENDING: Final = (
    "SELECT schedule, digest FROM runs INDEXED BY runs_beside"
    f" WHERE state = 'Pending' AND beside = 1 AND {NOT_DELIVERY} AND pool = ? AND namespace = ?"
    " ORDER BY not_before_ms, run_id LIMIT ?"
)


class WorkScope(Struct, frozen=True, gc=False):
    """A namespace that has an enabled schedule or a retained job of a kind of work in a pool."""

    pool: str
    kind: Kind
    namespace: str


def scopes_with_work(db: sqlite3.Connection) -> tuple[WorkScope, ...]:
    """Return each combination of pool, kind and namespace that has an enabled schedule or a retained job.

    Finished jobs count, because an application that submits without a delay has no job waiting in advance.
    Schedules and jobs each contribute at most `MAX_PLANNED` scopes.
    """
    return tuple(dict.fromkeys(_distinct_scopes(db, _NEXT) + _distinct_scopes(db, _NEXT_OF_JOBS)))


def _distinct_scopes(db: sqlite3.Connection, next_query: str) -> tuple[WorkScope, ...]:
    """Return up to `MAX_PLANNED` scopes by repeating a query for the POOL/KIND/NAMESPACE after a given one."""
    found: list[WorkScope] = []
    latest = ("",)
    while len(found) < MAX_PLANNED and (latest := db.execute(next_query, latest).fetchone()) is not None:
        pool, kind, namespace = latest[0].split("/")
        found.append(WorkScope(pool, kind, namespace))
    return tuple(found)


def task_schedules(db: sqlite3.Connection, limit: int) -> Iterator[tuple[WorkScope, str, str]]:
    """Yield the scope, name and target digest of up to `limit` enabled task schedules."""
    for scope in _distinct_scopes(db, _NEXT):
        if scope.kind == "task" and limit > 0:
            key = f"{scope.pool}/{scope.kind}/{scope.namespace}"
            rows = db.execute(_BY_SCOPE, (key, limit)).fetchall()
            limit -= len(rows)
            yield from ((scope, name, digest) for name, digest in rows)


def pending_task_jobs(db: sqlite3.Connection, per_scope: int) -> Iterator[tuple[WorkScope, str, str]]:
    """Yield the scope, name and target digest of task jobs among each scope's `per_scope` oldest Pending runs.

    Only concurrent runs are examined. A job that no worker accepts soon becomes one of the oldest.
    """
    for scope in _distinct_scopes(db, _NEXT_OF_JOBS):
        if scope.kind == "task":
            rows = db.execute(_OLDEST_PENDING, (scope.pool, scope.namespace, per_scope)).fetchall()
            yield from ((scope, name, digest) for name, digest in rows if is_job(name))
