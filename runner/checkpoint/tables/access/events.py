"""The audit log, which is stored in `events` and `routine_events`, and the facts of its events."""

# ruff: noqa: S608 -- every statement is built from constants; values are always bound

import sqlite3
from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.legacy import legacy_text
from fencepost.runner.checkpoint.records import Event, Run, Schedule
from fencepost.runner.checkpoint.tables.access.routine_events import DECODED, OF_RUN, run_key
from fencepost.runner.checkpoint.tables.change_events import CHANGES, PARTLY_DONE_NOTES
from fencepost.runner.checkpoint.tables.schema import EXPIRING, FACT_NAME

RETENTION_MS: Final = 400 * 86_400_000
"""For events that belong to no run: a year, and time for its audit."""

# Every run has a claim and a permit, so their events store no fact: the attempt's row already has the fields.
_SELECT: Final = """
    SELECT revision, ordinal, at_ms, actor, run_id, attempt, op, from_state, to_state, run_state, why, evidence,
        IIF(op != 'claim' AND op != 'admit', fact, (
            SELECT IIF(
                op = 'claim',
                json_object('code', 'claimed', 'worker', IFNULL(json_extract(adopted_from, '$.worker'), worker),
                    'incarnation', IFNULL(json_extract(adopted_from, '$.incarnation'), incarnation)),
                json_object('code', 'permitted', 'token', token)
            ) FROM attempts WHERE attempts.run_id = events.run_id AND n = events.attempt
        ))
"""
SELECT_EVENTS: Final = f"{_SELECT} FROM events"
SELECT_ROUTINE_EVENTS: Final = f"{_SELECT} FROM {DECODED} AS events"

_COLUMNS: Final = ", ".join(Event.__struct_fields__)
ALL_EVENTS: Final = f"(SELECT {_COLUMNS} FROM events UNION ALL SELECT {_COLUMNS} FROM {DECODED})"
"""SQL: a subquery for the rows of both tables. Only its revision and ordinal are indexed."""

_PAUSES: Final = f"{SELECT_EVENTS} INDEXED BY events_of_pauses WHERE op = 'disable' AND {FACT_NAME} = ? ORDER BY revision DESC LIMIT 5"
_LAST_FREEZE: Final = "SELECT MAX(revision) FROM events INDEXED BY events_of_freezes WHERE op = 'freeze'"
_LAST_HOLD: Final = (
    f"SELECT revision FROM events INDEXED BY events_of_pauses WHERE op = 'disable' AND {FACT_NAME} = :name"
    " AND json_extract(fact, '$.reason') = 'hold' ORDER BY revision DESC LIMIT 1"
)
_CHANGES: Final = f"SELECT at_ms FROM events INDEXED BY events_of_changes WHERE {CHANGES}"
_RELEASES: Final = (
    f"{_CHANGES} AND op = 'unfreeze' AND revision >= ({_LAST_FREEZE}) ORDER BY revision LIMIT 1",
    f"{_CHANGES} AND op = 'enable' AND {FACT_NAME} = :name AND revision >= ({_LAST_HOLD}) ORDER BY revision LIMIT 1",
)
_DELETE: Final = "DELETE FROM events WHERE run_id IN (SELECT value FROM json_each(?))"
_DELETE_ROUTINE: Final = (
    "DELETE FROM routine_events WHERE (run_high, run_low) IN"
    " (SELECT json_extract(value, '$[0]'), json_extract(value, '$[1]') FROM json_each(?))"
)
_DELETE_EXPIRED: Final = (
    "DELETE FROM events WHERE (revision, ordinal) IN (SELECT revision, ordinal FROM events INDEXED BY events_expiring"
    f" WHERE {EXPIRING} AND at_ms < ? AND revision IS NOT (SELECT MAX(revision) FROM events WHERE op = 'backup')"
    " ORDER BY at_ms, revision, ordinal LIMIT ?)"
)

_encoder = msgspec.json.Encoder(order="sorted")  # the bytes must not depend on the order of the class's fields
_decoder = msgspec.json.Decoder(Fact)


def encode_fact(fact: Fact) -> str:
    """Return a fact as JSON text for an event's `fact` column."""
    return _encoder.encode(fact).decode()


def fact_of(event: Event) -> Fact | None:
    """Return an audit event's structured details, decoded or parsed from version 1 text; None if it has none."""
    if event.fact is None:
        return legacy_text.parse_event(event.op, event.why, event.evidence)
    return _decoder.decode(event.fact)


def pause_event(db: sqlite3.Connection, row: Schedule) -> Event | None:
    """Return the request behind a schedule's current pause: the latest that gave a reason, or else the latest."""
    names = (f"{row.spec.namespace}/{name}" for name in (row.spec.name, *row.earlier_names))
    found = [Event(*each) for name in names for each in db.execute(_PAUSES, (name,))]
    current = [each for each in found if row.paused_ms is not None and each.at_ms >= row.paused_ms]
    return max(current, key=lambda each: (each.evidence is not None, each.revision), default=None)


def last_release_ms(db: sqlite3.Connection, qualified_name: str) -> int:
    """Return when the latest freeze or the latest hold of a schedule ended, whichever is later; 0 if neither has."""
    return max((at_ms for query in _RELEASES for (at_ms,) in db.execute(query, {"name": qualified_name})), default=0)


def count_pruned_by_key(db: sqlite3.Connection, *, since_ms: int) -> dict[str | None, int]:
    """Return how many definitions were pruned since this time, by the idempotency key of their apply."""
    counts = (
        "SELECT json_extract(fact, '$.key'), COUNT(*) FROM events INDEXED BY events_of_deletions"
        " WHERE op = 'delete' AND at_ms >= ? AND json_extract(fact, '$.reason') = 'pruned' GROUP BY 1"
    )
    return dict(db.execute(counts, (since_ms,)))


def delete_of_runs(db: sqlite3.Connection, run_ids: Sequence[str]) -> None:
    """Delete all events of these runs."""
    keys = [key for key in map(run_key, run_ids) if key is not None]
    db.execute(_DELETE, (_encoder.encode(run_ids).decode(),))
    db.execute(_DELETE_ROUTINE, (_encoder.encode(keys).decode(),))


def delete_expired(db: sqlite3.Connection, now_ms: int, limit: int) -> int:
    """Delete the oldest events past `RETENTION_MS`, except that of the last backup, and return how many."""
    return db.execute(_DELETE_EXPIRED, (now_ms - RETENTION_MS, limit)).rowcount


def delete_of_attempt(db: sqlite3.Connection, run_id: str, attempt: int) -> None:
    db.execute("DELETE FROM events WHERE run_id = ? AND attempt = ?", (run_id, attempt))
    if (key := run_key(run_id)) is not None:
        db.execute(f"DELETE FROM routine_events WHERE {OF_RUN} AND attempt = ?", (*key, attempt))


def newest_of_attempt_ms(db: sqlite3.Connection, run_id: str, attempt: int) -> int | None:
    """Return the time of an attempt's latest event; None if it has none."""
    newest = (
        "SELECT MAX(at_ms) FROM (SELECT at_ms FROM events WHERE run_id = ? AND attempt = ?"
        f" UNION ALL SELECT at_ms FROM {DECODED} WHERE {OF_RUN} AND attempt = ?)"
    )
    at_ms: int | None = db.execute(newest, (run_id, attempt, *(run_key(run_id) or (None, None)), attempt)).fetchone()[0]
    return at_ms


def time_at_or_before(db: sqlite3.Connection, revision: int) -> int | None:
    """Return the time of the last retained event up to a revision, apart from the routine steps of runs."""
    row = db.execute(
        "SELECT at_ms FROM events WHERE revision <= ? ORDER BY revision DESC LIMIT 1", (revision,)
    ).fetchone()
    return None if row is None else int(row[0])


def has_event(db: sqlite3.Connection, event: Event) -> bool:
    """Return whether the audit log holds this exact event. Works on older files, which lack tables and columns."""
    is_split = db.execute("SELECT 1 FROM sqlite_schema WHERE name = 'routine_events'").fetchone()
    at_cursor = f"SELECT * FROM {ALL_EVENTS if is_split else 'events'} WHERE revision = ? AND ordinal = ?"
    stored = replace(event, fact=None) if event.op in {"claim", "admit"} else event  # their facts are derived
    return [Event(*row) for row in db.execute(at_cursor, (event.revision, event.ordinal))] == [stored]


def is_partly_done(db: sqlite3.Connection, run: Run) -> bool:
    """Return whether a person has reported that some of a run's work was done."""
    if run.resolved_revision is None:  # the report sets it, so lists need no query for most runs
        return False
    query = (
        f"SELECT 1 FROM events INDEXED BY events_of_run WHERE run_id = ? AND run_id IS NOT NULL AND {PARTLY_DONE_NOTES}"
    )
    return db.execute(query, (run.run_id,)).fetchone() is not None


def requested_ms(db: sqlite3.Connection, run: Run) -> int:
    """Return when a run was last asked for: its rerun, redelivery or backfill, or else its creation."""
    query = (
        "SELECT MAX(at_ms) FROM events INDEXED BY events_of_run WHERE run_id = ? AND run_id IS NOT NULL"
        " AND op IN ('rerun', 'redeliver', 'backfill', 'after')"
    )
    return db.execute(query, (run.run_id,)).fetchone()[0] or run.created_ms
