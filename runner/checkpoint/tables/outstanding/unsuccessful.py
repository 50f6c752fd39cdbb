"""Finds the runs and skip ranges that may await a decision, a bounded number of index entries at a time.

Most unsuccessful history needs nobody. The conditions here pass over the bulk of it without decoding a row, and
`management.api.outstanding.decision_causes` judges the rest. They must therefore accept every record for which that has a cause.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import json
import sqlite3
from collections.abc import Collection, Sequence
from itertools import islice
from typing import Final, NamedTuple

from fencepost.models.outstanding.decisions import DECISION_STATES
from fencepost.models.outstanding.resolutions import DONE
from fencepost.models.schedules import REPLAYABLE
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE, NOT_SUCCEEDED
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.index_scan import IndexRange, Key, Scan, reading_keys
from fencepost.runner.checkpoint.tables.schema import CONTRADICTED, JOB_RUN, RUNS_AFTER
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS

START: Final = RunCursor(0, 1, "0")
"""Runs come first, in order of ID. The time of their cursors is unused."""
_FIRST_SKIP: Final = RunCursor(-1, 0, "0")

_WAS_LOST: Final = (
    "EXISTS (SELECT 1 FROM events INDEXED BY events_of_run WHERE events.run_id = {}"
    " AND to_state IN ('Unknown', 'Quiesced', 'Cancelling unresolved'))"
)
"""SQL: a run's state does not show this once it has been rerun, or its worker has returned with the result."""
_HAS_DEPENDANTS: Final = (
    "EXISTS (SELECT 1 FROM schedules INDEXED BY schedules_after WHERE namespace = record.namespace"
    f" AND {RUNS_AFTER} = +record.schedule AND {RUNS_AFTER} IS NOT NULL)"
)
_MAY_BE_AWAITED: Final = (
    f"(EXISTS (SELECT 1 FROM outstanding_totals WHERE namespace = record.namespace) AND {_HAS_DEPENDANTS})"
)
_OF_SCHEDULE: Final = "(SELECT {} FROM schedules WHERE schedule_id = record.schedule_id)"
_IS_TROUBLED: Final = _OF_SCHEDULE.format("troubled_by IS NOT NULL")
_IS_DEPENDANT: Final = _OF_SCHEDULE.format(f"{RUNS_AFTER} IS NOT NULL")
_IS_DONE_UPSTREAM: Final = f"json_extract(resolution, '$.outcome') = '{DONE}' AND {_HAS_DEPENDANTS}"
_IS_RESOLVED_CANDIDATE: Final = f"({CONTRADICTED}) OR ({_IS_DONE_UPSTREAM})"
_ANY_DEPENDANT: Final = f"SELECT 1 FROM schedules INDEXED BY schedules_after WHERE {RUNS_AFTER} IS NOT NULL LIMIT 1"
_RUNS: Final = f"""
    SELECT run_id FROM json_each(:keys) AS listed CROSS JOIN runs AS record ON run_id = listed.value WHERE CASE
        WHEN state NOT IN (SELECT value FROM json_each(:states)) THEN {_IS_DONE_UPSTREAM}
        WHEN state IN ('Unknown', 'Cancelling') THEN TRUE
        WHEN resolution IS NOT NULL THEN {_IS_RESOLVED_CANDIDATE}
        WHEN outstanding_revision IS NOT NULL OR state = 'Quiesced' THEN TRUE
        WHEN {JOB_RUN} THEN ended_ms >= :jobs_since_ms
        ELSE state = 'Skipped' OR (trigger_id IS NOT NULL AND once IS NOT NULL) OR {_IS_TROUBLED} OR {_MAY_BE_AWAITED}
    END"""
_SKIPS: Final = f"""
    SELECT last_ms, schedule_id FROM json_each(:keys) AS listed CROSS JOIN skips AS record INDEXED BY skips_of_schedule
        ON last_ms = json_extract(listed.value, '$[0]') AND schedule_id = json_extract(listed.value, '$[1]') WHERE CASE
        WHEN resolution IS NOT NULL THEN {_IS_RESOLVED_CANDIDATE}
        WHEN outstanding_revision IS NOT NULL THEN TRUE
        WHEN reason IN {DELIBERATE} THEN FALSE
        WHEN reason IN {REPLAYABLE} AND (blocked_by IS NULL OR {_WAS_LOST.format("blocked_by")}) THEN TRUE
        WHEN reason = '{NOT_SUCCEEDED}' AND blocked_by IS NOT NULL
            THEN (SELECT resolution FROM runs WHERE run_id = blocked_by) IS NOT NULL
        ELSE {_IS_TROUBLED} OR {_IS_DEPENDANT} OR {_MAY_BE_AWAITED}
    END"""
_LATEST_IN_STATE: Final = (
    "SELECT run_id FROM runs INDEXED BY runs_of_schedule WHERE schedule_id = :id AND state = states.value"
    " AND run_id < :before ORDER BY run_id DESC LIMIT :limit"
)
_LOST_BEFORE: Final = (
    f"SELECT runs.run_id FROM json_each(:states) AS states CROSS JOIN runs ON runs.run_id IN ({_LATEST_IN_STATE})"
    f" WHERE {_WAS_LOST.format('runs.run_id')}"
)
_LAUNCHED_STATES: Final = json.dumps([state.value for state in RunState if state is not RunState.SKIPPED])
_MAX_SUSPECTS: Final = 3
"""For each state. Only concurrent runs and manual ones can lie between a lost run and the skips that it caused."""


class Scope(NamedTuple):
    """Where to search.

    Attributes:
        namespaces: None for all.
        schedule_ids: if given, only these schedules, which must be in those namespaces.
        states: of the items to list.
        jobs_since_ms: a one-off job that finished earlier matters only if it is outstanding or Quiesced.
    """

    namespaces: Collection[str] | None
    schedule_ids: Sequence[str] | None
    states: Sequence[str]
    jobs_since_ms: int


def next_candidates(db: sqlite3.Connection, scope: Scope, after: RunCursor) -> tuple[list[RunCursor], RunCursor | None]:
    """Examine one slice, and return the positions of its candidates and the one that it reached; None at the end."""
    if after.rank:
        return _next_runs(db, scope, after)
    return _next_skips(db, scope, after)


def _next_runs(db: sqlite3.Connection, scope: Scope, after: RunCursor) -> tuple[list[RunCursor], RunCursor | None]:
    index, seek, parts = _choose_index(scope, "runs_of_schedule", "runs_of_namespace", "runs_by_state")
    # Without the plus sign, SQLite compiles the statement again for each state, to consider the partial indexes.
    source, seek = f"runs INDEXED BY {index}", f"{seek} AND state = +:state AND run_id > :after"
    states = _states_to_search(db, scope)
    values = ({"part": part, "state": state, "after": after.id} for part in parts for state in states)
    keys = [run_id for (run_id,) in _read_slice(db, [IndexRange(source, seek, each) for each in values], ("run_id",))]
    wanted = {"states": json.dumps(scope.states), "jobs_since_ms": scope.jobs_since_ms}
    rows = db.execute(_RUNS, {"keys": json.dumps(keys), **wanted})
    candidates = sorted(RunCursor(0, 1, run_id) for (run_id,) in rows)
    if len(keys) == SLICE_ROWS:
        return candidates, RunCursor(0, 1, keys[-1])
    return candidates, _FIRST_SKIP if RunState.SKIPPED.value in scope.states else None


def _states_to_search(db: sqlite3.Connection, scope: Scope) -> Sequence[str]:
    """A run in any state may be resolved as done, and so leave a dependant's occurrence skipped without a record."""
    if RunState.SKIPPED.value in scope.states and db.execute(_ANY_DEPENDANT).fetchone():
        return DECISION_STATES
    return scope.states


def _next_skips(db: sqlite3.Connection, scope: Scope, after: RunCursor) -> tuple[list[RunCursor], RunCursor | None]:
    index, seek, parts = _choose_index(scope, "skips_of_schedule", "skips_of_namespace", "skips_by_time")
    source, seek = f"skips INDEXED BY {index}", f"{seek} AND last_ms >= :at AND (last_ms, schedule_id) > (:at, :id)"
    ranges = [IndexRange(source, seek, {"part": part, "at": after.at_ms, "id": after.id}) for part in parts]
    keys = _read_slice(db, ranges, ("last_ms", "schedule_id"))
    rows = db.execute(_SKIPS, {"keys": json.dumps(keys)})
    candidates = sorted(RunCursor(last_ms, 0, schedule_id) for last_ms, schedule_id in rows)
    return candidates, RunCursor(keys[-1][0], 0, keys[-1][1]) if len(keys) == SLICE_ROWS else None


def _choose_index(scope: Scope, of_schedule: str, of_namespace: str, of_all: str) -> tuple[str, str, Collection[str]]:
    """Return an index, the condition that selects one part of it, and the parts to read."""
    if scope.schedule_ids is not None:
        return of_schedule, "schedule_id = :part", scope.schedule_ids
    if scope.namespaces is not None:
        return of_namespace, "namespace = :part", scope.namespaces
    return of_all, "TRUE", [""]


def _read_slice(db: sqlite3.Connection, ranges: Sequence[IndexRange], columns: Sequence[str]) -> list[Key]:
    with reading_keys(db, Scan(ranges, is_ordered=True), columns, descending=False) as keys:
        return list(islice(keys, SLICE_ROWS))


def was_lost(db: sqlite3.Connection, run_id: str) -> bool:
    """Return whether a run has ever had an attempt whose outcome was unknown."""
    return bool(db.execute(f"SELECT {_WAS_LOST.format('?')}", (run_id,)).fetchone()[0])


def lost_runs_before(db: sqlite3.Connection, schedule_id: str, at_ms: int) -> list[str]:
    """Return the IDs of the lost runs among the last few of a schedule that were due by a time."""
    before = RunCursor(at_ms + 1, 0, "").first_run_id
    values = {"id": schedule_id, "states": _LAUNCHED_STATES, "before": before, "limit": _MAX_SUSPECTS}
    return [run_id for (run_id,) in db.execute(_LOST_BEFORE, values)]
