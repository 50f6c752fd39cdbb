"""The run totals in `status` and `/metrics`, limited to the caller's namespaces."""

import json
import sqlite3
from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schema import PENDING_BY_POOL
from fencepost.runner.checkpoint.tables.slices import INDEX_SLICE_ROWS, Sliced
from fencepost.runner.management.api.reader import Reader

MAX_COUNTED: Final = 10_000
"""Rows of one state that a query counts for a restricted caller. Only cluster totals are stored, so it needs a scan."""

_VISIBLE: Final = "namespace IN (SELECT value FROM json_each(:namespaces))"
_RUNS: Final = (
    "SELECT COUNT(*) FROM (SELECT 1 FROM runs INDEXED BY runs_of_namespace"  # noqa: S608 -- constants only
    f" WHERE {_VISIBLE} AND state = :state LIMIT :limit)"
)
_SKIPS: Final = f"SELECT IFNULL(SUM(count), 0) FROM (SELECT count FROM skips WHERE {_VISIBLE} LIMIT :limit)"  # noqa: S608 -- the same
_HAS_PENDING: Final = " OR ".join(
    f"EXISTS (SELECT 1 FROM {runs} AND pool = pools.name AND {_VISIBLE})"  # noqa: S608 -- the same
    for runs in PENDING_BY_POOL
)
_WAITING_POOLS: Final = f"SELECT name FROM pools WHERE {_HAS_PENDING} ORDER BY name"  # noqa: S608 -- the same
# Each returns the occurrences in the rows that follow a key, and the key of the last of them.
_NEXT_RUNS: Final = """
    SELECT COUNT(*), 0, MAX(run_id) FROM (SELECT run_id FROM runs INDEXED BY runs_of_namespace
    WHERE namespace = :namespace AND state = :state AND run_id > :after ORDER BY run_id LIMIT :limit)"""
_NEXT_SKIPS: Final = """
    WITH slice AS (SELECT count, last_ms, schedule_id FROM skips INDEXED BY skips_of_namespace
        WHERE namespace = :namespace AND (last_ms, schedule_id) > (:after_ms, :after)
        ORDER BY last_ms, schedule_id LIMIT :limit)
    SELECT (SELECT SUM(count) FROM slice), last_ms, MAX(schedule_id) FROM slice
    WHERE last_ms = (SELECT MAX(last_ms) FROM slice)"""
_COUNT_BY_POOL: Final = (
    "SELECT pool, COUNT(*), MAX(run_id) FROM (SELECT pool, run_id FROM runs INDEXED BY {}"
    " state = 'Pending' AND run_id > :after ORDER BY run_id LIMIT :limit) GROUP BY pool"
)
_NEXT_PENDING: Final = _COUNT_BY_POOL.format("runs_by_state WHERE")
_NEXT_PENDING_IN_NAMESPACE: Final = _COUNT_BY_POOL.format("runs_of_namespace WHERE namespace = :namespace AND")


class RunTotals(NamedTuple):
    """Occurrences per state, and the sorted pools that have a Pending run."""

    by_state: dict[str, int]
    waiting_pools: list[str]
    is_capped: bool = False


def run_totals(db: sqlite3.Connection, namespaces: Collection[str] | None) -> RunTotals:
    """Return the totals of some namespaces, with each state's count capped at `MAX_COUNTED`; for None, of all."""
    if namespaces is None:
        return RunTotals(queries.counts_by_state(db), sorted(queries.waiting_pools(db)))
    scope = {"namespaces": json.dumps(sorted(namespaces)), "limit": MAX_COUNTED}
    by_state = {state.value: db.execute(_RUNS, scope | {"state": state.value}).fetchone()[0] for state in RunState}
    skipped = by_state[RunState.SKIPPED.value] + db.execute(_SKIPS, scope).fetchone()[0]
    by_state[RunState.SKIPPED.value] = min(skipped, MAX_COUNTED)
    pools = [name for (name,) in db.execute(_WAITING_POOLS, scope)]
    return RunTotals(by_state, pools, MAX_COUNTED in by_state.values())


async def uncapped_counts(tables: Reader, by_state: Mapping[str, int], namespaces: Collection[str]) -> dict[str, int]:
    """Return the counts of `run_totals`, with each that reached `MAX_COUNTED` counted in full, in slices."""
    counts = dict(by_state)
    for state in (state for state, count in by_state.items() if count >= MAX_COUNTED):
        sources = (_NEXT_RUNS, _NEXT_SKIPS) if state == RunState.SKIPPED.value else (_NEXT_RUNS,)
        counts[state] = sum([await _count(tables, query, each, state) for each in namespaces for query in sources])
    return counts


async def _count(tables: Reader, query: str, namespace: str, state: str) -> int:
    total, values = 0, {"namespace": namespace, "state": state, "limit": MAX_COUNTED, "after_ms": -1, "after": ""}
    while True:
        count, values["after_ms"], values["after"] = await tables.read(lambda db: db.execute(query, values).fetchone())
        if not count:
            return total
        total += count


def scan_pending(namespaces: Collection[str] | None) -> Sliced[dict[str, int]]:
    """Count the Pending runs of every pool; for a restricted caller, only its own, in the pools that have any."""
    db = yield
    counts = Counter[str]()
    if namespaces is None:
        counts.update({name: 0 for (name,) in db.execute("SELECT name FROM pools")})
        waiting = queries.waiting_pools(db)
        if len(waiting) <= 1:  # the stored total is that pool's, however long its backlog
            counts.update(dict.fromkeys(waiting, queries.counts_by_state(db)[RunState.PENDING.value]))
            return dict(sorted(counts.items()))
    for namespace in [None] if namespaces is None else sorted(namespaces):
        query = _NEXT_PENDING if namespace is None else _NEXT_PENDING_IN_NAMESPACE
        after = ""
        while rows := db.execute(query, {"namespace": namespace, "after": after, "limit": INDEX_SLICE_ROWS}).fetchall():
            counts.update({pool: count for pool, count, _ in rows})
            after = max(last_id for _, _, last_id in rows)
            db = yield
    return dict(sorted(counts.items()))
