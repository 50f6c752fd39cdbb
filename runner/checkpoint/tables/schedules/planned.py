"""Lists the namespaces with enabled schedules or retained jobs per pool and target kind, with one index seek each."""

import sqlite3
from collections.abc import Iterator, Mapping
from functools import lru_cache
from itertools import islice, takewhile
from typing import Final

from msgspec import Struct
from msgspec.structs import astuple

from fencepost.runner.checkpoint.tables.schema import IS_JOB, PLANNED, WORK_SCOPE
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, Sliced, advance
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


class Need(Struct, frozen=True, gc=False):
    """What a run needs of a worker. `capability` is its `Run.needs`, or "" for none.

    A named tuple would make the garbage collector track the owner's timer of every schedule.
    """

    pool: str
    kind: Kind
    capability: str = ""


_shared_need: Final = lru_cache(maxsize=1_024)(Need)  # the owner keeps one for each schedule


def need_of(spec: ScheduleSpec) -> Need:
    return _shared_need(spec.pool, kind_of(spec.target), required_capability(spec.target) or "")


class KnownScopes:
    """Keeps the result of `scan_scopes` between turns. Each turn reads at most one slice of the next result."""

    def __init__(self) -> None:
        self._scopes, self._until_ms = frozenset[WorkScope](), 0
        self._scan: Sliced[frozenset[WorkScope]] | None = None

    def read(self, db: sqlite3.Connection, now_ms: int) -> frozenset[WorkScope]:
        if self._scan is None and now_ms >= self._until_ms:
            self._scan, self._until_ms = scan_scopes(), now_ms + MAX_AGE_MS
            advance(self._scan, None)
        if self._scan is not None and isinstance(result := advance(self._scan, db), tuple):
            self._scopes, self._scan = result[0], None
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


def scan_scopes() -> Sliced[frozenset[WorkScope]]:
    """Return each combination of pool, kind and namespace that has an enabled schedule or a retained job.

    Finished jobs count, because an application that submits without a delay has no job waiting in advance.
    """
    found: set[WorkScope] = set()
    db = yield
    for query in (_NEXT, _NEXT_OF_JOBS):
        after = ""
        while True:
            scopes = list(islice(_distinct_scopes(db, query, after), SLICE_ROWS))
            found.update(scopes)
            if len(scopes) < SLICE_ROWS:
                break
            after = "/".join(astuple(scopes[-1]))
            db = yield
    return frozenset(found)


def is_pool_shared(db: sqlite3.Connection, pool: str, namespace: str) -> bool:
    """Return whether another namespace has an enabled schedule or a retained job in a pool."""
    return any(
        each.namespace != namespace
        for query in (_NEXT, _NEXT_OF_JOBS)
        for each in takewhile(lambda scope: scope.pool == pool, _distinct_scopes(db, query, f"{pool}/"))
    )


def _distinct_scopes(db: sqlite3.Connection, next_query: str, after: str) -> Iterator[WorkScope]:
    """Yield scopes by repeating a query for the POOL/KIND/NAMESPACE after a given one."""
    latest = (after,)
    while (latest := db.execute(next_query, latest).fetchone()) is not None:
        yield WorkScope(*latest[0].split("/"))
