"""What became of the work of a Cancelled or Quiesced run: whether it had started, and the result that it reported."""

import sqlite3
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.models.jobs import JobForm
from fencepost.models.runs import RunForm, ShowForm
from fencepost.runner.checkpoint.records import Attempt, Run, RunState
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.attempt_commands import NOT_STARTED
from fencepost.runner.checkpoint.states.completion import FAILED, left_work_in_flight, reported_result
from fencepost.runner.checkpoint.states.evidence import SUCCEEDED, reason_if_cancelled
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules.coverage import is_from_backup
from fencepost.runner.checkpoint.tables.webhooks.deliveries import may_have_been_delivered

_NEVER_STARTED: Final = frozenset({NOT_STARTED, "refused"})


def with_cancelled_work[Form: (RunForm, ShowForm, JobForm)](form: Form, db: sqlite3.Connection, run: Run) -> Form:
    """Return the form with `reported_result` if its run is Cancelled or Quiesced, and `started` if it is Cancelled."""
    if run.state not in {RunState.CANCELLED, RunState.QUIESCED}:
        return form
    launched = [each for each in queries.attempts(db, run.run_id) if _may_have_started(each)]
    if run.state is RunState.QUIESCED:
        return replace(form, reported_result=_result_of_run(launched))
    started: bool | None = any(map(_has_started, launched))
    if not started and (launched or may_have_been_delivered(db, run) or is_from_backup(db, queries.head(db), run)):
        started = None
    return replace(form, started=started, reported_result=_result_of_run(launched))


def _result_of_run(launched: Sequence[Attempt]) -> str | None:
    """Return a success of any attempt, or else the last result, unless work in flight may have completed."""
    results = [_reported_result(each) for each in launched if not left_work_in_flight(each)]
    if "succeeded" in results:
        return "succeeded"
    return results[-1] if results and len(results) == len(launched) else None


def _may_have_started(attempt: Attempt) -> bool:
    return was_launched(attempt) and (reason_if_cancelled(attempt) or attempt.reason) not in _NEVER_STARTED


def _has_started(attempt: Attempt) -> bool:
    """A pod is accepted before it has a node, so only a result shows that it started."""
    return attempt.execution_id is not None and (attempt.kind != "pod" or _reported_result(attempt) is not None)


def _reported_result(attempt: Attempt) -> str | None:
    result = reported_result(attempt)
    return result if result in {SUCCEEDED, FAILED} else None
