"""Finds what a status says about an unsuccessful run."""

import sqlite3
from typing import Final

from msgspec.structs import replace

from fencepost.models.status.conditions import plain_reason
from fencepost.models.status.interruptions import LOST, RESTORE, reported_stop_cause
from fencepost.models.status.latest_run import LatestRunForm
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState
from fencepost.runner.checkpoint.states.attempt import was_attested
from fencepost.runner.checkpoint.states.evidence import exception_class, reports_of
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.run import WITHDRAWN
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access.events import fact_of, is_partly_done
from fencepost.runner.checkpoint.tables.recovery.restored import is_restored
from fencepost.runner.checkpoint.tables.runs.throttles import Throttles
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.lost_work import is_under_review, never_launched

_MAX_EVENTS: Final = 20
"""Only late reports and resolutions follow the event that finished a run."""


def latest_run_form(db: sqlite3.Connection, run: Run | None, now_ms: int) -> LatestRunForm:
    """Describe the run that stands for a problem."""
    if run is None:
        return LatestRunForm()
    attempts = queries.attempts(db, run.run_id)
    form = LatestRunForm(
        run_id=run.run_id,
        state=run.state.value,
        reason=plain_reason(run.reason),
        ended_at=None if run.ended_ms is None else format_timestamp(run.ended_ms),
        never_launched=never_launched(queries.head(db), attempts),
        rerun_withdrawn=was_rerun_withdrawn(db, run),
        is_under_review=is_under_review(attempts, now_ms),
        is_partly_done=is_partly_done(db, run),
        is_outstanding=is_outstanding(run),
        blocked_group=run.group_name if blocks_group(db, run) else None,
    )
    if not attempts:
        return form
    last = attempts[-1]
    return replace(
        form,
        exit_code=last.exit_code,
        http_status=last.http_status,
        exception=exception_class(last),
        worker=last.worker,
        stop_cause=_stop_cause(db, last),
        failed_later=run.state is RunState.QUIESCED and last.state is AttemptState.FAILED,
    )


def blocks_group(db: sqlite3.Connection, run: Run) -> bool:
    """Return whether a run with an unconfirmed stop holds a slot of a group that has no free one."""
    if run.group_name is None or run.state not in {RunState.UNKNOWN, RunState.CANCELLING}:
        return False
    return Throttles.as_stored(db).is_full((run.pool, run.namespace, run.group_name))


def _stop_cause(db: sqlite3.Connection, last: Attempt) -> str | None:
    if last.state is not AttemptState.QUIESCED:
        return None
    if is_restored(db, last.run_id):
        return RESTORE
    return LOST if was_attested(last) else reported_stop_cause(reports_of(last))


def was_rerun_withdrawn(db: sqlite3.Connection, run: Run | None) -> bool:
    """Return whether a run has its earlier result again, which would otherwise read as a second failure."""
    if run is None or not run.given_up:
        return False
    for event in queries.events(db, run_id=run.run_id, limit=_MAX_EVENTS):
        if event.op in {"rerun", "withdraw"}:
            fact = fact_of(event)
            return fact is not None and fact.code == WITHDRAWN
    return False
