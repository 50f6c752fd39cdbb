"""Collects the rows that submissions add, and inserts them together.

Nothing reads the buffer. `Cache` writes it out before any query, and at the end of each command.
A new job needs no query of its own, because `look_up` checks all submissions of a command in advance.
"""

import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from msgspec import Struct

from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.tables import payloads
from fencepost.runner.checkpoint.tables.batch_writes import TableWriter, execute_for_rows
from fencepost.runner.checkpoint.tables.jobs.job_rows import JobCharge, charge_quota
from fencepost.runner.checkpoint.tables.result_keys import result_keys
from fencepost.runner.checkpoint.tables.schema import LISTENS_OF_JOB
from fencepost.runner.schedule_spec import FullName


class JobRow(Struct, frozen=True, gc=False, kw_only=True):
    """The columns of `schedules` that a new job sets. `schema_tables.py` defines them."""

    schedule_id: str
    namespace: str
    name: str
    spec: bytes
    digest: str
    job_bytes: int
    job_due_ms: int | None
    job_check_ms: int | None
    job_delayed_ms: int | None
    job_quota_bytes: int | None
    kept_runs: int
    watermark_ms: int
    anchor_ms: int
    created_ms: int
    definition_revision: int
    revision: int
    has_own_payload: int | None
    enabled: int = 0
    listens: int = LISTENS_OF_JOB


class ResultRow(Struct, frozen=True, gc=False):
    """A row of `operations`: the encoded result that is stored under an idempotency key."""

    key: str
    digest: str
    result: bytes
    kept_from_ms: int


_JOBS: Final = TableWriter("schedules", JobRow)
_RESULTS: Final = TableWriter("operations", ResultRow)
_IN_USE: Final = """
    WITH submitted (key, other_key, namespace, name, schedule_id) AS (VALUES {rows})
    SELECT * FROM submitted
    WHERE EXISTS (SELECT 1 FROM operations WHERE key = submitted.key)
        OR EXISTS (SELECT 1 FROM operations WHERE key = submitted.other_key)
        OR EXISTS (SELECT 1 FROM schedules WHERE namespace = submitted.namespace AND name = submitted.name)
        OR EXISTS (SELECT 1 FROM removed_jobs WHERE namespace = submitted.namespace AND name = submitted.name)
        OR EXISTS (SELECT 1 FROM used_ids WHERE namespace = submitted.namespace AND name = submitted.name)
        OR EXISTS (SELECT 1 FROM schedules WHERE schedule_id = submitted.schedule_id)"""


@dataclass(slots=True)
class Unused:
    """Identifiers that no row has, whether stored or buffered. Any other needs a query."""

    keys: set[str] = field(default_factory=set)
    names: set[FullName] = field(default_factory=set)
    schedule_ids: set[str] = field(default_factory=set)


def look_up(db: sqlite3.Connection, submissions: Sequence[SubmitJob]) -> Unused:
    """Return the `result_keys`, names and schedule IDs of the submissions that share none with a stored row."""
    wanted = [(*result_keys(op), op.spec.namespace, op.spec.name, op.spec.schedule_id) for op in submissions]
    in_use = execute_for_rows(db, _IN_USE, wanted)
    unused = Unused()
    for key, other_key, namespace, name, schedule_id in set(wanted).difference(in_use):
        unused.keys.update((key, other_key))
        unused.names.add((namespace, name))
        unused.schedule_ids.add(schedule_id)
    return unused


@dataclass(slots=True)
class InsertBuffer:
    """Rows that are not in the tables yet.

    Attributes:
        own_targets: the jobs' encoded targets, by schedule ID.
        shared_targets: the same by digest, before cluster version 7.
    """

    jobs: list[JobRow] = field(default_factory=list)
    own_targets: dict[str, bytes] = field(default_factory=dict)
    shared_targets: dict[str, bytes] = field(default_factory=dict)
    results: list[ResultRow] = field(default_factory=list)

    def add_job(self, row: JobRow, target: bytes) -> None:
        """Buffer a job with its encoded target."""
        self.jobs.append(row)
        if row.has_own_payload:
            self.own_targets[row.schedule_id] = target
        else:
            self.shared_targets[row.digest] = target

    def write(self, db: sqlite3.Connection) -> None:
        """Insert and forget the rows, inside the caller's transaction."""
        if self.jobs:
            _JOBS.insert(db, self.jobs)
            charge_quota(db, _charges_of(self.jobs))
            self.jobs.clear()
        if self.own_targets:
            payloads.store_of_jobs(db, self.own_targets)
            self.own_targets.clear()
        if self.shared_targets:
            payloads.store_all(db, self.shared_targets)
            self.shared_targets.clear()
        if self.results:
            _RESULTS.insert(db, self.results)
            self.results.clear()


def _charges_of(rows: Sequence[JobRow]) -> list[JobCharge]:
    """Add up new jobs by namespace."""
    charges: dict[str, JobCharge] = {}
    for row in rows:
        if row.namespace not in charges:
            charges[row.namespace] = JobCharge(row.namespace)
        charge = charges[row.namespace]
        charge.jobs += 1
        charge.spec_bytes += len(row.spec)
        charge.target_bytes += row.job_bytes
    return list(charges.values())
