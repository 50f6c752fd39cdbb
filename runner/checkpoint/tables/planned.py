"""Lists the namespaces with enabled schedules or retained jobs per pool and target kind, with one index seek each."""

import sqlite3
from typing import Final

from msgspec import Struct

from fencepost.runner.checkpoint.tables.schema import IS_JOB, PLANNED, WORK_SCOPE
from fencepost.worker.protocol.kinds import Kind

MAX_PLANNED: Final = 200
"""Read limit; this many suffice to show that slots are shared."""

_AMONG: Final = f"FROM schedules INDEXED BY schedules_planned WHERE {PLANNED} AND {WORK_SCOPE}"
_NEXT: Final = f"SELECT {WORK_SCOPE} {_AMONG} > ? ORDER BY {WORK_SCOPE} LIMIT 1"
_JOBS: Final = f"FROM schedules INDEXED BY jobs_planned WHERE {IS_JOB}"
_NEXT_OF_JOBS: Final = f"SELECT {WORK_SCOPE} {_JOBS} AND {WORK_SCOPE} > ? ORDER BY {WORK_SCOPE} LIMIT 1"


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
