"""Resolves a run from its id, a suffix of its id, or the name of a schedule or one-off job."""

import re
import sqlite3
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.jobs import AMBIGUOUS_NAME, JOB_HAS_NO_RUN
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.ids import SCHEDULE_PREFIX, format_timestamp, is_job, job_id, job_ids_meant_by, job_name
from fencepost.runner.management.api.access.permissions import may_access

ID_SUFFIX: Final = re.compile(r"[0-9a-f-]{8,35}")
BATCH_SIZE: Final = 5_000  # ids per step; about 2 ms
MAX_LISTED: Final = 10


def resolve_run(db: sqlite3.Connection, principal: Principal, reference: str) -> Sliced[tuple[sqlite3.Connection, str]]:
    """Return the connection of the current slice, and the ID that a reference stands for.

    A reference is a run ID, a unique ID suffix, or a name as in `resolve_name`. A schedule stands for its latest run
    that was not skipped, and a one-off job for its only run. An ID or a suffix without a visible match stands for itself.

    Raises:
        Problem: 404 for a name without a visible run, 409 for several matches.
    """
    if "/" in reference:
        return db, _run_id_of(db, resolve_name(db, principal, reference))
    reference = reference.lower()
    if queries.run(db, reference) is not None or ID_SUFFIX.fullmatch(reference) is None:
        return db, reference
    matches = yield from _scan_for_suffix(db, reference)
    db = yield
    return db, _only_match(db, principal, reference, matches)


def resolve_name(
    db: sqlite3.Connection, principal: Principal, reference: str, *, or_schedule: bool = False
) -> Schedule:
    """Return the row of the schedule or one-off job that NAMESPACE/NAME refers to.

    A job's ID must match exactly, and goes before a schedule that is deleted or matches only in lower case. The
    prefixes `job:` and `schedule:` before NAME select one kind.

    Args:
        or_schedule: choose the schedule if the name is ambiguous.

    Raises:
        Problem: 404 for no visible match, 409 if a schedule and a job both have exactly this name.
    """
    namespace, _, name = reference.partition("/")
    namespace, bare = namespace.lower(), name.removeprefix(SCHEDULE_PREFIX)
    if not may_access(principal, namespace):
        raise _no_such_name(reference)
    schedule = None if is_job(bare.lower()) else queries.schedule_named(db, namespace, bare.lower())
    rows = (queries.schedule_named(db, namespace, job_name(each)) for each in job_ids_meant_by(name))
    job = next(filter(None, rows), None)
    if schedule is not None and job is not None and schedule.deleted_ms is None and schedule.spec.name == bare:
        if bare == name and not or_schedule:
            choices = f"{namespace}/{SCHEDULE_PREFIX}{name} or {namespace}/{job.spec.name}"
            detail = f"{namespace}/{name} is both a schedule and a one-off job; write {choices}."
            raise Problem(409, "Conflict", detail, "not_done", code=AMBIGUOUS_NAME)
        return schedule
    if (found := job or schedule) is None:
        raise _no_such_name(reference)
    return found


def _no_such_name(reference: str) -> Problem:
    summary = f"There is no schedule or one-off job {reference!r}"
    detail = f"{summary}; `fencepost schedules` and `fencepost jobs` list them."
    fields = {"summary": f"{summary}.", "command": "fencepost schedules"}
    return Problem(404, "Not Found", detail, "not_done", code="no_such_schedule", fields=fields)


def _run_id_of(db: sqlite3.Connection, row: Schedule) -> str:
    """Return the ID of a job's run or a schedule's latest one; raise a 404 if there is none."""
    namespace, name = row.spec.namespace, row.spec.name
    if (job := job_rows.by_name(db, namespace, name)) is not None:
        if (run := queries.run(db, job.run_id(queries.head(db).cluster_id))) is not None:
            return run.run_id
        why = f"it is due at {format_timestamp(job.due_ms)}" if job.is_scheduled else "it was cancelled before its time"
        detail = f"The job {f'{namespace}/{job_id(name)}'!r} has no run: {why}."
        raise Problem(404, "Not Found", detail, "not_done", code=JOB_HAS_NO_RUN)
    if (latest := queries.latest_run_id(db, row.schedule_id)) is None:
        detail = (
            f"No run of {namespace}/{name} is retained; `fencepost why {namespace}/{name}` explains its occurrences."
        )
        raise Problem(404, "Not Found", detail, "not_done")
    return latest


def _scan_for_suffix(db: sqlite3.Connection, suffix: str) -> Sliced[set[str]]:
    """Scan all run IDs, whatever their visibility. A suffix index would slow down every run."""
    # The few unfinished runs come first, so that none is missed by finishing during the search.
    unfinished = (each for state in RunState if state not in TERMINAL for each in queries.run_ids(db, state))
    matches = {each for each in unfinished if each.endswith(suffix)}
    for state in (each for each in RunState if each in TERMINAL):
        before = None
        while True:
            db = yield
            ids = queries.run_ids(db, state, before=before, limit=BATCH_SIZE)
            matches.update(each for each in ids if each.endswith(suffix))
            if len(ids) < BATCH_SIZE:
                break
            before = ids[-1]
    return matches


def _only_match(db: sqlite3.Connection, principal: Principal, suffix: str, matches: set[str]) -> str:
    """Return the only visible match, or the suffix itself if there is none; raise 409 if there are several."""
    runs = [run for each in sorted(matches) if (run := queries.run(db, each)) is not None]
    visible = [run for run in runs if may_access(principal, run.namespace)]
    if len(visible) <= 1:
        return visible[0].run_id if visible else suffix
    named = "; ".join(map(_describe_run, visible[:MAX_LISTED]))
    more = f"; and {len(visible) - MAX_LISTED} more" if len(visible) > MAX_LISTED else ""
    detail = f"{len(visible)} runs end in {suffix}: {named}{more}. Give more digits."
    raise Problem(409, "Conflict", detail, "not_done")


def _describe_run(run: Run) -> str:
    """Return `ID (namespace/schedule, time, state)`."""
    at_ms = run.triggered_ms if run.scheduled_for_ms is None else run.scheduled_for_ms
    assert at_ms is not None, "a run is planned or triggered"
    return f"{run.run_id} ({run.namespace}/{run.schedule}, {format_timestamp(at_ms)}, {run.state.value})"
