"""Stores targets.

A schedule and its runs share one row of `payloads`, keyed by digest. Nearly every one-off job has a target of its own,
and a digest would put each on another page. From cluster version 7, a job's target is therefore in `job_payloads`, under
the job's time-ordered ID. Those of earlier jobs stay where they are.

A digest ignores the order of dictionaries, so schedules that share one may differ in it. From cluster version 13, each
schedule whose arguments are not sorted has a further row under `DIGEST/SCHEDULE_ID`, which is deleted with the shared one.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final

import msgspec

from fencepost.runner.checkpoint.tables.schema import JOB_RUN, SHARES_PAYLOAD
from fencepost.worker.protocol import Target
from fencepost.worker.protocol.frozen_target import digest_of, ordered_bytes, target_bytes

_STORE: Final = "INSERT OR IGNORE INTO payloads (digest, target) VALUES (?, ?)"
_STORE_OF_JOB: Final = "INSERT INTO job_payloads (schedule_id, target) VALUES (?, ?)"
_STORE_ORDER: Final = "INSERT OR REPLACE INTO payloads (digest, target) VALUES (? || '/' || ?, ?)"
_DELETE_ORDER: Final = "DELETE FROM payloads WHERE digest = ? || '/' || ?"
# The runs of jobs need no search: a job is never edited, and its row outlives its run. '0' follows '/' in ASCII.
_UNUSED: Final = f"""
    DELETE FROM payloads WHERE digest >= :digest AND digest < :digest || '0'
        AND NOT EXISTS (SELECT 1 FROM runs INDEXED BY runs_by_target WHERE digest = :digest AND NOT {JOB_RUN})
        AND NOT EXISTS (SELECT 1 FROM schedules INDEXED BY schedules_by_payload WHERE digest = :digest AND {SHARES_PAYLOAD})"""
_MAX_CACHED_BYTES: Final = 4_096

_decode = msgspec.json.Decoder(Target).decode
_decode_cached = lru_cache(maxsize=4_096)(_decode)  # most runs of a schedule have the same target


def target_sql(schedule_id: str, digest: str) -> str:
    """Return SQL for the stored target of a run, schedule or job, given SQL for these two of its columns."""
    own = f"SELECT target FROM job_payloads WHERE job_payloads.schedule_id = {schedule_id}"
    ordered = f"SELECT target FROM payloads WHERE payloads.digest = {digest} || '/' || {schedule_id}"
    shared = f"SELECT target FROM payloads WHERE payloads.digest = {digest}"
    return f"COALESCE(({own}), ({ordered}), ({shared}))"


def decode_target(encoded: bytes) -> Target:
    """Decode a stored target. Large ones are not cached: those of one-off jobs would take half a gigabyte."""
    target: Target = _decode_cached(encoded) if len(encoded) <= _MAX_CACHED_BYTES else _decode(encoded)
    return target


def store(db: sqlite3.Connection, digest: str, target: bytes) -> None:
    """Store a target's bytes under their digest, once."""
    db.execute(_STORE, (digest, target))


def store_order(db: sqlite3.Connection, schedule_id: str, target: Target) -> None:
    """Set the order in which a schedule's runs with this target receive the dictionaries in its arguments."""
    canonical, ordered = target_bytes(target), ordered_bytes(target)
    if ordered == canonical:
        db.execute(_DELETE_ORDER, (digest_of(canonical), schedule_id))
    else:
        db.execute(_STORE_ORDER, (digest_of(canonical), schedule_id, ordered))


def store_all(db: sqlite3.Connection, targets: Mapping[str, bytes]) -> None:
    """Store targets by digest, each once."""
    db.executemany(_STORE, targets.items())


def store_of_jobs(db: sqlite3.Connection, targets: Mapping[str, bytes]) -> None:
    """Store the targets of new jobs by schedule ID."""
    db.executemany(_STORE_OF_JOB, targets.items())


def delete_of_job(db: sqlite3.Connection, schedule_id: str, digest: str) -> None:
    """Delete the target of a deleted job, unless it is shared and still in use."""
    had_own = db.execute("DELETE FROM job_payloads WHERE schedule_id = ?", (schedule_id,)).rowcount > 0
    if not had_own:
        delete_unused(db, digest)


def delete_unused(db: sqlite3.Connection, digest: str) -> None:
    """Delete a shared target unless a run, schedule or job refers to it."""
    db.execute(_UNUSED, {"digest": digest})


def replace_all(db: sqlite3.Connection, targets: Mapping[str, bytes], replaced: Iterable[str]) -> None:
    """Store targets by digest, and delete those with the `replaced` digests that nothing refers to."""
    store_all(db, targets)
    db.executemany(_UNUSED, ({"digest": each} for each in replaced))
