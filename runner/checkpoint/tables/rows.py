"""Converts rows to records, and writes records in batches."""

import sqlite3
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Any, Final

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
    ScheduleUpdates,
    SkipRange,
)
from fencepost.runner.checkpoint.tables.batch_writes import TableWriter
from fencepost.runner.checkpoint.tables.schedules.spec_column import decode_spec
from fencepost.worker import protocol

ATTEMPT_COLUMNS: Final = ", ".join(f"attempts.{field.encode_name}" for field in fields(Attempt))
# A rename rewrites no history, so runs and skips are read with their schedule's current name.
_OF_SCHEDULE: Final = {"holds_slot": "schedules.slot_run_id IS runs.run_id", "schedule": "schedules.name"}
RUN_COLUMNS: Final = ", ".join(_OF_SCHEDULE.get(field.name, f"runs.{field.encode_name}") for field in fields(Run))
_SKIP_NAME: Final = "(SELECT name FROM schedules WHERE schedules.schedule_id = skips.schedule_id)"
SKIP_COLUMNS: Final = ", ".join(_SKIP_NAME if name == "schedule" else name for name in SkipRange.__struct_fields__)
SCHEDULE_COLUMNS: Final = (
    "spec, schedule_id, enabled, definition_revision, watermark_ms, anchor_ms, slot_run_id, revision,"
    " digest, tail_skip_ms, pruned_before_ms, deleted_ms, planned_runs, defined_ms, kept_runs, troubled_by, well_ms, overdue_ms,"
    " created_ms, retimed_ms, served_until_ms, paused_ms, resume_ms, forced_backfills,"
    " zone_offsets, held_ms, job_troubled_by, early_spans, source, set_name, former_names, pruned_enabled, pruned_resume_ms,"
    " deleted_digest, former_targets, left_out_ms, predecessor_until_ms, has_kept_work, served, former_zones,"
    " once_history, pruned_manual_ms, omitted, moves, applied_with, former_times"
)

_spec = lru_cache(maxsize=4_096)(decode_spec)  # an owner reads a schedule for each of its runs

ENDPOINT_COLUMNS: Final = ", ".join(field.encode_name for field in fields(Endpoint) if field.name != "held")
_endpoint_spec = lru_cache(maxsize=4_096)(msgspec.json.Decoder(protocol.Endpoint).decode)


def schedule_of(row: Sequence[Any]) -> Schedule:
    """Return the record of a row of `SCHEDULE_COLUMNS`."""
    spec, schedule_id, enabled, *rest = row
    return Schedule(_spec(spec), schedule_id, bool(enabled), *rest)


def listed_schedule_of(row: Sequence[Any]) -> Schedule:
    """Like `schedule_of`, but bypass the cache of definitions, from which a long list would evict the busy ones."""
    return Schedule(decode_spec(row[0]), row[1], bool(row[2]), *row[3:])


def endpoint_of(row: Sequence[Any]) -> Endpoint:
    """Return the record of a row of `ENDPOINT_COLUMNS` followed by the number of attempts in flight."""
    found = Endpoint(*row)
    return replace(found, spec=_endpoint_spec(row[2]), off=bool(found.off))


_FLAGS: Final = frozenset(
    {
        "unresolved",
        "released",
        "outran_cancel",
        "fenced",
        "cancelled",
        "given_up",
        "concurrent",
        "overlap_exempt",
        "holds_slot",
    }
)
_ATTEMPT_FLAGS: Final = tuple(at for at, field in enumerate(fields(Attempt)) if field.name in _FLAGS)
_RUN_FLAGS: Final = tuple(at for at, field in enumerate(fields(Run)) if field.name in _FLAGS)
_ATTEMPT_STATE: Final = next(at for at, field in enumerate(fields(Attempt)) if field.name == "state")
_RUN_STATE: Final = next(at for at, field in enumerate(fields(Run)) if field.name == "state")
_ATTEMPT_IDEMPOTENT: Final = Attempt.__struct_fields__.index("idempotent")
_RUN_IDEMPOTENT: Final = Run.__struct_fields__.index("idempotent")


def attempt_of(row: Sequence[Any]) -> Attempt:
    """Return the record of a row of `ATTEMPT_COLUMNS`."""
    values = list(row)
    values[_ATTEMPT_STATE] = AttemptState(values[_ATTEMPT_STATE])
    for at in _ATTEMPT_FLAGS:
        values[at] = bool(values[at])
    if values[_ATTEMPT_IDEMPOTENT] is not None:
        values[_ATTEMPT_IDEMPOTENT] = bool(values[_ATTEMPT_IDEMPOTENT])
    return Attempt(*values)


def run_of(row: Sequence[Any]) -> Run:
    """Return the record of a row of `RUN_COLUMNS`."""
    values = list(row)
    values[_RUN_STATE] = RunState(values[_RUN_STATE])
    for at in _RUN_FLAGS:
        values[at] = bool(values[at])
    if values[_RUN_IDEMPOTENT] is not None:
        values[_RUN_IDEMPOTENT] = bool(values[_RUN_IDEMPOTENT])
    return Run(*values)


_COUNT: Final = (
    "INSERT INTO tallies (state, count) VALUES (?, ?) ON CONFLICT (state) DO UPDATE SET count = count + excluded.count"
)

_IMMUTABLE_ATTEMPT_COLUMNS: Final = (
    *("run_id", "n", "authority", "digest", "generation", "claimed_ms", "namespace"),
    *("owner", "epoch", "timeout_ms", "exempt"),
)
"""The immutable columns of an attempt."""

HEAD: Final = TableWriter("head", Head, key=("cluster_id",), mutable=Head.__struct_fields__)
RUNS: Final = TableWriter(
    "runs",
    Run,
    key=("run_id",),
    mutable=(
        "state",
        "reason",
        "not_before_ms",
        "expires_ms",
        "cancelled",
        "given_up",
        "ended_ms",
        "revision",
        "digest",
        "start_deadline_ms",
        "reopened_after",
        "concurrent",
        "overlap_exempt",
        "backlog",
        "overrides",
        "timeout_ms",
        "resolution",
        "outstanding_revision",
        "retained_from_ms",
        "superseded",
        "idempotent",
        "resolved_revision",
        "bulk_key",
        "first_error_ms",
        "last_error_ms",
        "utc_offset_s",
        "once",
    ),
    derived=("holds_slot",),
)
ATTEMPTS: Final = TableWriter(
    "attempts",
    Attempt,
    key=("run_id", "n"),
    mutable=tuple(name for name in Attempt.__struct_fields__ if name not in _IMMUTABLE_ATTEMPT_COLUMNS),
)
SCHEDULES: Final = TableWriter(
    "schedules", Schedule, key=("schedule_id",), mutable=(*ScheduleUpdates.__annotations__, "revision")
)
ENDPOINTS: Final = TableWriter(
    "endpoints",
    Endpoint,
    key=("namespace", "name"),
    mutable=(
        *("failures", "failed_run", "failed_runs", "http_status", "delivery_faults"),
        *("off", "next_probe_ms", "recovered_revision"),
    ),
)
EVENTS: Final = TableWriter("events", Event)
SKIPS: Final = TableWriter("skips", SkipRange)


def add_to_run_totals(db: sqlite3.Connection, changes: Iterable[tuple[RunState, int]]) -> None:
    """Add deltas to the per-state run totals in the `tallies` table."""
    db.executemany(_COUNT, [(state.value, by) for state, by in changes])
