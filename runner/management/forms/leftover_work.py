"""Explains a run whose task's function has finished, but which waits for work that the function started."""

import sqlite3

from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState
from fencepost.runner.checkpoint.states.evidence import reports_of
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol.leftover_work import LEFTOVER_WORK, describe_wait


def describe_leftovers(attempt: Attempt, *, with_evidence: bool) -> str:
    """Return the function's result, what the attempt waits for and the fix; empty unless it is waiting so.

    Args:
        with_evidence: the caller may read the result and the names of the work.
    """
    is_followed = attempt.state in {AttemptState.ACCEPTED, AttemptState.CANCELLING} and not attempt.unresolved
    if not attempt.evidence or attempt.kind != "task" or not is_followed:
        return ""
    for report in reports_of(attempt):
        if report.execution_id == LEFTOVER_WORK and report.message:
            # Clients display text in backticks as a command.
            return report.message.replace("`", "'") if with_evidence else describe_wait()
    return ""


def leftovers_of_run(db: sqlite3.Connection, run: Run | None, *, with_evidence: bool) -> str:
    """Apply `describe_leftovers` to a run's latest attempt."""
    if run is None or run.kind != "task" or run.state not in {RunState.ACTIVE, RunState.CANCELLING}:
        return ""
    attempts = queries.attempts(db, run.run_id)
    return describe_leftovers(attempts[-1], with_evidence=with_evidence) if attempts else ""
