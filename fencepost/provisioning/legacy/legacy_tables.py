"""Converts the checkpoint tables of release 0.0.1 to the current schema, at cluster version 1.

Columns are copied by name, so nullable columns and tables that later versions add need no change here. The text that
is parsed below was written by that release and cannot change any more.
"""

# ruff: noqa: S608 -- table and column names come from the current schema; values are bound

import re
import sqlite3
from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec

from fencepost.runner.checkpoint.apply.idempotency import RESULT_RETENTION_MS
from fencepost.runner.checkpoint.apply.schedules.write_schedules import NO_DIGEST
from fencepost.runner.checkpoint.states.evidence import ALIVE, GONE, SUCCEEDED
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.ledger.legacy import reports_live_processes
from fencepost.worker.protocol import CommandTarget
from fencepost.worker.protocol.frozen_target import digest_of, target_bytes, target_digest

Row = dict[str, Any]

_NO_EVENT: Final = (0, 0)  # revisions start at 1
_REPORT: Final = re.compile(r"\S+ (?:(?P<lost>lose cannot_tell)(?::|$)|finish (?P<result>\w+) exit_code=\S+?(?::|$))")
_ATTESTATION: Final = re.compile(r"\S+ attested by ")
_ATTEMPTS: Final = "SELECT attempts.*, runs.namespace FROM attempts LEFT JOIN runs USING (run_id)"
# Keys were per principal and are global now. The last use of a key keeps it; a repeat of another request under the
# same key is refused as `key_reused`, so it cannot take effect twice.
_OPERATIONS: Final = "SELECT key, digest, result, MAX(kept_from_ms) AS kept_from_ms FROM operations GROUP BY key"

_encode: Final = msgspec.json.Encoder(order="deterministic").encode


class TargetDigests:
    """Maps old target digests to new ones. Every digest changes, because the hashed JSON has gained fields."""

    def __init__(self) -> None:
        self._digests = {NO_DIGEST: NO_DIGEST}

    def add(self, target: CommandTarget) -> None:
        """Register a target under the digest that release 0.0.1 computed for it."""
        fields = {
            "argv": target.argv,
            "env": dict(sorted(target.env.items())),
            "cwd": target.cwd,
            "timeout_ms": target.timeout_ms,
        }
        self._digests[digest_of(msgspec.json.encode(fields))] = target_digest(target)

    def convert(self, digest: str) -> str:
        """Map an old target digest to its new one. Raises ValueError if it is unknown, so damage is never run."""
        if digest not in self._digests:
            raise ValueError(f"no stored target matches digest {digest}")
        return self._digests[digest]


def convert_spec(spec: Row) -> Row:
    """Return a legacy schedule definition with its target tagged as a command and without `delivery_deadline_s`."""
    kept = {name: value for name, value in spec.items() if name != "delivery_deadline_s"}
    return kept | {"target": {"kind": "command", **spec["target"]}}


def convert_tables(old: sqlite3.Connection, new: sqlite3.Connection, digests: TargetDigests) -> None:
    """Convert the rows of release 0.0.1 into newly created tables, inside the caller's transaction.

    Every stored target is also added to `digests`.

    Raises:
        sqlite3.Error, ValueError, KeyError, TypeError: the old tables are damaged, or the new ones cannot be written.
    """

    def copy_table(table: str, changes: Callable[[Row], Row] = lambda _: {}, query: str | None = None) -> None:
        """Replace the new table's rows with the old table's, or `query`'s, overriding columns with `changes(row)`."""
        new.execute(f"DELETE FROM {table}")
        _insert(new, table, (row | changes(row) for row in _rows(old, query or f"SELECT * FROM {table}")))

    def convert_digest(row: Row) -> Row:
        """Return the column override that converts the row's target digest to the current format."""
        return {"digest": digests.convert(row["digest"])}

    skip_events = _skip_events(old)
    # That release pruned request keys by age without recording how far.
    copy_table("head", lambda row: {"forgotten_ms": max(row["now_ms"] - RESULT_RETENTION_MS, 0)})
    copy_table("payloads", lambda row: _convert_payload(row, digests))
    copy_table("schedules", lambda row: convert_digest(row) | _convert_schedule(row))
    copy_table("runs", convert_digest)
    copy_table("attempts", lambda row: convert_digest(row) | _new_attempt_columns(row), _ATTEMPTS)
    copy_table("skips", lambda row: _skip_event_columns(row, skip_events))
    copy_table("operations", query=_OPERATIONS)
    for table in ("pools", "retired", "events", "tallies"):  # tallies after skips, whose triggers write to it
        copy_table(table)
    new.execute(
        "UPDATE schedules SET kept_runs ="
        " (SELECT COUNT(scheduled_for_ms) FROM runs WHERE runs.schedule_id = schedules.schedule_id)"
    )


def _rows(db: sqlite3.Connection, query: str) -> Iterator[Row]:
    """Run the query and return its rows lazily, as dicts keyed by column name."""
    cursor = db.execute(query)
    names = [column[0] for column in cursor.description]
    return (dict(zip(names, values, strict=True)) for values in cursor)


def _insert(db: sqlite3.Connection, table: str, rows: Iterator[Row]) -> None:
    """Insert the rows, dropping keys that are not columns of the table."""
    first = next(rows, None)
    if first is None:
        return
    names = [name for (name,) in db.execute("SELECT name FROM pragma_table_info(?)", (table,)) if name in first]
    statement = f"INSERT INTO {table} ({', '.join(names)}) VALUES ({', '.join(f':{name}' for name in names)})"
    db.execute(statement, first)
    db.executemany(statement, rows)


def _convert_payload(row: Row, digests: TargetDigests) -> Row:
    """Return a payload row in the current format, and add its target to `digests`."""
    target = msgspec.json.decode(row["target"], type=CommandTarget)
    digests.add(target)
    return {"digest": digests.convert(row["digest"]), "target": target_bytes(target)}


def _convert_schedule(row: Row) -> Row:
    return {"spec": _encode(msgspec.convert(convert_spec(msgspec.json.decode(row["spec"], type=Row)), ScheduleSpec))}


def _new_attempt_columns(row: Row) -> Row:
    """Return the values that a legacy attempt row lacks: not released, kind `command`, and its last worker report."""
    return {"released": 0, "kind": "command", "last_word": _last_worker_report(row["evidence"])}


def _last_worker_report(evidence: str) -> str | None:
    """Return ALIVE, GONE or SUCCEEDED for the last worker report or attestation in the evidence; else None."""
    for line in reversed(evidence.split("\n")):
        if _ATTESTATION.match(line):
            return GONE
        if report := _REPORT.match(line):
            if report["lost"]:
                return ALIVE if reports_live_processes(line) else GONE
            return SUCCEEDED if report["result"] == "Succeeded" else GONE
    return None


def _skip_events(db: sqlite3.Connection) -> dict[str, tuple[int, int]]:
    """Map each skip range, as `REASON NAMESPACE/NAME FIRST`, to the revision and ordinal of its audit event."""
    query = "SELECT why, revision, ordinal FROM events WHERE run_id IS NULL AND op = 'materialise'"
    return {" ".join(str(why).split()[:3]): (revision, ordinal) for why, revision, ordinal in db.execute(query)}


def _skip_event_columns(row: Row, events: dict[str, tuple[int, int]]) -> Row:
    """Return the columns that link a skip range to its audit event, if any, so that retention prunes both."""
    first = format_timestamp(row["first_ms"]).replace("000Z", "Z")  # that release wrote three fractional digits
    revision, ordinal = events.get(f"{row['reason']} {row['namespace']}/{row['schedule']} {first}", _NO_EVENT)
    return {"line_revision": revision, "line_ordinal": ordinal}
