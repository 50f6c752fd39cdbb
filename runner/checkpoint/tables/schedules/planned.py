"""Lists the namespaces with enabled schedules or retained jobs per pool and target kind, with one index seek each."""

import sqlite3
from collections.abc import Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from msgspec import Struct

from fencepost.runner.checkpoint.tables.schema import IS_JOB, PLANNED, WORK_SCOPE
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol.kinds import Kind, kind_of, required_capability

MAX_AGE_MS: Final = 10_000
"""For this long, a namespace whose last job was pruned may still count."""

_AMONG: Final = f"FROM schedules INDEXED BY schedules_planned WHERE {PLANNED} AND {WORK_SCOPE}"
_NEXT: Final = f"SELECT {WORK_SCOPE} {_AMONG} > ? ORDER BY {WORK_SCOPE} LIMIT 1"
_JOBS: Final = f"FROM schedules INDEXED BY jobs_planned WHERE {IS_JOB}"
_NEXT_OF_JOBS: Final = f"SELECT {WORK_SCOPE} {_JOBS} AND {WORK_SCOPE} > ? ORDER BY {WORK_SCOPE} LIMIT 1"


class WorkScope(Struct, frozen=True, gc=False):
    """A namespace that has an enabled schedule or a retained job of a kind of work in a pool."""

    pool: str
    kind: Kind
    namespace: str


class Need(NamedTuple):
    """What a run needs of a worker. `capability` is its `Run.needs`, or "" for none."""

    pool: str
    kind: Kind
    capability: str = ""


_shared_need: Final = lru_cache(maxsize=1_024)(Need)  # the owner keeps one for each schedule


def need_of(spec: ScheduleSpec) -> Need:
    return _shared_need(spec.pool, kind_of(spec.target), required_capability(spec.target) or "")


class KnownScopes:
    """Keeps the result of `scopes_with_work` between turns."""

    def __init__(self) -> None:
        self._scopes, self._until_ms = frozenset[WorkScope](), 0

    def read(self, db: sqlite3.Connection, now_ms: int) -> frozenset[WorkScope]:
        if now_ms >= self._until_ms:
            self._scopes, self._until_ms = frozenset(scopes_with_work(db)), now_ms + MAX_AGE_MS
        return self._scopes

    def invalidate(self, unless_known: WorkScope | None = None) -> None:
        if unless_known not in self._scopes:
            self._until_ms = 0


@lru_cache(maxsize=2)  # a frozenset stores its hash
def group_namespaces(scopes: frozenset[WorkScope]) -> Mapping[tuple[str, Kind], frozenset[str]]:
    """Return the namespaces by pool and kind."""
    found: dict[tuple[str, Kind], set[str]] = {}
    for each in scopes:
        found.setdefault((each.pool, each.kind), set()).add(each.namespace)
    return {key: frozenset(namespaces) for key, namespaces in found.items()}


def scopes_with_work(db: sqlite3.Connection) -> tuple[WorkScope, ...]:
    """Return each combination of pool, kind and namespace that has an enabled schedule or a retained job.

    Finished jobs count, because an application that submits without a delay has no job waiting in advance.
    """
    return tuple(dict.fromkeys(_distinct_scopes(db, _NEXT) + _distinct_scopes(db, _NEXT_OF_JOBS)))


def _distinct_scopes(db: sqlite3.Connection, next_query: str) -> tuple[WorkScope, ...]:
    """Return scopes by repeating a query for the POOL/KIND/NAMESPACE after a given one."""
    found: list[WorkScope] = []
    latest = ("",)
    while (latest := db.execute(next_query, latest).fetchone()) is not None:
        pool, kind, namespace = latest[0].split("/")
        found.append(WorkScope(pool, kind, namespace))
    return tuple(found)
