"""Reads what became of a problem that is no longer present. Its absence alone does not show that it was fixed."""

import sqlite3
from collections.abc import Callable, Sequence
from functools import partial
from operator import attrgetter
from typing import Final

from fencepost.models.status.conditions import JobOutcome
from fencepost.runner.checkpoint.ops.schedule_ops import AlertMember, Ending
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.resolution import is_resolved
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import unsuccessful_jobs
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.schedules.stalls import SOON_MS
from fencepost.runner.checkpoint.tables.status import retrying

STABLE_SUCCESSES: Final = 3
"""Consecutive successes after which a frequent schedule counts as fixed."""
_RECENT: Final = (
    "SELECT state, scheduled_for_ms FROM runs WHERE schedule_id = ? AND scheduled_for_ms BETWEEN ? AND ?"
    " AND ended_ms IS NOT NULL AND resolution IS NULL ORDER BY scheduled_for_ms DESC LIMIT ?"
)


def find_ending(db: sqlite3.Connection, member: AlertMember, now_ms: int) -> Ending | None:
    """Return how an absent problem ended, or None while its work has yet to show that."""
    name, _, subject = member.problem.partition("/")
    return _READERS[name](db, subject, member, now_ms) if name in _READERS else "resolved"


def _inactivity(row: Schedule | None) -> Ending | None:
    if row is None or row.deleted_ms is not None:
        return "removed"
    return None if row.enabled and not row.spec.shadow else "paused"


def _of_pause(db: sqlite3.Connection, schedule_id: str, _member: AlertMember, _now_ms: int) -> Ending | None:
    return _inactivity(queries.schedule(db, schedule_id)) or "resolved"


def _of_schedule(db: sqlite3.Connection, schedule_id: str, member: AlertMember, now_ms: int) -> Ending | None:
    row, results = queries.schedule(db, schedule_id), schedule_lists.newest_results(db, [schedule_id])[schedule_id]
    if row is None or (_inactivity(row) and row.problem):
        return _inactivity(row)
    newest, named = max(results, key=attrgetter("run_id"), default=None), queries.run(db, member.example)
    if newest is None:  # any success was pruned
        is_fixed = named is None
    else:
        has_since = newest.at_ms >= member.seen_ms or named is None or named.state is RunState.SUCCEEDED
        is_fixed = newest.state is RunState.SUCCEEDED and has_since
    is_fixed |= is_resolved(named) or (newest is not None and is_resolved(queries.run(db, newest.run_id)))
    was_cancelled = named is not None and named.state is RunState.CANCELLED
    if was_cancelled and not is_fixed and not row.problem and _was_unknown(db, member.example):
        return _inactivity(row) or "removed"  # a manual schedule may never have the success that would end it
    if _inactivity(row) or not is_fixed or row.problem:
        return _inactivity(row)
    recent = db.execute(_RECENT, (schedule_id, now_ms - 2 * SOON_MS, now_ms, STABLE_SUCCESSES)).fetchall()
    is_frequent = len(recent) > 1 and recent[0][1] - recent[1][1] <= SOON_MS
    return None if is_frequent and any(state in {"Failed", "Quiesced"} for state, _ in recent) else "resolved"


def _was_unknown(db: sqlite3.Connection, run_id: str) -> bool:
    query = "SELECT 1 FROM events WHERE run_id = ? AND to_state IN ('Unknown', 'Cancelling unresolved') LIMIT 1"
    return db.execute(query, (run_id,)).fetchone() is not None


def _of_jobs(
    outcomes: Sequence[JobOutcome], db: sqlite3.Connection, task: str, member: AlertMember, now_ms: int
) -> Ending | None:
    run, since_ms = queries.run(db, member.example), member.seen_ms - unsuccessful_jobs.WINDOW_MS
    if run is not None and run.ended_ms is None:
        return None
    if "interrupted" in outcomes and _has_recent_interruption(run, now_ms):
        return None  # a later job of its task is outstanding, and stands for both
    is_left = unsuccessful_jobs.latest(db, task, outcomes, (since_ms, now_ms))
    is_closed = run is not None and (run.state is RunState.SUCCEEDED or is_resolved(run))
    return "resolved" if is_closed and not is_left else "expired"


def _has_recent_interruption(run: Run | None, now_ms: int) -> bool:
    if run is None or run.state not in {RunState.QUIESCED, RunState.UNKNOWN} or run.cancelled or is_resolved(run):
        return False
    return now_ms - (run.ended_ms or 0) <= unsuccessful_jobs.WINDOW_MS


def _of_retries(db: sqlite3.Connection, task: str, member: AlertMember, now_ms: int) -> Ending | None:
    """Only a success shows a fix. Jobs also stop retrying when they are cancelled or use up their attempts."""
    success_ms = retrying.last_success_ms(db, task, now_ms)
    if success_ms is not None and success_ms >= member.seen_ms:
        return "resolved"
    if retrying.count(db, retrying.group_of_task(task), limit=1):
        return None
    if (run := queries.run(db, member.example)) is None:
        return "expired"
    if run.ended_ms is None:
        return None
    if run.state is RunState.SUCCEEDED:  # a clock rewind has put that before the page
        return "resolved"
    return "removed" if run.cancelled else "expired"


def _of_outstanding(db: sqlite3.Connection, subject: str, _member: AlertMember, _now_ms: int) -> Ending | None:
    """The subject is `SCHEDULE_ID#STAGE` or `NAMESPACE/TASK#STAGE`. The work may only have moved to another stage."""
    namespace, is_job, task = subject.rpartition("#")[0].partition("/")
    if is_job:
        work = f"{outstanding_rows.TASK_PREFIX}{task}"
    elif (row := queries.schedule(db, namespace)) is not None:
        namespace, work = row.spec.namespace, row.schedule_id
    else:
        return "resolved"  # its row outlives its outstanding work
    stages = outstanding_rows.stages_of_work(db, namespace, work)
    if "rerunning" in stages or "unknown" in stages:
        return None
    return "superseded" if stages else "resolved"


def _of_late(db: sqlite3.Connection, _subject: str, member: AlertMember, _now_ms: int) -> Ending | None:
    """Work that failed after its page does not get here, unless a later page covers it; see `Problem.continues`."""
    if (run := queries.run(db, member.example)) is None:
        return "resolved"
    if run.ended_ms is None:
        return None
    if run.state is RunState.SUCCEEDED or is_resolved(run):
        return "resolved"
    return "superseded" if is_outstanding(run) else "removed"


def _of_waiting_work(db: sqlite3.Connection, _subject: str, member: AlertMember, _now_ms: int) -> Ending | None:
    namespace, _, name = member.example.partition("/")
    if (row := queries.schedule_named(db, namespace, name)) is None:  # renamed
        return "resolved"
    if not row.spec.is_job:
        return _inactivity(row) or "resolved"
    states = {state for (state,) in db.execute("SELECT state FROM runs WHERE schedule_id = ?", (row.schedule_id,))}
    return "expired" if "Skipped" in states else "removed" if "Cancelled" in states else "resolved"


def _of_waiting_runs(db: sqlite3.Connection, subject: str, member: AlertMember, now_ms: int) -> Ending | None:
    """A queue also empties when its runs miss their window."""
    namespace, _, name = member.example.partition("/")
    row, ending = queries.schedule_named(db, namespace, name), _of_waiting_work(db, subject, member, now_ms)
    return "expired" if ending == "resolved" and row is not None and row.problem == "missed" else ending


def _of_endpoint(db: sqlite3.Connection, subject: str, _member: AlertMember, _now_ms: int) -> Ending | None:
    row = queries.endpoint(db, *subject.split("/", 1))
    return "removed" if row is None else "expired" if row.off else "resolved"


def _of_rule(db: sqlite3.Connection, subject: str, _member: AlertMember, _now_ms: int) -> Ending | None:
    return _inactivity(queries.schedule_named(db, *subject.split("/", 1))) or "resolved"


def _of_unknown_runs(db: sqlite3.Connection, _subject: str, member: AlertMember, _now_ms: int) -> Ending | None:
    run = queries.run(db, member.example)
    return "stopped" if run is not None and run.state is RunState.QUIESCED and not is_resolved(run) else "resolved"


def _of_contradiction(db: sqlite3.Connection, _subject: str, member: AlertMember, _now_ms: int) -> Ending | None:
    """A person has decided again, unless retention deleted the run or its rerun has yet to finish."""
    if not member.example:  # it has no run
        return "resolved"
    if (run := queries.run(db, member.example)) is None:
        return "expired"
    return None if run.ended_ms is None else "resolved"


_READERS: Final[dict[str, Callable[[sqlite3.Connection, str, AlertMember, int], Ending | None]]] = {
    "unhealthy_schedules": _of_schedule,
    "outstanding": _of_outstanding,
    "late": _of_late,
    "pause_overdue": _of_pause,
    "task_failing": partial(_of_jobs, unsuccessful_jobs.FAILURES),
    "retries_failing": _of_retries,
    "jobs_interrupted": partial(_of_jobs, ("interrupted",)),
    "resolution_contradicted": _of_contradiction,
    "stranded": _of_waiting_work,
    "long_wait": _of_waiting_runs,
    "pool_stalled": _of_waiting_runs,
    "endpoint": _of_endpoint,
    "notification": _of_rule,
    "unresolved": _of_unknown_runs,
    "past_timeout": _of_unknown_runs,
}
"""By `Finding.problem`. The others concern the cluster, and are fixed once they are absent."""
