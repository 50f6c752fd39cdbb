"""Dates a run by its latest failure, so that old work that fails now appears among the recent.

The counts of `history` and the lists of `selection` share this definition, and therefore agree. Work without a failure
keeps its due time, so that a success writes to no further index.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Collection
from typing import Final

from fencepost.runner.checkpoint.tables.schema import FAILED_ATTEMPT, LOST_ATTEMPT, UNSUCCESSFUL

UNSUCCESSFUL_STATES: Final = ("Failed", "Quiesced", "Cancelled", "Skipped")
"""Dated by the run's end."""
UNCERTAIN_STATES: Final = ("Unknown", "Cancelling")
"""Dated by the event that gave the run this state."""
RETRIED_STATES: Final = ("Pending", "Active", "Succeeded")
"""Dated by the latest failed or lost attempt, if there is one."""

_ATTEMPT_MS: Final = "IFNULL(attempts.ended_ms, attempts.claimed_ms)"
FAILURE_MS: Final = f"""CASE
    WHEN runs.state IN {UNSUCCESSFUL_STATES} THEN runs.ended_ms
    WHEN runs.state IN {UNCERTAIN_STATES} THEN (
        SELECT at_ms FROM events WHERE events.run_id = runs.run_id AND run_state = runs.state
        ORDER BY events.revision DESC, ordinal DESC LIMIT 1)
    ELSE (
        SELECT {_ATTEMPT_MS} FROM attempts
        WHERE attempts.run_id = runs.run_id AND ({FAILED_ATTEMPT} OR {LOST_ATTEMPT}) AND postponed IS NOT 1
        ORDER BY n DESC LIMIT 1)
    END"""
"""SQL: when a run last failed, or NULL. A task that postponed itself had no error."""
FAILURE_OR_DUE_MS: Final = f"COALESCE({FAILURE_MS}, triggered_ms, scheduled_for_ms)"

# Without the plus signs, SQLite compiles a statement again for each state.
UNSUCCESSFUL_RUNS: Final = (
    f"runs INDEXED BY runs_unsuccessful WHERE {UNSUCCESSFUL} AND namespace = :namespace AND state = +:state"
)
RUNS_IN_STATE: Final = "runs INDEXED BY runs_of_namespace WHERE namespace = :namespace AND state = +:state"
_ITS_RUN: Final = "CROSS JOIN runs ON runs.run_id = attempts.run_id"
_IS_LOST: Final = LOST_ATTEMPT.replace("state", "attempts.state")
ATTEMPTS_BY_TIME: Final = (
    (f"attempts INDEXED BY attempts_failed {_ITS_RUN} WHERE attempts.{FAILED_ATTEMPT}", "attempts.ended_ms"),
    (f"attempts INDEXED BY attempts_lost {_ITS_RUN} WHERE {_IS_LOST}", _ATTEMPT_MS),
)
"""The SQL after `FROM` for the failed attempts and for the lost ones, each with the time that orders its index."""


def find_candidates(
    db: sqlite3.Connection, namespaces: Collection[str], since_ms: int, until_ms: int, limit: int
) -> set[str] | None:
    """Return the IDs of the runs whose latest failure may be within these times; None if that takes `limit` rows."""
    within = "BETWEEN :since_ms AND :until_ms"
    searches = [(f"{source} AND {time} {within}", dict[str, str]()) for source, time in ATTEMPTS_BY_TIME]
    for namespace in namespaces:
        for state in (*UNSUCCESSFUL_STATES, *UNCERTAIN_STATES):
            source = RUNS_IN_STATE if state in UNCERTAIN_STATES else f"{UNSUCCESSFUL_RUNS} AND ended_ms {within}"
            searches.append((source, {"namespace": namespace, "state": state}))
    rows: list[tuple[str, str]] = []
    for source, scope in searches:
        values = {**scope, "since_ms": since_ms, "until_ms": until_ms, "left": limit - len(rows)}
        rows += db.execute(f"SELECT runs.run_id, runs.namespace FROM {source} LIMIT :left", values)
        if len(rows) == limit:
            return None
    return {run_id for run_id, namespace in rows if namespace in namespaces}
