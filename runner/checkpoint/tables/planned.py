"""Lists the namespaces with enabled schedules per pool and target kind, with one index seek each."""

import sqlite3
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from fencepost.runner.checkpoint.tables.schema import PLANNED, PLANS
from fencepost.worker.protocol.slots import Kind

MAX_PLANNED: Final = 200
"""Read limit; this many suffice to show that slots are shared."""

_AMONG: Final = f"FROM schedules INDEXED BY schedules_planned WHERE {PLANNED} AND {PLANS}"
_NEXT: Final = f"SELECT {PLANS} {_AMONG} > ? ORDER BY {PLANS} LIMIT 1"
_OF_PLACE: Final = f"SELECT name, digest {_AMONG} = ? AND NOT IFNULL(json_extract(spec, '$.shadow'), 0) LIMIT ?"


class Planned(Struct, frozen=True, gc=False):
    """A namespace that has an enabled schedule of a kind of work in a pool."""

    pool: str
    kind: Kind
    namespace: str


def planned_work(db: sqlite3.Connection) -> tuple[Planned, ...]:
    """Return each combination of pool, kind and namespace that has an enabled schedule."""
    found: list[Planned] = []
    latest = ("",)
    while len(found) < MAX_PLANNED and (latest := db.execute(_NEXT, latest).fetchone()) is not None:
        pool, kind, namespace = latest[0].split("/")
        found.append(Planned(pool, kind, namespace))
    return tuple(found)


def task_schedules(db: sqlite3.Connection, most: int) -> Iterator[tuple[Planned, str, str]]:
    """Yield the scope, name and target digest of up to `most` enabled task schedules."""
    for place in planned_work(db):
        if place.kind == "task" and most > 0:
            of = f"{place.pool}/{place.kind}/{place.namespace}"
            rows = db.execute(_OF_PLACE, (of, most)).fetchall()
            most -= len(rows)
            yield from ((place, name, digest) for name, digest in rows)
