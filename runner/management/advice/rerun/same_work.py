"""Finds an unfinished run that is doing the work which a person is about to run again.

Its effects may not show yet, so a person who checks them would truthfully answer that the work was not done.
"""

import sqlite3
from collections.abc import Iterator

from fencepost.models.params import ParamValue
from fencepost.runner.checkpoint.apply.rerun.follow_edit import trigger_values
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.advice.rerun.manual_params import default_params, work_edited_since
from fencepost.runner.management.advice.rerun.verdict import Evidence


def find_same_work(db: sqlite3.Connection, evidence: Evidence, work: Run | int) -> str | None:
    """Return the ID of an unfinished run with the parameters of the work, or of a dependant that the work starts.

    Args:
        work: a run, or the time of the first of some occurrences.
    """
    for other in _unfinished_other_runs(db, evidence):
        schedule = queries.schedule_of_record(db, other)
        own, theirs = _params_of(db, schedule, work), _params_of(db, schedule, other)
        if own is None or theirs is None or own == theirs:
            return other.run_id
    return None


def _unfinished_other_runs(db: sqlite3.Connection, evidence: Evidence) -> Iterator[Run]:
    """Leave out the runs that only overlap it. They are for other times."""
    for work in (evidence, *evidence.dependants.values()):
        for other in work.other_runs:
            if other.kind == "overlapping" or other.run is None or other.run.state in TERMINAL:
                continue
            if (run := queries.run(db, other.run.run_id)) is not None:
                yield run


def _params_of(db: sqlite3.Connection, schedule: Schedule, work: Run | int) -> dict[str, ParamValue | None] | None:
    """Return None if they are not known. An occurrence has the defaults of its own time."""
    due_ms = work if isinstance(work, int) else work.scheduled_for_ms
    if due_ms is None:
        assert isinstance(work, Run), "only a manual run has no scheduled time"
        values = trigger_values(db, work)
        return None if values is None else dict(values)
    return None if "params" in work_edited_since(db, schedule, due_ms) else default_params(schedule)
