"""Reads the *shape* of a finished one-off job: all that is stored about it, less what identifies it.

No other run can do a job's work, so jobs of one shape have the same verdict and evidence. A shape has every column
that is not named here, so a new column can only tell more jobs apart.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import json
import sqlite3
from collections.abc import Sequence
from contextlib import closing
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import fields

from fencepost.runner.checkpoint.records import Attempt, Head, Run
from fencepost.runner.checkpoint.tables.payloads import target_sql
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.schema import IS_JOB
from fencepost.worker.protocol import INTERRUPTED, RETRY_REQUESTED

MAX_STEP_BYTES: Final = 64_000
"""The work of reading and comparing jobs grows with their attempts, errors and arguments. This is about 100 small ones."""
_IDENTITY: Final = frozenset(
    {"run_id", "schedule_id", "schedule", "trigger_id", "occurrence", "digest", "bulk_key", "group_name", "holds_slot"}
    | {"worker", "incarnation", "ledger", "owner", "epoch", "reservation", "host", "worker_pod", "tail", "evidence"}
)
_OPTIONAL: Final = ("_ms", "revision", "token", "execution_id")
"""Of the columns with these endings, only their presence is part of a shape."""


def _columns(table: str, record: type[Struct]) -> str:
    names = (each.encode_name for each in fields(record) if each.name not in _IDENTITY)
    return ", ".join(f"{table}.{name}{' IS NULL' * name.endswith(_OPTIONAL)}" for name in names)


_ATTEMPTS: Final = "FROM attempts WHERE attempts.run_id = runs.run_id"
_IS_PLAIN_FAILURE: Final = f"""
    attempts.state = 'Failed' AND attempts.reason IS NOT '{INTERRUPTED}'
    AND (failure_kind IS NOT '{RETRY_REQUESTED}' OR retry_request IS NOT NULL)
    AND IIF(json_valid(evidence), json_extract(evidence, '$[1]') = 'failed', evidence = '')"""
"""SQL: the attempt has no report but its failure, and no advice depends on that report's message."""
_REPORT_FIELDS: Final = "json_extract(NULLIF(evidence, ''), '$[3]')"
_ATTEMPT_SHAPE: Final = (
    f"IIF({_IS_PLAIN_FAILURE}, json_array({_columns('attempts', Attempt)}, {_REPORT_FIELDS}), attempts.run_id)"
)
"""SQL: any other attempt gives its job a shape of its own."""
_SHAPES: Final = f"""
    SELECT runs.run_id, schedules.name, COALESCE(scheduled_for_ms, triggered_ms, runs.created_ms),
        MAX(runs.revision, definition_revision),
        json_array({_columns("runs", Run)}, json_extract(spec, '$.idempotent'), deleted_ms IS NULL, held_ms IS NULL)
            || (SELECT json_group_array({_ATTEMPT_SHAPE}) {_ATTEMPTS}),
        (SELECT json_group_array(tail) {_ATTEMPTS}),
        runs.digest, {target_sql("runs.schedule_id", "runs.digest")}
    FROM json_each(:ids) AS listed CROSS JOIN runs ON runs.run_id = listed.value CROSS JOIN schedules USING (schedule_id)
    WHERE {IS_JOB} AND state IN ('Failed', 'Skipped') AND resolution IS NULL AND resolved_revision IS NULL
        AND (:restored_ms IS NULL OR (runs.created_ms > :restored_ms AND created_revision > :restore_revision))
        AND NOT EXISTS (
            SELECT 1 FROM events INDEXED BY events_of_run WHERE events.run_id = runs.run_id AND op IN ('cancel', 'withdraw')
        )"""


class ShapedJob(NamedTuple):
    """A job's shape, with what that leaves out.

    Attributes:
        name: as a schedule.
        revision: of the latest change that outdates its mark.
        tails: the errors of its attempts, oldest first, as a JSON array.
        target: the stored bytes, which have yet to be checked against `digest`.
    """

    run_id: str
    name: str
    at_ms: int
    revision: int
    shape: str
    tails: str
    digest: str
    target: bytes | None


def read_shapes(db: sqlite3.Connection, head: Head, run_ids: Sequence[str]) -> dict[str, ShapedJob]:
    """Return those of these runs that are jobs with a shape, by ID. It stops after the first gap, or at `MAX_STEP_BYTES`.

    A job has none if other records bear on its advice: a resolution, a cancellation or a restore.
    """
    restore_revision = None if head.restored_ms is None else coverage.restore_revision(db)
    values = {"ids": json.dumps(run_ids), "restored_ms": head.restored_ms, "restore_revision": restore_revision}
    jobs, size = {}, 0
    with closing(db.execute(_SHAPES, values)) as rows:
        for expected, job in zip(run_ids, map(ShapedJob._make, rows), strict=False):
            jobs[job.run_id] = job
            size += len(job.shape) + len(job.tails) + len(job.target or b"")
            if job.run_id != expected or size >= MAX_STEP_BYTES:
                break
    return jobs
