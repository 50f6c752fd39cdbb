"""Finds resolved runs and skip ranges. Every query uses an index."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Collection
from typing import Final

import msgspec

from fencepost.models.outstanding.resolutions import DONE, RESOLVABLE
from fencepost.runner.checkpoint.records import Run, SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.rows import SKIP_COLUMNS
from fencepost.runner.checkpoint.tables.schema import CONTRADICTED, RESOLVED

_SPANNING: Final = (
    f"SELECT {SKIP_COLUMNS} FROM skips INDEXED BY skips_resolved WHERE {RESOLVED} AND last_ms >= :at AND first_ms <= :at"
    " ORDER BY last_ms, schedule_id"
)
_DONE_RUNS: Final = (
    f"SELECT scheduled_for_ms FROM runs INDEXED BY runs_of_schedule WHERE schedule_id = ? AND state IN {RESOLVABLE}"
    " AND run_id >= ? AND run_id < ? AND scheduled_for_ms IS NOT NULL"
    f" AND json_extract(resolution, '$.outcome') = '{DONE}' LIMIT ?"
)
_VISIBLE: Final = "(:namespaces IS NULL OR namespace IN (SELECT value FROM json_each(:namespaces)))"
_CONTRADICTED_RUNS: Final = (
    f"SELECT run_id FROM runs INDEXED BY runs_contradicted WHERE {CONTRADICTED} AND ended_ms IS NOT NULL AND {_VISIBLE}"
    " ORDER BY run_id LIMIT :limit"
)
_CONTRADICTED_SKIPS: Final = (
    f"SELECT {SKIP_COLUMNS} FROM skips INDEXED BY skips_contradicted WHERE {CONTRADICTED} AND {_VISIBLE}"
    " ORDER BY first_ms LIMIT :limit"
)


def skips_spanning(db: sqlite3.Connection, at_ms: int) -> list[SkipRange]:
    """Return the resolved skip ranges of all schedules that span a time."""
    return [SkipRange(*row) for row in db.execute(_SPANNING, {"at": at_ms})]


def done_run_times(db: sqlite3.Connection, schedule_id: str, first_ms: int, last_ms: int, limit: int) -> list[int]:
    """Return the scheduled times, within an inclusive span, of up to `limit` runs that are resolved as done."""
    span = (RunCursor(max(at_ms, 0), 0, "").first_run_id for at_ms in (first_ms, last_ms + 1))
    return [at_ms for (at_ms,) in db.execute(_DONE_RUNS, (schedule_id, *span, limit))]


def contradicted(db: sqlite3.Connection, namespaces: Collection[str] | None, limit: int) -> list[Run | SkipRange]:
    """Return up to `limit` runs and as many skip ranges whose resolution a report contradicts, each oldest first."""
    listed = None if namespaces is None else msgspec.json.encode(sorted(namespaces)).decode()
    values = {"namespaces": listed, "limit": limit}
    runs = [queries.run(db, run_id) for (run_id,) in db.execute(_CONTRADICTED_RUNS, values).fetchall()]
    skips = [SkipRange(*row) for row in db.execute(_CONTRADICTED_SKIPS, values)]
    return [*filter(None, runs), *skips]
