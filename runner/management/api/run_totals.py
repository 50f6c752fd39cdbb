"""The run totals in `status` and `/metrics`, limited to the caller's namespaces."""

import json
import sqlite3
from collections.abc import Collection
from typing import Final, NamedTuple

from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables import attestable, queries
from fencepost.runner.checkpoint.tables.schema import ATTESTABLE

MAX_COUNTED: Final = 10_000
"""Limit on each state's count for a restricted caller. Only cluster totals are stored, so its counts need a scan."""

_VISIBLE: Final = "namespace IN (SELECT value FROM json_each(:namespaces))"
_RUNS: Final = (
    "SELECT COUNT(*) FROM (SELECT 1 FROM runs INDEXED BY runs_of_namespace"  # noqa: S608 -- constants only
    f" WHERE {_VISIBLE} AND state = :state LIMIT :limit)"
)
_SKIPS: Final = f"SELECT IFNULL(SUM(count), 0) FROM (SELECT count FROM skips WHERE {_VISIBLE} LIMIT :limit)"  # noqa: S608 -- the same
_WAITING_POOLS: Final = (
    "SELECT name FROM pools WHERE EXISTS (SELECT 1 FROM runs INDEXED BY runs_waiting"  # noqa: S608 -- the same
    f" WHERE state = 'Pending' AND pool = pools.name AND {_VISIBLE}) ORDER BY name"
)
_UNRESOLVED: Final = f"SELECT COUNT(*) FROM attempts WHERE {ATTESTABLE} AND released = 0 AND {_VISIBLE}"  # noqa: S608 -- the same


class RunTotals(NamedTuple):
    """Occurrences per state, the sorted pools that have a Pending run, and attempts that await an attestation."""

    by_state: dict[str, int]
    waiting_pools: list[str]
    unresolved: int
    is_capped: bool = False


def run_totals(db: sqlite3.Connection, namespaces: Collection[str] | None) -> RunTotals:
    """Return the totals of some namespaces, with each state's count capped at `MAX_COUNTED`; for None, of all."""
    if namespaces is None:
        return RunTotals(
            queries.counts_by_state(db), sorted(queries.waiting_pools(db)), attestable.count_unresolved(db)
        )
    scope = {"namespaces": json.dumps(sorted(namespaces)), "limit": MAX_COUNTED}
    by_state = {state.value: db.execute(_RUNS, scope | {"state": state.value}).fetchone()[0] for state in RunState}
    skipped = by_state[RunState.SKIPPED.value] + db.execute(_SKIPS, scope).fetchone()[0]
    by_state[RunState.SKIPPED.value] = min(skipped, MAX_COUNTED)
    pools = [name for (name,) in db.execute(_WAITING_POOLS, scope)]
    return RunTotals(by_state, pools, db.execute(_UNRESOLVED, scope).fetchone()[0], MAX_COUNTED in by_state.values())


def pending_by_pool(db: sqlite3.Connection, namespaces: Collection[str] | None) -> dict[str, int]:
    """Count the Pending runs of every pool; for a restricted caller, only its own, in the pools that have any."""
    visible = "" if namespaces is None else f" AND {_VISIBLE}"
    count = f"SELECT COUNT(*) FROM runs INDEXED BY runs_waiting WHERE state = 'Pending' AND pool = pools.name{visible}"  # noqa: S608 -- constants only
    query, scope = f"SELECT name, ({count}) FROM pools ORDER BY name", json.dumps(sorted(namespaces or ()))  # noqa: S608 -- the same
    return {name: runs for name, runs in db.execute(query, {"namespaces": scope}) if runs or namespaces is None}
