"""Queries the runs that a restore left without a result."""

# ruff: noqa: S608 -- statements are built from this package's constants

import json
import sqlite3
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from fencepost.runner.checkpoint.states.completion import may_be_complete
from fencepost.runner.checkpoint.states.evidence import ALIVE
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from fencepost.runner.checkpoint.states.resolution import result_outside_attempts
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.attestable import RUN_NAMESPACE, Namespaces
from fencepost.runner.checkpoint.tables.schema import ATTESTABLE, RESTORES, SPEC_NOT_IDEMPOTENT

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
"""SQL: the condition `restored_runs` counts the run."""

_IS_REPEATABLE: Final = (
    "runs.idempotent IS 1 AND NOT runs.cancelled AND NOT runs.closed"
    f" AND (SELECT deleted_ms IS NULL AND NOT ({SPEC_NOT_IDEMPOTENT}) FROM schedules WHERE schedule_id = runs.schedule_id)"
)
# Most restored runs have only failures and a placeholder whose one line of evidence is its attestation. Loading their
# attempts would make every status ten times slower.
_MAY_HAVE_RESULT: Final = (
    f"lost_result IS NOT NULL OR EXISTS ({_HAS_ATTEMPT} AND attempts.state != 'Failed'"
    " AND (worker != '' OR result IS NOT NULL OR instr(evidence, char(10))))"
)
_ATTESTED: Final = f"SELECT run_id, namespace, schedule, {_IS_REPEATABLE}, {_MAY_HAVE_RESULT}"
_LISTED: Final = "(SELECT value FROM json_each(:listed))"
_ALL_ATTESTED: Final = (
    f"{_ATTESTED} FROM runs INDEXED BY runs_by_state"
    f" WHERE (:listed IS NULL OR namespace IN {_LISTED}) AND {AWAITS_DECISION} ORDER BY run_id"
)
_ATTESTED_AMONG: Final = (
    f"{_ATTESTED} FROM json_each(:listed) CROSS JOIN runs ON run_id = value WHERE {AWAITS_DECISION}"
)
_UNATTESTED: Final = (
    f"FROM attempts INDEXED BY attempts_attestable WHERE {ATTESTABLE} AND {PREDATES_RESTORE}"
    f" AND (:listed IS NULL OR {RUN_NAMESPACE} IN {_LISTED})"
)
_BACKUP_TIMES: Final = (
    "SELECT IFNULL(json_extract(fact, '$.generation'), 0), json_extract(fact, '$.backup_at')"
    f" FROM events INDEXED BY events_of_restores WHERE {RESTORES} ORDER BY revision"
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


def count_unattested(db: sqlite3.Connection, namespaces: Namespaces) -> int:
    count: int = db.execute(f"SELECT COUNT(*) {_UNATTESTED}", _listed(namespaces)).fetchone()[0]
    return count


def running(db: sqlite3.Connection, namespaces: Namespaces, polled_ids: set[str]) -> list[str]:
    """Return the IDs of the unattested runs that are among `polled_ids`, or were last reported alive."""
    rows = db.execute(f"SELECT run_id, last_word {_UNATTESTED}", _listed(namespaces))
    return sorted(run_id for run_id, status in rows if status == ALIVE or run_id in polled_ids)


def attested(db: sqlite3.Connection, namespaces: Namespaces) -> Iterator[AttestedRun]:
    """Yield the runs that await a decision, oldest first."""
    return _classify(db, db.execute(_ALL_ATTESTED, _listed(namespaces)))


def rerunnable_among(db: sqlite3.Connection, run_ids: Sequence[str]) -> set[str]:
    rows = db.execute(_ATTESTED_AMONG, _listed(run_ids))
    return {run.run_id for run in _classify(db, rows) if run.is_rerunnable}


def backup_time(db: sqlite3.Connection, run_ids: Sequence[str]) -> str | None:
    """Return the time of the first backup that restored one of these runs, or else of the last. None if unrecorded."""
    times: dict[int, str | None] = dict(db.execute(_BACKUP_TIMES))
    if len(times) > 1 and run_ids:
        (oldest,) = db.execute(_OLDEST_GENERATION, _listed(run_ids)).fetchone()
        return next((at for generation, at in times.items() if generation > oldest), None)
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
