"""Lists, in bounded slices, all work that will need a worker: schedules, runs, and jobs that are not yet due."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from typing import Any, Final, Literal

import msgspec
from msgspec import Struct

from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.attempt_commands import NOT_STARTED
from fencepost.runner.checkpoint.tables.payloads import target_sql
from fencepost.runner.checkpoint.tables.rows import SCHEDULE_COLUMNS, listed_schedule_of
from fencepost.runner.checkpoint.tables.schema import (
    CONCURRENT,
    JOB_NEED,
    KEEPS_SCHEDULE_BUSY,
    NOT_DELIVERY,
    NOT_HELD,
    NOT_JOB,
    RUN_SCHEDULE,
)
from fencepost.runner.ids import NOTIFICATION_PREFIX
from fencepost.runner.params import default_target, has_required_params
from fencepost.runner.schedule_spec import calendar_ends, last_occurrence_ms
from fencepost.worker.protocol import Target

MAX_SLICE_BYTES: Final = 1 << 20
_DEFINITION_WEIGHT: Final = 3
"""A definition's bytes count this often. Its parameters take much longer to examine than a job's long argument."""
FAILED_STARTS: Final = 3
"""Consecutive attempts that did not start, after which the cause counts as lasting."""
LOADING_MS: Final = 10_000
"""For this long after its claim, the next such attempt is not taken as a sign of recovery."""

Position = tuple[int, int, str]
"""The source, and the last key read from it."""
START: Final[Position] = (0, -1, "")
FUTURE_JOBS: Final[Position] = (3, -1, "")
"""The start of the last source: the jobs that have no run yet, soonest first."""
JobKey = tuple[str, int, str]
"""A job's `JOB_NEED`, due time and ID."""


class Waiting(Struct, frozen=True, gc=False):
    """A schedule, a job without a run, or a run.

    Attributes:
        lacks_params: the target's arguments are incomplete until a trigger supplies them.
        ready_ms: from when a run needs nothing but a free slot; None if it waits for something else.
        was_queued: the run may have waited for its schedule's previous run, a rate or its group until after `ready_ms`.
        failed_on: if the run's last `FAILED_STARTS` attempts did not start, the latest one's worker.
        calendar_ends: the name and last date of each calendar that the schedule excludes and will outlast.
        declares_required: the schedule's own definition sets `required`, to either value.
        group: of a run.
    """

    what: Literal["schedule", "job", "run"]
    namespace: str
    name: str
    pool: str
    target: Target
    run_id: str | None = None
    ready_ms: int | None = None
    was_queued: bool = False
    failed_on: str | None = None
    lacks_params: bool = False
    calendar_ends: tuple[tuple[str, str], ...] = ()
    declares_required: bool = False
    is_required_by_task: bool = False
    group: str | None = None


def _payload(table: str) -> str:
    return target_sql(f"{table}.schedule_id", f"{table}.digest")


# Each query starts with the two columns of its key and the bytes to decode, and filters no rows outside its index.
_SCHEDULES: Final = f"""
    SELECT -1, schedule_id, {SCHEDULE_COLUMNS} FROM schedules INDEXED BY schedules_defined
    WHERE {NOT_JOB} AND schedule_id > :after ORDER BY schedule_id"""
_JOBS: Final = f"""
    SELECT job_due_ms, schedule_id, {_payload("schedules")}, namespace, name, json_extract(spec, '$.pool')
    FROM schedules INDEXED BY jobs_due
    WHERE job_due_ms IS NOT NULL AND (job_due_ms, schedule_id) > (:after_ms, :after) ORDER BY job_due_ms, schedule_id"""
_SOONEST_OF_NEXT_NEED: Final = f"""
    SELECT {JOB_NEED}, job_due_ms, schedule_id, {_payload("schedules")}, namespace, name, json_extract(spec, '$.pool')
    FROM schedules INDEXED BY jobs_due_by_need WHERE job_due_ms IS NOT NULL AND {JOB_NEED} > ?
    ORDER BY {JOB_NEED}, job_due_ms LIMIT 1"""
_LATER_OF_NEED: Final = f"""
    FROM schedules INDEXED BY jobs_due_by_need
    WHERE job_due_ms IS NOT NULL AND {JOB_NEED} = ? AND (job_due_ms, schedule_id) > (?, ?)"""
_NTH_OF_NEED: Final = (
    f"SELECT job_due_ms, schedule_id {_LATER_OF_NEED} ORDER BY job_due_ms, schedule_id LIMIT 1 OFFSET ?"
)
_COUNT_OF_NEED: Final = f"SELECT COUNT(*) {_LATER_OF_NEED}"
_LAST_ENDED: Final = (
    "SELECT n, reason, worker FROM attempts WHERE attempts.run_id = runs.run_id AND attempts.ended_ms IS NOT NULL"
    f" AND rejected_by IS NULL ORDER BY n DESC LIMIT {FAILED_STARTS}"
)
# With MAX, SQLite takes the bare column from the row that has the maximum.
_FAILED_ON: Final = (
    f"(SELECT IIF(MAX(n) AND SUM(reason = '{NOT_STARTED}') = {FAILED_STARTS}, worker, NULL) FROM ({_LAST_ENDED}))"
)
# A schedule's only unfinished run has the overlap slot, which spares reading the schedule's large row.
_IS_ALONE: Final = f"""NOT EXISTS (SELECT 1 FROM runs AS other INDEXED BY open_runs_of_schedules
    WHERE {KEEPS_SCHEDULE_BUSY} AND other.schedule_id = runs.schedule_id AND other.run_id != runs.run_id)"""
_HAS_TURN: Final = f"""(apart = 0 AND {_IS_ALONE}) OR EXISTS (
    SELECT 1 FROM schedules WHERE schedules.schedule_id = runs.schedule_id AND slot_run_id = runs.run_id
    AND (SELECT COUNT(*) FROM runs AS other WHERE other.schedule_id = runs.schedule_id AND {CONCURRENT}) < beside_limit)"""
_ENDPOINT_IS_WELL: Final = """EXISTS (
    SELECT 1 FROM endpoints WHERE endpoints.namespace = runs.namespace AND name = runs.endpoint
    AND NOT off AND rests_until_ms IS NULL)"""
_IS_READY: Final = f"occurrence NOT GLOB '{NOTIFICATION_PREFIX}*' AND (beside OR {_HAS_TURN}) AND ({NOT_DELIVERY} OR {_ENDPOINT_IS_WELL})"
_RUNS: Final = f"""
    SELECT -1, run_id, {_payload("runs")}, namespace, {RUN_SCHEDULE}, pool, run_id,
        IIF(state = 'Pending' AND {_IS_READY}, MAX(not_before_ms, created_ms), NULL), NOT beside,
        IIF(state = 'Pending' OR EXISTS (
            SELECT 1 FROM attempts WHERE attempts.run_id = runs.run_id AND n > {FAILED_STARTS}
            AND attempts.ended_ms IS NULL AND claimed_ms > :now_ms - {LOADING_MS}), {_FAILED_ON}, NULL),
        state, {NOT_HELD}, group_name
    FROM runs INDEXED BY runs_by_state WHERE state = '{{state}}' AND run_id > :after ORDER BY run_id"""

_CORRUPT: Final = (msgspec.MsgspecError, TypeError, UnicodeDecodeError)  # the claim's digest check handles it
_decode_target: Final = msgspec.json.Decoder(Target).decode


def read_waiting(
    db: sqlite3.Connection, after: Position, limit: int, now_ms: int
) -> tuple[list[Waiting], Position | None]:
    """Examine up to `limit` rows or `MAX_SLICE_BYTES`; return the work found, and where to continue if there is more."""
    found: list[Waiting] = []
    size = 0
    for seen, (position, row) in enumerate(_rows(db, after, now_ms), 1):
        try:
            work = _SOURCES[position[0]][1](row)
        except _CORRUPT:
            work = None
        if work is not None:
            found.append(work)
        size += len(row[0] or b"") * (_DEFINITION_WEIGHT if position[0] == START[0] else 1)
        if seen >= limit or size >= MAX_SLICE_BYTES:
            return found, position
    return found, None


def read_soonest_by_need(db: sqlite3.Connection, limit: int) -> tuple[dict[JobKey, Waiting], bool]:
    """Return the soonest job of each namespace, pool and task, and whether that is all."""
    found, need, size = dict[JobKey, Waiting](), "", 0
    for _ in range(limit):
        if (row := db.execute(_SOONEST_OF_NEXT_NEED, (need,)).fetchone()) is None:
            return found, True
        need, size = row[0], size + len(row[3] or b"")
        with suppress(*_CORRUPT):
            found[row[:3]] = _job(row[3:])
        if size >= MAX_SLICE_BYTES:
            break
    return found, False


def count_later_jobs(db: sqlite3.Connection, after: JobKey, limit: int) -> tuple[int, JobKey | None]:
    """Count up to `limit` further jobs of one need; also return where to continue, if anywhere."""
    if (last := db.execute(_NTH_OF_NEED, (*after, limit - 1)).fetchone()) is not None:
        return limit, (after[0], last[0], last[1])
    return db.execute(_COUNT_OF_NEED, after).fetchone()[0], None


def _rows(db: sqlite3.Connection, after: Position, now_ms: int) -> Iterator[tuple[Position, Sequence[Any]]]:
    for source in range(after[0], len(_SOURCES)):
        _, after_ms, after_id = after if source == after[0] else START
        with closing(
            db.execute(_SOURCES[source][0], {"after_ms": after_ms, "after": after_id, "now_ms": now_ms})
        ) as rows:
            yield from (((source, row[0], row[1]), row[2:]) for row in rows)


def _schedule(row: Sequence[Any]) -> Waiting | None:
    schedule = listed_schedule_of(row)
    spec = schedule.spec
    if not schedule.enabled or spec.shadow or spec.is_rule or _has_ended(schedule):
        return None
    return Waiting(
        "schedule",
        spec.namespace,
        spec.name,
        spec.pool,
        default_target(spec),
        lacks_params=has_required_params(spec),
        calendar_ends=tuple(calendar_ends(spec)),
        declares_required=spec.as_declared.required is not msgspec.UNSET,
        is_required_by_task=spec.required_by_task is True,
    )


def _has_ended(schedule: Schedule) -> bool:
    last_ms = last_occurrence_ms(schedule.spec)
    return schedule.reached_max_runs or (last_ms is not None and last_ms <= schedule.watermark_ms)


def _job(row: Sequence[Any]) -> Waiting:
    target, namespace, name, pool = row
    return Waiting("job", namespace, name, pool, _decode_target(target))


def _run(row: Sequence[Any]) -> Waiting | None:
    target, namespace, name, pool, run_id, ready_ms, was_queued, failed_on, state, is_free, group = row
    if not is_free or (state != "Pending" and failed_on is None):
        return None
    work = (namespace, name, pool, _decode_target(target))
    return Waiting("run", *work, run_id, ready_ms, was_queued, failed_on, group=group)


_SOURCES: Final[tuple[tuple[str, Callable[[Sequence[Any]], Waiting | None]], ...]] = (
    (_SCHEDULES, _schedule),
    (_RUNS.format(state="Pending"), _run),
    (_RUNS.format(state="Active"), _run),
    (_JOBS, _job),
)
