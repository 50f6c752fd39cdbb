"""Converts rows to records, and writes records in batches."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import groupby
from operator import attrgetter
from typing import Any, Final, Generic, TypeVar

import msgspec
from msgspec.structs import fields, replace

from fencepost.runner.checkpoint.records import (
    Attempt,
    AttemptState,
    Endpoint,
    Event,
    Head,
    Run,
    RunState,
    Schedule,
    ScheduleMoves,
    SkipRange,
)
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker import protocol

ATTEMPT_COLUMNS: Final = ", ".join(f"attempts.{field.name}" for field in fields(Attempt))
RUN_COLUMNS: Final = ", ".join(
    "schedules.slot_run_id IS runs.run_id" if field.name == "holds_slot" else f"runs.{field.name}"
    for field in fields(Run)
)
SCHEDULE_COLUMNS: Final = (
    "spec, schedule_id, enabled, definition_revision, watermark_ms, anchor_ms, slot_run_id, revision,"
    " digest, tail_skip_ms, pruned_before_ms, deleted_ms, planned_runs, defined_ms, kept_runs, troubled_by, well_ms, overdue_ms,"
    " created_ms, retimed_ms, served_until_ms, paused_ms, resume_ms, forced_backfills,"
    " zone_offsets"
)

_spec_decoder = msgspec.json.Decoder(ScheduleSpec)
_spec = lru_cache(maxsize=4_096)(_spec_decoder.decode)  # an owner reads a schedule for each of its runs

ENDPOINT_COLUMNS: Final = ", ".join(field.name for field in fields(Endpoint) if field.name != "held")
_endpoint_spec = lru_cache(maxsize=4_096)(msgspec.json.Decoder(protocol.Endpoint).decode)

T = TypeVar("T")


def schedule_of(row: Sequence[Any]) -> Schedule:
    """Return the record of a row of `SCHEDULE_COLUMNS`."""
    spec, schedule_id, enabled, *rest = row
    return Schedule(_spec(spec), schedule_id, bool(enabled), *rest)


def endpoint_of(row: Sequence[Any]) -> Endpoint:
    """Return the record of a row of `ENDPOINT_COLUMNS` followed by the number of attempts in flight."""
    found = Endpoint(*row)
    return replace(found, spec=_endpoint_spec(row[2]), off=bool(found.off))


_FLAGS: Final = frozenset(
    {"unresolved", "released", "won", "fenced", "cancelled", "closed", "beside", "apart", "holds_slot"}
)
_ATTEMPT_FLAGS: Final = tuple(at for at, field in enumerate(fields(Attempt)) if field.name in _FLAGS)
_RUN_FLAGS: Final = tuple(at for at, field in enumerate(fields(Run)) if field.name in _FLAGS)
_ATTEMPT_STATE: Final = next(at for at, field in enumerate(fields(Attempt)) if field.name == "state")
_RUN_STATE: Final = next(at for at, field in enumerate(fields(Run)) if field.name == "state")


def attempt_of(row: Sequence[Any]) -> Attempt:
    """Return the record of a row of `ATTEMPT_COLUMNS`."""
    values = list(row)
    values[_ATTEMPT_STATE] = AttemptState(values[_ATTEMPT_STATE])
    for at in _ATTEMPT_FLAGS:
        values[at] = bool(values[at])
    return Attempt(*values)


def run_of(row: Sequence[Any]) -> Run:
    """Return the record of a row of `RUN_COLUMNS`."""
    values = list(row)
    values[_RUN_STATE] = RunState(values[_RUN_STATE])
    for at in _RUN_FLAGS:
        values[at] = bool(values[at])
    return Run(*values)


# sqlite3 binds an int several times faster than a bool.
_WRITTEN_FLAGS: Final = (
    "unresolved",
    "released",
    "won",
    "fenced",
    "cancelled",
    "closed",
    "beside",
    "apart",
    "frozen",
    "off",
)
_BOUND: Final = {"state": "state._value_", **{flag: f"{flag}.real" for flag in _WRITTEN_FLAGS}}


class Write(Generic[T]):
    """A statement that is run for each record of a set."""

    def __init__(self, statement: str, *columns: str) -> None:
        """Bind the statement's placeholders to these attributes of each record."""
        self._statement = statement
        self._values = attrgetter(*(_BOUND.get(column, column) for column in columns))

    def __call__(self, db: sqlite3.Connection, records: Iterable[T]) -> None:
        rows = [*map(self._values, records)]
        if rows:
            db.executemany(self._statement, rows)


class Change(Generic[T]):
    """An UPDATE that omits rarely changed columns, and so their indexes, unless they differ."""

    def __init__(self, table: str, key: tuple[str, ...], often: tuple[str, ...], seldom: tuple[str, ...]) -> None:
        self._seldom = attrgetter(*seldom)
        self._usual: Write[T] = _update(table, key, *often)
        self._whole: Write[T] = _update(table, key, *often, *seldom)

    def __call__(self, db: sqlite3.Connection, changes: Iterable[tuple[T, T]]) -> None:
        """Write pairs of stored and updated records."""
        usual: list[T] = []
        whole: list[T] = []
        for before, after in changes:
            (usual if self._seldom(before) == self._seldom(after) else whole).append(after)
        self._usual(db, usual)
        self._whole(db, whole)


def _insert(table: str, *columns: str) -> Write[T]:
    places = ", ".join("?" * len(columns))
    return Write(f"INSERT INTO {table} ({', '.join(columns)}) VALUES ({places})", *columns)


def _update(table: str, key: tuple[str, ...], *columns: str) -> Write[T]:
    changes, found = ", ".join(f"{each} = ?" for each in columns), " AND ".join(f"{each} = ?" for each in key)
    return Write(f"UPDATE {table} SET {changes} WHERE {found}", *columns, *key)


_CLAIMED: Final = (
    *("run_id", "n", "authority", "digest", "generation", "claimed_ms", "namespace"),
    *("worker", "incarnation", "ledger", "owner", "epoch", "timeout_ms"),
)
"""The immutable columns of an attempt."""
_INDEXED: Final = ("released", "ended_ms")
_OTHERS: Final = tuple(name for name in Attempt.__struct_fields__ if name not in {*_CLAIMED, *_INDEXED})
_COUNT: Final = (
    "INSERT INTO tallies (state, count) VALUES (?, ?) ON CONFLICT (state) DO UPDATE SET count = count + excluded.count"
)

write_head: Final[Write[Head]] = _update(
    "head", ("cluster_id",), *(name for name in Head.__struct_fields__ if name != "cluster_id")
)
insert_runs: Final[Write[Run]] = _insert("runs", *(name for name in Run.__struct_fields__ if name != "holds_slot"))
change_runs: Final[Change[Run]] = Change(
    "runs",
    ("run_id",),
    often=("state", "reason", "not_before_ms", "closing_ms", "cancelled", "closed", "ended_ms", "revision"),
    seldom=("digest", "closes_ms", "reopened_after", "beside", "apart", "backlog"),
)
"""All columns of a run that can change after it was made."""
insert_attempts: Final[Write[Attempt]] = _insert("attempts", *Attempt.__struct_fields__)
change_attempts: Final[Change[Attempt]] = Change("attempts", ("run_id", "n"), often=_OTHERS, seldom=_INDEXED)
_MOVES_SELDOM: Final = ("pruned_before_ms", "troubled_by", "overdue_ms", "zone_offsets")
move_schedules: Final[Change[Schedule]] = Change(
    "schedules",
    ("schedule_id",),
    often=(*(name for name in ScheduleMoves.__annotations__ if name not in _MOVES_SELDOM), "revision"),
    seldom=_MOVES_SELDOM,
)
move_endpoints: Final[Write[Endpoint]] = _update(
    "endpoints",
    ("namespace", "name"),
    *("failures", "failed_run", "failed_runs", "http_status", "off", "rests_until_ms", "back_revision"),
)
_insert_events: Final[Write[Event]] = _insert("events", *Event.__struct_fields__)
_insert_plain_events: Final[Write[Event]] = _insert(
    "events", *(name for name in Event.__struct_fields__ if name not in {"why", "fact"})
)
insert_skips: Final[Write[SkipRange]] = _insert("skips", *SkipRange.__struct_fields__)


def insert_events(db: sqlite3.Connection, events: Iterable[Event]) -> None:
    """Insert events in order. Most have neither `why` nor `fact`, and binding a NULL is slow."""
    for is_plain, alike in groupby(events, lambda event: event.why is None and event.fact is None):
        (_insert_plain_events if is_plain else _insert_events)(db, alike)


def count_runs(db: sqlite3.Connection, changes: Iterable[tuple[RunState, int]]) -> None:
    """Add deltas to the per-state run totals."""
    db.executemany(_COUNT, [(state.value, by) for state, by in changes])
