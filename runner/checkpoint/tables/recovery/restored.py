"""Queries the runs that a restore left without a result."""

# ruff: noqa: S608 -- statements are built from this package's constants

import json
import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from fencepost.runner.checkpoint.states.completion import may_be_complete
from fencepost.runner.checkpoint.states.evidence import ALIVE
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from fencepost.runner.checkpoint.states.resolution import result_outside_attempts
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.recovery.attestable import IN_SLICE, RUN_NAMESPACE, Namespaces
from fencepost.runner.checkpoint.tables.schema import ATTESTABLE, RESTORES, RUN_SCHEDULE, SPEC_NOT_IDEMPOTENT

_HAS_ATTEMPT: Final = "SELECT 1 FROM attempts WHERE attempts.run_id = runs.run_id"
_RERUN_WAS_GIVEN_UP: Final = (
    "(runs.closed OR runs.cancelled) AND NOT EXISTS (SELECT 1 FROM attempts AS later"
    " WHERE later.run_id = runs.run_id AND later.n > attempts.n AND later.state != 'NotLaunched')"
)
AWAITS_DECISION: Final = (
    "runs.state = 'Quiesced' AND runs.resolution IS NULL"
    f" AND EXISTS ({_HAS_ATTEMPT} AND attempts.reason = '{RESTORED}'"
    f" AND (n > runs.reopened_after OR ({_RERUN_WAS_GIVEN_UP})))"
)
"""SQL: the run was unfinished at a restore, is attested, and has been neither rerun nor resolved since.

A rerun that was withdrawn, cancelled or superseded before it launched does not count.
"""
PREDATES_RESTORE: Final = "attempts.generation < (SELECT generation FROM head)"
IS_RESTORED: Final = f"(({AWAITS_DECISION}) OR EXISTS ({_HAS_ATTEMPT} AND {ATTESTABLE} AND {PREDATES_RESTORE}))"
"""SQL: a restore left the run without a result."""

_IS_REPEATABLE: Final = (
    "runs.idempotent IS 1 AND NOT runs.cancelled AND NOT runs.closed"
    f" AND (SELECT deleted_ms IS NULL AND NOT ({SPEC_NOT_IDEMPOTENT}) FROM schedules WHERE schedule_id = runs.schedule_id)"
)
# Most restored runs have only failures and a placeholder whose one line of evidence is its attestation. Loading their
# attempts would make the count ten times slower.
_MAY_HAVE_RESULT: Final = (
    f"lost_result IS NOT NULL OR EXISTS ({_HAS_ATTEMPT} AND attempts.state != 'Failed'"
    " AND (worker != '' OR result IS NOT NULL OR instr(evidence, char(10))))"
)
_ATTESTED: Final = f"SELECT run_id, namespace, {RUN_SCHEDULE}, {_IS_REPEATABLE}, {_MAY_HAVE_RESULT}"
_LISTED: Final = "(SELECT value FROM json_each(:listed))"
_NEXT_QUIESCED: Final = (
    "SELECT run_id FROM runs INDEXED BY runs_by_state WHERE state = 'Quiesced' AND run_id > ? ORDER BY run_id LIMIT ?"
)
_ATTESTED_AMONG: Final = (
    f"{_ATTESTED} FROM json_each(:listed) CROSS JOIN runs ON run_id = value WHERE {AWAITS_DECISION}"
)
_UNATTESTED: Final = (
    f"SELECT run_id, last_word IS '{ALIVE}' {IN_SLICE} AND {PREDATES_RESTORE}"
    f" AND (:listed IS NULL OR {RUN_NAMESPACE} IN {_LISTED})"
)
_BACKUP_TIMES: Final = (
    "SELECT IFNULL(json_extract(fact, '$.generation'), 0), json_extract(fact, '$.backup_at')"
    f" FROM events INDEXED BY events_of_restores WHERE {RESTORES} ORDER BY revision"
)
_LOST_HISTORIES: Final = (
    "SELECT json_extract(fact, '$.backup_at'), at_ms FROM events INDEXED BY events_of_restores"
    f" WHERE {RESTORES} AND to_state LIKE 'generation %' ORDER BY revision"
)
_OLDEST_GENERATION: Final = (
    "SELECT MIN((SELECT MAX(generation) FROM attempts WHERE run_id = value)) FROM json_each(:listed)"
)


class AttestedRun(NamedTuple):
    """A run that `AWAITS_DECISION`.

    Attributes:
        is_rerunnable: it is idempotent, was not cancelled, withdrawn or deleted, and has reported no success.
    """

    run_id: str
    namespace: str
    schedule: str
    is_rerunnable: bool


def is_restored(db: sqlite3.Connection, run_id: str) -> bool:
    return db.execute(f"SELECT 1 FROM runs WHERE run_id = ? AND {IS_RESTORED}", (run_id,)).fetchone() is not None


def unattested_in(
    db: sqlite3.Connection, bounds: Mapping[str, object], namespaces: Namespaces
) -> list[tuple[str, int]]:
    """Return the run ID of each unattested attempt in a slice, and whether it was last reported alive."""
    return db.execute(_UNATTESTED, {**bounds, **_listed(namespaces)}).fetchall()


def quiesced_ids(db: sqlite3.Connection, after: str, limit: int) -> list[str]:
    """Return the next runs that may await a decision, oldest first."""
    return [run_id for (run_id,) in db.execute(_NEXT_QUIESCED, (after, limit))]


def attested_among(db: sqlite3.Connection, run_ids: Sequence[str]) -> Iterator[AttestedRun]:
    """Yield those of these runs that await a decision, in the same order."""
    return _classify(db, db.execute(_ATTESTED_AMONG, _listed(run_ids)))


def rerunnable_among(db: sqlite3.Connection, run_ids: Sequence[str]) -> set[str]:
    return {run.run_id for run in attested_among(db, run_ids) if run.is_rerunnable}


def oldest_generation(db: sqlite3.Connection, run_ids: Sequence[str]) -> int:
    """Return the earliest generation in which one of these runs had its last attempt."""
    generation: int = db.execute(_OLDEST_GENERATION, _listed(run_ids)).fetchone()[0]
    return generation


def lost_histories(db: sqlite3.Connection) -> list[tuple[str | None, int]]:
    """Return the time of each restore's backup, if it is recorded, and that of the restore. The oldest comes first."""
    return db.execute(_LOST_HISTORIES).fetchall()


def backup_time(db: sqlite3.Connection, generation: int | None) -> str | None:
    """Return the time of the first backup that was restored after a generation, or else of the last. None if unrecorded."""
    times: dict[int, str | None] = dict(db.execute(_BACKUP_TIMES))
    if len(times) > 1 and generation is not None:
        return next((at for later, at in times.items() if later > generation), None)
    return times[max(times)] if times else None


def _listed(names: Namespaces) -> dict[str, str | None]:
    return {"listed": None if names is None else json.dumps(list(names))}


def _classify(db: sqlite3.Connection, rows: sqlite3.Cursor) -> Iterator[AttestedRun]:
    for run_id, namespace, schedule, is_repeatable, may_have_result in rows:
        is_rerunnable = bool(is_repeatable)
        if is_rerunnable and may_have_result:
            is_rerunnable = not _has_reported_success(db, run_id)
        yield AttestedRun(run_id, namespace, schedule, is_rerunnable)


def _has_reported_success(db: sqlite3.Connection, run_id: str) -> bool:
    run = queries.run(db, run_id)
    assert run is not None, "it was listed a moment ago"
    return may_be_complete(queries.attempts(db, run_id), result_outside_attempts(run))
