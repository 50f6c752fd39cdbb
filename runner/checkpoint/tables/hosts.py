"""Finds runs by the host of their latest attempt. An earlier attempt's host says nothing about a run's result."""

import sqlite3
from typing import Final

from fencepost.runner.checkpoint.tables.schema import ENDED_BADLY

ON_HOST: Final = "(SELECT host FROM attempts WHERE attempts.run_id = runs.run_id ORDER BY n DESC LIMIT 1) = :host"
"""SQL: the latest attempt of a row of `runs` was on `:host`. One seek per run."""

_UNSUCCESSFUL: Final = (
    f"SELECT run_id FROM attempts INDEXED BY attempts_of_host WHERE {ENDED_BADLY} AND host = ? AND run_id > ?"  # noqa: S608 -- constants of this package
    " AND n = (SELECT MAX(n) FROM attempts AS later WHERE later.run_id = attempts.run_id) ORDER BY run_id LIMIT ?"
)


def unsuccessful_run_ids(db: sqlite3.Connection, host: str, after: str, limit: int) -> list[str]:
    """Return, in order, up to `limit` IDs after `after` of runs whose latest attempt ended there without success."""
    return [run_id for (run_id,) in db.execute(_UNSUCCESSFUL, (host, after, limit))]
