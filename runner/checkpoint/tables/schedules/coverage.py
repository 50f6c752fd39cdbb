"""Reads the evidence by which `states.occurrence` classifies occurrences. Every query uses an index."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Iterable, Sequence
from operator import itemgetter
from typing import Final

import msgspec
from msgspec.structs import replace

from fencepost.models.common import Launch
from fencepost.models.schedules import REPLAYABLE
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, Head, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states import occurrence
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.occurrence import (
    DISABLED,
    NOT_SUCCEEDED,
    REDEFINED,
    RESTORED,
    Evidence,
    Verdict,
)
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.dependants import predecessors
from fencepost.runner.checkpoint.tables.legacy import surplus
from fencepost.runner.checkpoint.tables.rows import SCHEDULE_COLUMNS, SKIP_COLUMNS, schedule_of
from fencepost.runner.checkpoint.tables.schema import JOB_RUN, LAST_DIGEST, RESTORES
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import After, At, ScheduleSpec
from fencepost.worker.protocol.unset_fields import equivalent_digests

# The audit event of a deletion outlives the schedule's row, under every cluster version.
_DELETED: Final = "SELECT 1 FROM events WHERE op = 'delete' AND why = ? AND at_ms >= ? AND at_ms < ? LIMIT 1"
_RESTORE_REVISION: Final = f"SELECT IFNULL(MAX(revision), 0) FROM events INDEXED BY events_of_restores WHERE {RESTORES}"
_RESTORED_BETWEEN: Final = (
    f"SELECT 1 FROM events INDEXED BY events_of_restores WHERE {RESTORES} AND at_ms BETWEEN ? AND ?"
)
_SCHEDULE_RUNS: Final = f"runs INDEXED BY runs_by_target WHERE NOT {JOB_RUN} AND digest = :digest"
_JOB_RUNS: Final = f"runs INDEXED BY runs_of_job_target WHERE {JOB_RUN}"
_ANY_CANDIDATE: Final = f"""
    SELECT 1 FROM {_SCHEDULE_RUNS} AND run_id >= :low AND run_id < :high
    UNION ALL SELECT 1 FROM {_JOB_RUNS} AND scheduled_for_ms BETWEEN :at AND :last LIMIT 1"""
_ID_PREFIX: Final = "printf('%08x-%04x', value >> 16, value & 0xffff)"
"""SQL: `RunCursor.first_run_id` of a time."""
_AT_TIME: Final = f"""scheduled_for_ms = value AND run_id >= {_ID_PREFIX} AND run_id < {_ID_PREFIX} || '~'
    AND namespace = IFNULL(:namespace, namespace)"""
_SAME_TARGET: Final = f"""
    SELECT value, run_id FROM json_each(:times) CROSS JOIN {_SCHEDULE_RUNS} AND {_AT_TIME}
    UNION ALL SELECT value, run_id FROM json_each(:times) CROSS JOIN {_JOB_RUNS} AND digest = :digest AND {_AT_TIME}
    ORDER BY run_id"""
_SAME_TARGET_PRUNED: Final = (
    f"SELECT {SCHEDULE_COLUMNS} FROM schedules INDEXED BY schedules_pruned WHERE {LAST_DIGEST} = :digest"
    " AND pruned_before_ms >= :at AND namespace = IFNULL(:namespace, namespace) ORDER BY pruned_before_ms, schedule_id"
)
_NEIGHBOUR: Final = "SELECT created_revision FROM runs WHERE schedule_id = :id AND scheduled_for_ms"
_NEIGHBOURS_CREATED: Final = (
    f"SELECT ({_NEIGHBOUR} < :at ORDER BY scheduled_for_ms DESC LIMIT 1),"
    f" ({_NEIGHBOUR} > :at ORDER BY scheduled_for_ms LIMIT 1)"
)
_IS_LEFT_BY_PAUSE: Final = f"""resolution IS NULL AND (reason = '{DISABLED}'
    OR (reason = '{NOT_SUCCEEDED}' AND (SELECT state FROM runs WHERE run_id = skips.blocked_by) = 'Succeeded'))"""
# The later ranges are ruled out in the index, so that a short span does not pay for reading `:limit` whole rows.
_SKIPS_WITHIN: Final = f"""
    SELECT {SKIP_COLUMNS} FROM (
        SELECT first_ms AS start_ms FROM skips INDEXED BY skips_of_schedule
        WHERE schedule_id = :id AND last_ms >= :first ORDER BY last_ms LIMIT :limit
    ) CROSS JOIN skips ON schedule_id = :id AND first_ms = start_ms
    WHERE start_ms <= :last ORDER BY last_ms, first_ms"""
_LEFT_BY_PAUSE: Final = f"""
    SELECT first_ms FROM skips WHERE schedule_id = ? AND first_ms BETWEEN ? AND ? AND {_IS_LEFT_BY_PAUSE}
    ORDER BY first_ms LIMIT ?"""
# An upstream run for an earlier time counts if it succeeded during the pause.
_LEFT_BY_PAUSE_SINCE: Final = f"""
    SELECT IFNULL(MIN(first_ms), 0), IFNULL(MAX(first_ms), 0), COUNT(*) FROM skips
    WHERE schedule_id = :id AND {_IS_LEFT_BY_PAUSE}
        AND (first_ms >= :since OR (SELECT ended_ms FROM runs WHERE run_id = skips.blocked_by) >= :since)"""
_SKIPPED: Final = f"""
    SELECT IFNULL(MIN(first_ms), 0), IFNULL(MAX(last_ms), 0), IFNULL(SUM(count), 0) FROM (
        SELECT first_ms, last_ms, count FROM skips WHERE schedule_id = :id AND last_ms > :after
            AND reason IN {REPLAYABLE} AND resolution IS NULL AND (blocked_by = :run OR last_ms >= :since)
        UNION ALL
        SELECT scheduled_for_ms, scheduled_for_ms, 1 FROM runs INDEXED BY runs_of_schedule
            WHERE schedule_id = :id AND state = 'Skipped' AND run_id > :run
            AND scheduled_for_ms > :after AND resolution IS NULL AND ended_ms >= :since)"""


def classify(
    db: sqlite3.Connection,
    head: Head,
    schedule: Schedule,
    at_ms: int,
    *,
    shifted: bool = False,
    reproduced: bool = False,
    once_decides: bool = False,
    version: int = VERSION,
    assumed_success: str | None = None,
) -> Verdict:
    """Read an occurrence's records and return whether it never launched, may have launched or was declined, and why.

    `shifted`: a neighbouring record lies at a time that the current calendar does not yield.
    `reproduced`: the current calendar yields exactly the skip range that holds this time.
    `once_decides`: see `Evidence`.
    `version`: the state machine must pass that of its command.
    `assumed_success`: the ID of the upstream schedule's run for this time, to count as Succeeded whatever is stored.
    """
    record = queries.run_or_skip_at(db, schedule.schedule_id, at_ms)
    if isinstance(record, Run):
        evidence = Evidence(record, queries.attempts(db, record.run_id), from_backup=is_from_backup(db, head, record))
        return occurrence.classify(head, schedule, at_ms, evidence)
    name, covered = f"{schedule.spec.namespace}/{schedule.spec.name}", occurrence.coverage_of(schedule)
    is_past = at_ms <= head.now_ms or at_ms <= nominal_present_ms(db, schedule, head.now_ms)
    evidence = Evidence(
        record,
        reproduced=reproduced,
        shifted=shifted,
        once_decides=once_decides,
        once_guards_surplus=once_decides and surplus.is_guarded_by_once(db, head, schedule, at_ms),
        is_surplus=is_past and surplus.is_surplus(db, head, schedule, at_ms),
        forgotten=at_ms < covered.created_ms and _has_row(db, _DELETED, name, at_ms, covered.created_ms),
        may_have_new_key=at_ms <= covered.retimed_ms and _has_row(db, _RESTORED_BETWEEN, at_ms, covered.retimed_ms),
        has_predecessor=Feature.RECORDED_DEPENDANTS.is_in(version) and predecessors.may_have_run(db, schedule, at_ms),
    )
    awaits_assumed = record is None or occurrence.is_inherited(record) or record.blocked_by == assumed_success
    if assumed_success is not None and awaits_assumed:
        return occurrence.classify(head, schedule, at_ms, replace(evidence, upstream_succeeded=True))
    return occurrence.classify(head, schedule, at_ms, _with_upstream_result(db, schedule, at_ms, evidence))


def _has_row(db: sqlite3.Connection, query: str, *values: object) -> bool:
    return db.execute(query, values).fetchone() is not None


def was_planned_with_others(db: sqlite3.Connection, run: Run) -> bool:
    """Return whether the command that created a scheduled run also created that of the previous or next occurrence."""
    values = {"id": run.schedule_id, "at": run.scheduled_for_ms}
    revisions = db.execute(_NEIGHBOURS_CREATED, values).fetchone()
    return run.created_revision is not None and run.created_revision in revisions


def restore_revision(db: sqlite3.Connection) -> int:
    """Return the revision of the latest restore, or 0. Its audit event is never pruned."""
    revision: int = db.execute(_RESTORE_REVISION).fetchone()[0]
    return revision


def is_from_backup(db: sqlite3.Connection, head: Head, run: Run, attempts: Sequence[Attempt] | None = None) -> bool:
    """Return whether a run's result comes from a backup, so that a later rerun may be missing from it.

    A run returns to such a result if its forced rerun never launches. An attestation does not make it current: the work
    may have succeeded after the backup, and a worker does not promptly repeat a report that was acknowledged.

    `attempts`: the run's, from a caller whose cache may be ahead of the tables.
    """
    if head.restored_ms is None or run.ended_ms is None:
        return False
    revision = restore_revision(db)
    if run.revision <= revision if revision else occurrence.predates_restore(head, run):
        return True
    is_forced = RESTORED in (run.overrides or "").split(",")
    if not is_forced and (run.is_delivery or run.state not in {RunState.QUIESCED, RunState.CANCELLED}):
        return False
    if attempts is None:
        attempts = queries.attempts(db, run.run_id)
    launched = [each for each in attempts if was_launched(each)]
    if is_forced and not any(each.n > run.reopened_after for each in launched):
        return True
    return bool(launched) and launched[-1].generation < head.generation


def upstream_of(db: sqlite3.Connection, schedule: Schedule) -> Schedule | None:
    """Return the schedule that this one runs after, or None."""
    trigger = schedule.spec.trigger
    return queries.schedule_named(db, schedule.spec.namespace, trigger.schedule) if isinstance(trigger, After) else None


def is_upstream_running(db: sqlite3.Connection, dependant: Schedule, at_ms: int) -> bool:
    """Return whether an unfinished run up the chain, such as a rerun, may still start a dependant's skipped occurrence."""
    run = awaited_run(db, dependant, at_ms)
    return run is not None and run.ended_ms is None  # nothing waits for a released run


def awaited_run(db: sqlite3.Connection, dependant: Schedule, at_ms: int) -> Run | None:
    """Return the nearest run up the chain for a time, if it has no result and no resolution lies in between."""
    schedule = dependant
    while schedule.deleted_ms is None and (upstream := upstream_of(db, schedule)) is not None:
        record = queries.run_or_skip_at(db, upstream.schedule_id, at_ms)
        if isinstance(record, Run):
            return None if record.state in TERMINAL else record
        if record is not None and record.resolution is not None:
            return None
        schedule = upstream
    return None


def up_chain(db: sqlite3.Connection, schedule: Schedule) -> list[Schedule]:
    """Return a schedule and then its upstreams, nearest first."""
    chain = [schedule]
    while (upstream := upstream_of(db, chain[-1])) is not None:
        chain.append(upstream)
    return chain


def root_of(db: sqlite3.Connection, schedule: Schedule) -> Schedule:
    """Return the schedule whose calendar gives this one its times: itself, unless it is a dependant."""
    return up_chain(db, schedule)[-1]


def nominal_present_ms(db: sqlite3.Connection, schedule: Schedule, now_ms: int) -> int:
    """Return `now_ms`, or the later nominal time up to which `shift` has moved a chain's occurrences into the past."""
    root = root_of(db, schedule)
    return now_ms if root.moves is None else max(now_ms, root.watermark_ms)


def _with_upstream_result(db: sqlite3.Connection, schedule: Schedule, at_ms: int, evidence: Evidence) -> Evidence:
    """Add the result of the upstream run for `at_ms`, if a dependency decides this occurrence."""
    skip = evidence.record
    found: Run | SkipRange | None
    is_inherited = isinstance(skip, SkipRange) and occurrence.is_inherited(skip)
    if isinstance(skip, SkipRange) and skip.reason in {NOT_SUCCEEDED, REDEFINED} and not is_inherited:
        found = queries.run(db, skip.blocked_by or "")
    elif (skip is None or is_inherited) and (upstream := upstream_of(db, schedule)) is not None:
        found = queries.run_or_skip_at(db, upstream.schedule_id, at_ms)
    elif is_inherited:
        found = None  # it no longer runs after the schedule that skipped this time
    else:
        return evidence
    if is_done(found):
        return replace(evidence, upstream_succeeded=True)
    if not isinstance(found, Run):
        return replace(evidence, upstream_succeeded=False)
    if found.state is RunState.SUCCEEDED:
        return replace(evidence, upstream_succeeded=True)
    has_reported = occurrence.finished_with_reported_success(found, queries.attempts(db, found.run_id))
    return replace(evidence, upstream_succeeded=False, upstream_reported_success=has_reported)


def first_run_of_target(
    db: sqlite3.Connection, head: Head, spec: ScheduleSpec, times_ms: Sequence[int], *, same_namespace: bool
) -> tuple[int, str] | None:
    """Return the first of the ascending times at which a retained schedule or job may have run the same target, and its name.

    The search is limited to the namespace of `spec` if `same_namespace` is set or the target uses an endpoint.
    """
    is_scoped = same_namespace or spec.endpoint is not None  # endpoints are per namespace
    namespace, digests = spec.namespace if is_scoped else None, equivalent_digests(default_target(spec))
    found = (_first_run_of_digest(db, head, digest, namespace, times_ms) for digest in digests)
    return min(filter(None, found), key=itemgetter(0), default=None)


def _first_run_of_digest(
    db: sqlite3.Connection, head: Head, digest: str, namespace: str | None, times_ms: Sequence[int]
) -> tuple[int, str] | None:
    values = {
        "digest": digest,
        "namespace": namespace,
        "at": times_ms[0],
        "last": times_ms[-1],
        "times": msgspec.json.encode(times_ms).decode(),
        "low": RunCursor(times_ms[0], 0, "").first_run_id,
        "high": RunCursor(times_ms[-1] + 1, 0, "").first_run_id,
    }
    found: list[tuple[int, str]] = []
    has_runs = db.execute(_ANY_CANDIDATE, values).fetchone() is not None  # if not, this saves two seeks per time
    for at_ms, run_id in db.execute(_SAME_TARGET, values).fetchall() if has_runs else ():
        run = queries.run(db, run_id)
        assert run is not None, "it was listed a moment ago"
        if occurrence.classify_run(head, run, queries.attempts(db, run_id)).launch is Launch.POSSIBLE:
            found.append((at_ms, f"{run.namespace}/{run.schedule}"))
            break
    for other in map(schedule_of, db.execute(_SAME_TARGET_PRUNED, values).fetchall()):
        trigger = other.spec.trigger
        shared = set(trigger.instants_ms).intersection(times_ms) if isinstance(trigger, At) else times_ms[:1]
        if shared and min(shared) <= (other.pruned_before_ms or 0):
            found.append((min(shared), f"{other.spec.namespace}/{other.spec.name}"))
    return min(found, key=itemgetter(0), default=None)


def skipped_since(db: sqlite3.Connection, head: Head, run: Run, since_ms: int) -> tuple[int, int, int]:
    """Return the first time, last time and count of the replayable skips by a run or since a time; zeros if none.

    These are the skips of its schedule, after any restore, that `backfill --include-skipped` could run.
    """
    after_ms = max(run.scheduled_for_ms or run.created_ms, head.restored_ms or 0)
    values = {"id": run.schedule_id, "run": run.run_id, "after": after_ms, "since": since_ms}
    found: tuple[int, int, int] = db.execute(_SKIPPED, values).fetchone()
    return found


def skips_within(db: sqlite3.Connection, schedule_id: str, first_ms: int, last_ms: int, limit: int) -> list[SkipRange]:
    """Return the skip ranges that overlap a span, oldest first."""
    values = {"id": schedule_id, "first": first_ms, "last": last_ms, "limit": limit}
    return [SkipRange(*row) for row in db.execute(_SKIPS_WITHIN, values)]


def times_left_by_pause(db: sqlite3.Connection, schedule_id: str, first_ms: int, last_ms: int, limit: int) -> list[int]:
    """Return the times of a dependant's skips that wait for no upstream run and that no policy caused, oldest first."""
    return [at_ms for (at_ms,) in db.execute(_LEFT_BY_PAUSE, (schedule_id, first_ms, last_ms, limit))]


def left_by_pause_since(db: sqlite3.Connection, schedule_id: str, since_ms: int) -> tuple[int, int, int]:
    """Return the first time, last time and count of the `times_left_by_pause` that arose since then; zeros if none."""
    found: tuple[int, int, int] = db.execute(_LEFT_BY_PAUSE_SINCE, {"id": schedule_id, "since": since_ms}).fetchone()
    return found


def successes_since(
    db: sqlite3.Connection, schedule_id: str, first_ms: int, ended_ms: int, limit: int, *, newest: bool
) -> list[Run]:
    """Return the scheduled runs from `first_ms` on that succeeded at or after `ended_ms`, oldest or `newest` first."""
    query = (
        "SELECT run_id FROM runs INDEXED BY runs_of_schedule WHERE schedule_id = ? AND state = 'Succeeded'"
        " AND run_id >= ? AND ended_ms >= ? AND scheduled_for_ms IS NOT NULL"
        f" ORDER BY run_id {'DESC' if newest else 'ASC'} LIMIT ?"
    )
    values = (schedule_id, RunCursor(first_ms, 0, "").first_run_id, ended_ms, limit)
    runs = (queries.run(db, run_id) for (run_id,) in db.execute(query, values).fetchall())
    return [run for run in runs if run is not None]


def run_times_within(
    db: sqlite3.Connection, schedule_id: str, state: RunState, first_ms: int, last_ms: int, limit: int
) -> list[int]:
    """Return the scheduled times of a schedule's runs in one state, oldest first."""
    query = (
        "SELECT scheduled_for_ms FROM runs INDEXED BY runs_of_schedule WHERE schedule_id = ? AND state = ?"
        " AND run_id >= ? AND run_id < ? AND scheduled_for_ms IS NOT NULL ORDER BY run_id LIMIT ?"
    )
    span = (RunCursor(max(at_ms, 0), 0, "").first_run_id for at_ms in (first_ms, last_ms + 1))
    return [at_ms for (at_ms,) in db.execute(query, (schedule_id, state.value, *span, limit))]


def run_times_among(db: sqlite3.Connection, schedule_id: str, times_ms: Iterable[int]) -> list[int]:
    """Return those of the given times for which a schedule has a run."""
    query = (
        "SELECT scheduled_for_ms FROM runs"
        " WHERE schedule_id = ? AND scheduled_for_ms IN (SELECT value FROM json_each(?))"
    )
    return [at_ms for (at_ms,) in db.execute(query, (schedule_id, msgspec.json.encode(list(times_ms)).decode()))]


def expired_pauses(db: sqlite3.Connection, now_ms: int, limit: int) -> list[str]:
    """Return the ids of the schedules whose `disable --until` has expired."""
    query = "SELECT schedule_id FROM schedules WHERE resume_ms <= ? ORDER BY resume_ms, schedule_id LIMIT ?"
    return [row[0] for row in db.execute(query, (now_ms, limit))]


def recorded_times(
    db: sqlite3.Connection, schedule_id: str, span_ms: tuple[int, int], limit: int, *, newest: bool
) -> set[int]:
    """Return the scheduled times of runs and the ends of skip ranges within an inclusive span.

    Args:
        limit: applies separately to runs, range starts and range ends; `newest` keeps the latest, else the earliest.
    """
    span = f"schedule_id = ? AND {{0}} BETWEEN ? AND ? ORDER BY {{0}} {'DESC' if newest else 'ASC'} LIMIT ?"
    columns = (("runs", "scheduled_for_ms"), ("skips", "first_ms"), ("skips", "last_ms"))
    statements = (f"SELECT {column} FROM {table} WHERE {span.format(column)}" for table, column in columns)
    return {row[0] for each in statements for row in db.execute(each, (schedule_id, *span_ms, limit))}


def held_schedule_ids(db: sqlite3.Connection) -> frozenset[str]:
    return frozenset(row[0] for row in db.execute("SELECT schedule_id FROM schedules WHERE held_ms IS NOT NULL"))


def skips_starting_within(db: sqlite3.Connection, schedule_id: str, first_ms: int, last_ms: int) -> list[SkipRange]:
    """Return the skip ranges that start within a span, oldest first."""
    query = f"SELECT {SKIP_COLUMNS} FROM skips WHERE schedule_id = ? AND first_ms BETWEEN ? AND ? ORDER BY first_ms"
    return [SkipRange(*row) for row in db.execute(query, (schedule_id, first_ms, last_ms))]
