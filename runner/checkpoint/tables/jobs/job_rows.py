"""Reads and counts one-off jobs: the rows of `schedules` that match `IS_JOB`.

They are stored disabled and found through indexes, so neither the owner's memory nor a takeover grows with their number.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, zip_longest
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import asdict

from fencepost.models.common import JobStateName
from fencepost.models.jobs import SCHEDULED
from fencepost.runner import ids
from fencepost.runner.checkpoint.records import Run, RunState
from fencepost.runner.checkpoint.tables.schedules.planned import Need
from fencepost.runner.checkpoint.tables.schema import IS_JOB, JOB_NEED
from fencepost.runner.schedule_spec import At, FullName, ScheduleSpec

MAX_NAMESPACES: Final = 200
"""Namespaces examined for a share of one batch of due jobs."""

_JOBS: Final = (
    "SELECT spec, digest, created_ms, job_due_ms IS NOT NULL, job_cancelled_ms, job_bytes, watermark_ms FROM schedules"
)
_DUE: Final = "SELECT schedule_id FROM schedules WHERE job_due_ms <= ? ORDER BY job_due_ms, schedule_id LIMIT ?"
_WAITING: Final = "FROM schedules INDEXED BY jobs_due_in_namespace WHERE job_due_ms IS NOT NULL"
_NEXT_NAMESPACE: Final = f"SELECT namespace {_WAITING} AND namespace > ? ORDER BY namespace LIMIT 1"
_DUE_IN: Final = f"SELECT schedule_id {_WAITING} AND namespace = ? AND job_due_ms <= ? ORDER BY job_due_ms LIMIT ?"
_BY_NEED: Final = f"FROM schedules INDEXED BY jobs_due_by_need WHERE job_due_ms IS NOT NULL AND {JOB_NEED}"
_NEXT_NEED: Final = f"SELECT {JOB_NEED}, job_due_ms {_BY_NEED} > ? ORDER BY {JOB_NEED}, job_due_ms LIMIT 1"
_DUE_WITH_NEED: Final = f"SELECT schedule_id {_BY_NEED} = ? AND job_due_ms <= ? ORDER BY job_due_ms LIMIT ?"
_NEXT_TIMES: Final = (
    "SELECT (SELECT MIN(job_due_ms) FROM schedules WHERE job_due_ms IS NOT NULL),"
    " (SELECT MIN(job_check_ms) FROM schedules WHERE job_check_ms IS NOT NULL)"
)
# A trigger counts every row of `schedules` as a definition. This moves jobs to their own quota, or back.
_CHARGE: Final = (
    "UPDATE stored SET definitions = definitions - :jobs, bytes = bytes - :spec_bytes,"
    " jobs = IFNULL(jobs, 0) + :jobs, job_bytes = IFNULL(job_bytes, 0) + :target_bytes WHERE namespace = :namespace"
)
_REFUND: Final = "SELECT namespace, -1, -LENGTH(spec), -job_bytes FROM schedules WHERE schedule_id = ?"
_decode_spec: Final = msgspec.json.Decoder(ScheduleSpec).decode


class Job(Struct, frozen=True, gc=False):
    """A job's row.

    Attributes:
        spec: its target lacks the arguments or body, which `payloads.py` stores.
        is_scheduled: it has no run yet and was not cancelled.
        cancelled_ms: set only if it was cancelled before it had a run.
        size: bytes charged to the namespace's job quota.
        watermark_ms: the due time, once the job is stored.
    """

    spec: ScheduleSpec
    digest: str
    submitted_ms: int
    is_scheduled: bool
    cancelled_ms: int | None
    size: int
    watermark_ms: int = 0

    @property
    def at_ms(self) -> int:
        """The due time as submitted. The run's ID and idempotency key derive from it, so it never changes."""
        assert isinstance(self.spec.trigger, At), "a job is a one-off schedule"
        return self.spec.trigger.instants_ms[0]

    @property
    def due_ms(self) -> int:
        """The due time, which differs from `at_ms` if the job was rescheduled or the clock rewound."""
        return self.watermark_ms or self.at_ms

    def run_id(self, cluster_id: str) -> str:
        """Derive the ID that the job's run has or would have."""
        return ids.run_id(cluster_id, self.spec.schedule_id, ids.format_timestamp(self.at_ms), self.at_ms)

    def state(self, run: Run | None) -> JobStateName:
        """Return the state of the job's run, or Scheduled or Cancelled if it has none."""
        if run is not None:
            return run.state.value
        return SCHEDULED if self.is_scheduled else RunState.CANCELLED.value


class JobCharge(Struct, gc=False):
    """What jobs add to a namespace's quota usage; negative for a refund."""

    namespace: str
    jobs: int = 0
    spec_bytes: int = 0
    target_bytes: int = 0


def charge_quota(db: sqlite3.Connection, charges: Iterable[JobCharge]) -> None:
    """Charge newly inserted jobs to their namespaces' job quotas."""
    db.executemany(_CHARGE, map(asdict, charges))


def delete(db: sqlite3.Connection, schedule_id: str) -> None:
    """Delete a job's row and refund its quota."""
    refund = JobCharge(*db.execute(_REFUND, (schedule_id,)).fetchone())
    charge_quota(db, [refund])
    db.execute("DELETE FROM schedules WHERE schedule_id = ?", (schedule_id,))


def by_name(db: sqlite3.Connection, namespace: str, name: str) -> Job | None:
    """Return the job with this schedule name, or None."""
    return next(iter(_select(db, f"namespace = ? AND name = ? AND {IS_JOB}", namespace, name)), None)


def names_in_use(db: sqlite3.Connection, names: Sequence[FullName]) -> set[FullName]:
    """Return those of these names that a job has."""
    query = f"SELECT 1 FROM schedules WHERE namespace = ? AND name = ? AND {IS_JOB}"  # noqa: S608 -- a constant
    return {name for name in names if db.execute(query, name).fetchone() is not None}


def by_ids(db: sqlite3.Connection, schedule_ids: Iterable[str]) -> list[Job]:
    """Return the jobs with these schedule IDs, in the same order."""
    return [job for each in schedule_ids for job in _select(db, f"schedule_id = ? AND {IS_JOB}", each)]


def usage(db: sqlite3.Connection, namespace: str) -> tuple[int, int]:
    """Return the number and bytes of a namespace's retained jobs."""
    query = "SELECT IFNULL(jobs, 0), IFNULL(job_bytes, 0) FROM stored WHERE namespace = ?"
    found: tuple[int, int] | None = db.execute(query, (namespace,)).fetchone()
    return found or (0, 0)


def quota_bytes(db: sqlite3.Connection, schedule_id: str) -> int | None:
    """Return the limit on its namespace's bytes under which a job was submitted; None if it had none."""
    query = "SELECT job_quota_bytes FROM schedules WHERE schedule_id = ?"
    limit: int | None = db.execute(query, (schedule_id,)).fetchone()[0]
    return limit


def next_times(db: sqlite3.Connection) -> tuple[int | None, int | None]:
    """Return the earliest due time of a Scheduled job and the earliest retention check; None where there is none."""
    found: tuple[int | None, int | None] = db.execute(_NEXT_TIMES).fetchone()
    return found


def due(db: sqlite3.Connection, now_ms: int, limit: int = -1) -> list[str]:
    """Return the schedule IDs of Scheduled jobs that are due, oldest first."""
    return [row[0] for row in db.execute(_DUE, (now_ms, limit))]


def due_fairly(db: sqlite3.Connection, now_ms: int, limit: int) -> list[str]:
    """Return the schedule IDs of up to `limit` due jobs, oldest first unless they reach the limit.

    In that case, it alternates between the oldest overall and the oldest in each of up to `MAX_NAMESPACES` namespaces.
    """
    queues, namespace = [due(db, now_ms, limit)], ("",)
    for _ in range(MAX_NAMESPACES if len(queues[0]) == limit else 0):
        if (namespace := db.execute(_NEXT_NAMESPACE, namespace).fetchone()) is None:
            break
        queues.append([row[0] for row in db.execute(_DUE_IN, (*namespace, now_ms, limit))])
    interleaved = (each for row in zip_longest(*queues) for each in row if each is not None)
    return list(islice(dict.fromkeys(interleaved), limit))


def due_by_need(
    db: sqlite3.Connection, namespace: str, now_ms: int, limit: int
) -> Iterator[tuple[Need, Iterator[str]]]:
    """Yield each need of a namespace's due jobs, with a lazy list of the schedule IDs of the oldest."""

    def oldest(key: str) -> Iterator[str]:
        yield from [row[0] for row in db.execute(_DUE_WITH_NEED, (key, now_ms, limit))]

    key = prefix = f"{namespace} "
    while (found := db.execute(_NEXT_NEED, (key,)).fetchone()) and (key := found[0]).startswith(prefix):
        if found[1] <= now_ms:
            _, pool, task = key.split(" ", 2)
            yield (Need(pool, "task" if task else "webhook", task), oldest(key))


def maybe_expired(db: sqlite3.Connection, before_ms: int, limit: int) -> list[Job]:
    """Return the jobs whose retention check is due, oldest first."""
    return _select(db, "job_check_ms <= ? ORDER BY job_check_ms, schedule_id LIMIT ?", before_ms, limit)


def _select(db: sqlite3.Connection, where: str, *values: object) -> list[Job]:
    """Return the jobs that match a trusted SQL condition."""
    return [Job(_decode_spec(spec), *rest) for spec, *rest in db.execute(f"{_JOBS} WHERE {where}", values)]
