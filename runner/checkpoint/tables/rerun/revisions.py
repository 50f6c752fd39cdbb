"""Finds the revisions that last changed a schedule's work, for `apply.rerun.marks`. Each is 0 if nothing did."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec import json

from fencepost.models.outstanding.resolutions import DONE
from fencepost.runner.checkpoint.records import BACKFILLED
from fencepost.runner.checkpoint.tables.rerun.nearby_runs import MAX_SUMMARIES
from fencepost.runner.checkpoint.tables.schema import RUN_CHANGED

_MANUAL_RUNS: Final = "FROM runs INDEXED BY runs_manual_by_change WHERE schedule_id = :id AND trigger_id IS NOT NULL"
_MANUAL: Final = f"SELECT {RUN_CHANGED} {_MANUAL_RUNS} AND bulk_key IS :key ORDER BY {RUN_CHANGED} DESC LIMIT 1"
_NEXT_BULK_KEY: Final = f"SELECT bulk_key {_MANUAL_RUNS} AND bulk_key > :key ORDER BY bulk_key LIMIT 1"
_RUNS_WITHIN: Final = "FROM runs WHERE schedule_id = :id AND scheduled_for_ms BETWEEN :first AND :last"
# A backfill leaves an ordinary run alone, so the progress of one that it already knew of does not concern it.
_STARTED: Final = f"""
    SELECT MAX(IIF(state = 'Skipped' OR backlog IN {BACKFILLED}, revision, created_revision)) {_RUNS_WITHIN}"""
_RESOLVED: Final = f"""
    SELECT MAX(resolved_revision) FROM (
        SELECT resolved_revision {_RUNS_WITHIN}
        UNION ALL SELECT resolved_revision FROM skips INDEXED BY skips_once_resolved
        WHERE schedule_id = :id AND resolved_revision IS NOT NULL AND last_ms >= :first AND first_ms <= :last)"""
# The occurrence before a manual run, and one more. With all of them, a frequent schedule would outdate every mark.
_COUNTED_SUCCESSES: Final = 2
_FIRST_SUCCESSES: Final = f"""
    SELECT MAX(changed) FROM (
        SELECT changed FROM (
            SELECT {RUN_CHANGED} AS changed, scheduled_for_ms, state, resolution
            FROM runs WHERE schedule_id = :id AND scheduled_for_ms >= :since
            ORDER BY scheduled_for_ms LIMIT {MAX_SUMMARIES}
        ) WHERE state = 'Succeeded' OR json_extract(resolution, '$.outcome') IS '{DONE}'
        ORDER BY scheduled_for_ms LIMIT {_COUNTED_SUCCESSES})"""
_OF_RUNS: Final = f"SELECT MAX({RUN_CHANGED}) FROM runs WHERE run_id IN (SELECT value FROM json_each(:keys))"
_OF_SKIPS: Final = """
    SELECT MAX(resolved_revision) FROM skips
    WHERE schedule_id = :id AND first_ms IN (SELECT value FROM json_each(:keys))"""
_DELETED: Final = """
    SELECT IFNULL(pruned_revision, 0), IFNULL(forgotten_revision, 0) FROM schedules WHERE schedule_id = ?"""
_RECORD_DELETED: Final = """
    UPDATE schedules
    SET pruned_revision = MAX(IFNULL(pruned_revision, 0), ?), forgotten_revision = MAX(IFNULL(forgotten_revision, 0), ?)
    WHERE schedule_id = ?"""


class Deleted(NamedTuple):
    """The latest changes among a schedule's records that no longer exist.

    Attributes:
        pruned: of occurrences that retention deleted. It concerns only the times that count as pruned.
        forgotten: of any other record, such as a manual run. It concerns all of the schedule's work.
    """

    pruned: int = 0
    forgotten: int = 0


def of_manual_runs(db: sqlite3.Connection, schedule_id: str, bulk_key: str | None) -> int:
    """Return the latest change of any manual run, except those that the bulk rerun with this key has reopened."""
    # One seek for each key. A search in order of change would pass over every run that this bulk rerun has reopened.
    others = [key for key in _bulk_keys(db, schedule_id) if key != bulk_key]
    return max(_read(db, _MANUAL, id=schedule_id, key=key) for key in (None, *others))


def _bulk_keys(db: sqlite3.Connection, schedule_id: str) -> Iterator[str]:
    key = ""
    while row := db.execute(_NEXT_BULK_KEY, {"id": schedule_id, "key": key}).fetchone():
        (key,) = row
        yield key


def of_starts(db: sqlite3.Connection, schedule_id: str, first_ms: int, last_ms: int) -> int:
    """Return when an occurrence in an inclusive span last got a run, or its backfill or rerun last changed."""
    return _read(db, _STARTED, id=schedule_id, first=first_ms, last=last_ms)


def of_resolutions(db: sqlite3.Connection, schedule_id: str, first_ms: int, last_ms: int) -> int:
    """Return when a resolution in an inclusive span was last stored or removed."""
    return _read(db, _RESOLVED, id=schedule_id, first=first_ms, last=last_ms)


def of_first_successes(db: sqlite3.Connection, schedule_id: str, since_ms: int) -> int:
    """Return the latest change of the first occurrences from a time on that succeeded or are resolved as done."""
    return _read(db, _FIRST_SUCCESSES, id=schedule_id, since=since_ms)


def of_runs(db: sqlite3.Connection, run_ids: Sequence[str]) -> int:
    return _read(db, _OF_RUNS, keys=json.encode(run_ids).decode()) if run_ids else 0


def of_skips(db: sqlite3.Connection, schedule_id: str, firsts_ms: Sequence[int]) -> int:
    return _read(db, _OF_SKIPS, id=schedule_id, keys=json.encode(firsts_ms).decode()) if firsts_ms else 0


def of_deleted(db: sqlite3.Connection, schedule_id: str) -> Deleted:
    return Deleted(*db.execute(_DELETED, (schedule_id,)).fetchone())


def record_deleted(db: sqlite3.Connection, schedule_id: str, deleted: Deleted) -> None:
    """Keep the revisions of records that are being deleted, or an outdated mark would become valid again."""
    if any(deleted):
        db.execute(_RECORD_DELETED, (*deleted, schedule_id))


def _read(db: sqlite3.Connection, query: str, **values: object) -> int:
    row: tuple[int | None] | None = db.execute(query, values).fetchone()
    return 0 if row is None or row[0] is None else row[0]
