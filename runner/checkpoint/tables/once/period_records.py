"""Stores who holds the periods of each `once`. The rows are not cached, so no access needs a flush.

A search starts at its first date and passes the later records of one `id`, whose number `apply.once.retention` bounds.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Final

from msgspec.structs import astuple

from fencepost.runner.checkpoint.states.once import PeriodRecord, Result
from fencepost.runner.checkpoint.tables.batch_writes import execute_for_rows
from fencepost.runner.checkpoint.tables.schema import AWAITS_SKIP, REVOCABLE
from fencepost.runner.local_dates import Dates

Success = tuple[str, str, str, str, str, int, int, int]
"""Namespace, `id`, day, `ref`, schedule ID, `at_ms`, `is_scheduled` and `is_forced` of a Succeeded run."""

_COLUMNS: Final = ", ".join(PeriodRecord.__struct_fields__)
_PLACEHOLDERS: Final = ", ".join("?" * len(PeriodRecord.__struct_fields__))
_OF_ID: Final = "namespace = ? AND once_id = ?"
_BY_KEY: Final = f"{_OF_ID} AND last_day = ? AND ref = ?"
_OF_SCHEDULE: Final = f"period_records INDEXED BY period_records_of_schedule WHERE {REVOCABLE} AND schedule_id = ?"

_PUT: Final = f"INSERT OR REPLACE INTO period_records ({_COLUMNS}) VALUES ({_PLACEHOLDERS})"
_ADD_SUCCESSES: Final = f"""
    INSERT OR IGNORE INTO period_records ({_COLUMNS})
    SELECT column1, column2, column3, column4, column3, 'launched', 'succeeded', column5, column6, column6, column7, NULL,
        column8, NULL, NULL
    FROM (VALUES {{rows}})"""
_WITHIN: Final = (
    f"SELECT {_COLUMNS} FROM period_records WHERE {_OF_ID} AND last_day >= ? AND first_day <= ? ORDER BY last_day, ref"
)
_ANY: Final = f"SELECT 1 FROM period_records WHERE {_OF_ID} AND last_day >= ? AND first_day <= ? LIMIT 1"
_SKIPPED_RUNS: Final = (
    f"SELECT ref FROM period_records WHERE {_OF_ID} AND last_day >= ? AND first_day <= ? AND role = 'skipped'"
    " ORDER BY last_day, ref"
)
_SET_SUCCEEDED_IF_ALONE: Final = """
    UPDATE period_records SET result = 'succeeded'
    WHERE namespace = :namespace AND once_id = :id AND last_day = :day AND ref = :ref
    AND NOT EXISTS (
        SELECT 1 FROM period_records
        WHERE namespace = :namespace AND once_id = :id AND last_day >= :first AND first_day <= :last AND ref != :ref
    )"""
_NEWEST: Final = f"SELECT {_COLUMNS} FROM period_records WHERE {_OF_ID} ORDER BY last_day DESC, ref DESC LIMIT ?"
_RANGES: Final = (
    f"SELECT {_COLUMNS} FROM {_OF_SCHEDULE} AND until_ms >= ? AND at_ms <= ? AND ref GLOB '~*'"
    " ORDER BY until_ms, once_id, ref"
)
_RESOLUTIONS: Final = (
    f"SELECT {_COLUMNS} FROM {_OF_SCHEDULE} AND ref GLOB '~period/*' ORDER BY until_ms, once_id, last_day, ref"
)
_TO_CHECK: Final = f"FROM period_records INDEXED BY period_records_to_check WHERE {AWAITS_SKIP} AND check_ms <= ?"
_ANY_TO_CHECK: Final = f"SELECT 1 {_TO_CHECK} LIMIT 1"
_FIRST_TO_CHECK: Final = f"SELECT {_COLUMNS} {_TO_CHECK} ORDER BY check_ms, namespace, once_id, last_day, ref LIMIT ?"
_OLD_WITHOUT_RUN: Final = f"""
    SELECT {_COLUMNS} FROM (
        SELECT * FROM period_records WHERE {_OF_ID} ORDER BY last_day DESC, ref DESC LIMIT -1 OFFSET ?
    ) WHERE NOT EXISTS (SELECT 1 FROM runs WHERE run_id = substr(ref, 1, instr(ref, '/') - 1)) ORDER BY last_day, ref LIMIT ?"""


@lru_cache(maxsize=256)  # the runs of a burst share their period
def stored_days(dates: Dates) -> tuple[str, str]:
    """Return the `first_day` and `last_day` of these dates."""
    return dates.first.isoformat(), dates.last.isoformat()


def within(db: sqlite3.Connection, namespace: str, once_id: str, dates: Dates) -> list[PeriodRecord]:
    """Return the records that overlap these dates, oldest first."""
    values = (namespace, once_id, *stored_days(dates))
    return [PeriodRecord(*row) for row in db.execute(_WITHIN, values)]


def has_any(db: sqlite3.Connection, namespace: str, once_id: str, dates: Dates) -> bool:
    values = (namespace, once_id, *stored_days(dates))
    return db.execute(_ANY, values).fetchone() is not None


def skipped_run_ids(db: sqlite3.Connection, namespace: str, once_id: str, dates: Dates) -> list[str]:
    """Return the skipped runs whose periods overlap these dates. Some may have been pruned."""
    values = (namespace, once_id, *stored_days(dates))
    return [ref.partition("/")[0] for (ref,) in db.execute(_SKIPPED_RUNS, values)]


def newest(db: sqlite3.Connection, namespace: str, once_id: str, limit: int) -> list[PeriodRecord]:
    """Return the latest records of an `id`, newest first."""
    return [PeriodRecord(*row) for row in db.execute(_NEWEST, (namespace, once_id, limit))]


def has_due_check(db: sqlite3.Connection, now_ms: int) -> bool:
    return db.execute(_ANY_TO_CHECK, (now_ms,)).fetchone() is not None


def with_due_check(db: sqlite3.Connection, now_ms: int, limit: int) -> list[PeriodRecord]:
    """Return the records whose work is done and whose `check_ms` has passed, earliest first."""
    return [PeriodRecord(*row) for row in db.execute(_FIRST_TO_CHECK, (now_ms, limit))]


def of_ranges(db: sqlite3.Connection, schedule_id: str, first_ms: int, last_ms: int) -> list[PeriodRecord]:
    """Return a schedule's records without a run that overlap an inclusive span, under any `id`."""
    return [PeriodRecord(*row) for row in db.execute(_RANGES, (schedule_id, first_ms, last_ms))]


def resolutions_of(db: sqlite3.Connection, schedule_id: str) -> list[PeriodRecord]:
    """Return the resolutions of a schedule's named periods, under any `id`, oldest first."""
    return [PeriodRecord(*row) for row in db.execute(_RESOLUTIONS, (schedule_id,))]


def old_without_run(db: sqlite3.Connection, namespace: str, once_id: str, kept: int, limit: int) -> list[PeriodRecord]:
    """Return the oldest records that have no run, or whose run was pruned, apart from the newest `kept` of all."""
    return [PeriodRecord(*row) for row in db.execute(_OLD_WITHOUT_RUN, (namespace, once_id, kept, limit))]


def put(db: sqlite3.Connection, record: PeriodRecord) -> None:
    db.execute(_PUT, astuple(record))


def add_successes(db: sqlite3.Connection, successes: Sequence[Success]) -> None:
    """Add holders that match no work. A run that already has its record keeps it."""
    execute_for_rows(db, _ADD_SUCCESSES, successes)


def set_result(db: sqlite3.Connection, key: tuple[str, str, str, str], result: Result) -> bool:
    """Update the record with this namespace, `id`, last day and `ref`; return False if there is none."""
    return db.execute(f"UPDATE period_records SET result = ? WHERE {_BY_KEY}", (result, *key)).rowcount > 0


def set_succeeded_if_alone(db: sqlite3.Connection, key: tuple[str, str, str, str], period: Dates) -> bool:
    """Like `set_result`, but also write nothing and return False if the period has any other record."""
    values = dict(zip(("namespace", "id", "day", "ref", "first", "last"), (*key, *stored_days(period)), strict=True))
    return db.execute(_SET_SUCCEEDED_IF_ALONE, values).rowcount > 0


def delete(db: sqlite3.Connection, records: Iterable[PeriodRecord]) -> None:
    keys = [(each.namespace, each.once_id, each.last_day, each.ref) for each in records]
    db.executemany(f"DELETE FROM period_records WHERE {_BY_KEY}", keys)


def delete_of_run(db: sqlite3.Connection, schedule_id: str, at_ms: int, ref: str) -> None:
    """Delete a run's records under every `id`, unless it has launched."""
    db.execute(f"DELETE FROM {_OF_SCHEDULE} AND until_ms = ? AND ref = ?", (schedule_id, at_ms, ref))
