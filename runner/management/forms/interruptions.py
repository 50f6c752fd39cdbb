"""Finds what a status says about a run that ended without a result, or whose rerun did not start."""

import sqlite3
from typing import Final

from fencepost.models.status.interruptions import LOST, reported_stop_cause
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState
from fencepost.runner.checkpoint.states.attempt import was_attested
from fencepost.runner.checkpoint.states.evidence import reports_of
from fencepost.runner.checkpoint.states.run import WITHDRAWN
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access.events import fact_of

_MAX_EVENTS: Final = 20
"""Only late reports and resolutions follow the event that finished a run."""


def stop_cause_of(last: Attempt | None) -> str | None:
    """Return why a run's last attempt stopped without a result; None if it has one, or no cause was reported."""
    if last is None or last.state is not AttemptState.QUIESCED:
        return None
    return LOST if was_attested(last) else reported_stop_cause(reports_of(last))


def failed_after_loss(run: Run | None, last: Attempt | None) -> bool:
    """Return whether a run is Quiesced only because of an earlier attempt, so that its state hides a failure."""
    if run is None or last is None:
        return False
    return run.state is RunState.QUIESCED and last.state is AttemptState.FAILED


def was_rerun_withdrawn(db: sqlite3.Connection, run: Run | None) -> bool:
    """Return whether a run has its earlier result again, which would otherwise read as a second failure."""
    if run is None or not run.given_up:
        return False
    for event in queries.events(db, run_id=run.run_id, limit=_MAX_EVENTS):
        if event.op in {"rerun", "withdraw"}:
            fact = fact_of(event)
            return fact is not None and fact.code == WITHDRAWN
    return False
