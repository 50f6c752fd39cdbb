"""Finds the runs of a schedule around a time, for advice. Each query seeks, and reads a bounded number of rows."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Mapping
from typing import Final

import msgspec

from fencepost.models.outstanding.resolutions import DONE
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables.schema import RUNS_AFTER
from fencepost.runner.ids import MAX_TIMESTAMP_MS

MAX_NEARBY: Final = 10
MAX_SUMMARIES: Final = 100
"""Summaries cost far less than whole runs, so a search for a success can go further."""

_NOT_ENDED_BEFORE: Final = "IFNULL(ended_ms, :since) >= :since"
_SUCCEEDED_MS: Final = """
    SELECT MAX(attempts.ended_ms, admitted_ms) FROM attempts
    WHERE attempts.run_id = runs.run_id AND attempts.state = 'Succeeded' ORDER BY n DESC LIMIT 1"""
_IS_DONE: Final = f"json_extract(resolution, '$.outcome') IS '{DONE}'"
_COLUMNS: Final = (
    f"run_id, state, ended_ms, {_IS_DONE}, IIF(state = 'Succeeded', MIN(ended_ms, ({_SUCCEEDED_MS})), NULL)"
)
_SUMMARY: Final = f"SELECT {_COLUMNS} FROM runs"
# A trigger's ID is its idempotency key, which sorts by time.
_LATEST_MANUAL: Final = f"""(
    SELECT run_id, state, created_ms, ended_ms, resolution FROM runs INDEXED BY runs_triggered
    WHERE schedule_id = :id AND trigger_id IS NOT NULL ORDER BY trigger_id DESC LIMIT {MAX_SUMMARIES}) AS runs"""
_MANUAL: Final = f"SELECT {_COLUMNS} FROM {_LATEST_MANUAL} WHERE {_NOT_ENDED_BEFORE}"
_UNSUCCESSFUL: Final = ", ".join(f"'{state.value}'" for state in TERMINAL if state is not RunState.SUCCEEDED)
_DONE_OR_UNFINISHED: Final = f"{_MANUAL} AND (state NOT IN ({_UNSUCCESSFUL}) OR {_IS_DONE})"
_FIRST_OPEN_FAILURE: Final = f"""
    SELECT MIN(created_ms) FROM {_LATEST_MANUAL} WHERE state IN ('Failed', 'Quiesced', 'Unknown') AND created_ms < :at
        AND IFNULL(json_extract(resolution, '$.at_ms'), :at) >= :at"""
_SCHEDULED: Final = "SELECT run_id, created_ms, ended_ms FROM runs WHERE schedule_id = :id AND scheduled_for_ms"
_AROUND: Final = f"""
    SELECT run_id FROM (
        SELECT * FROM ({_SCHEDULED} < :first ORDER BY scheduled_for_ms DESC LIMIT {MAX_NEARBY})
        UNION ALL SELECT * FROM ({_SCHEDULED} > :last ORDER BY scheduled_for_ms LIMIT {MAX_NEARBY})
    ) WHERE {_NOT_ENDED_BEFORE} AND created_ms <= :until"""
_FROM: Final = f"""
    {_SUMMARY} WHERE schedule_id = :id AND scheduled_for_ms BETWEEN :first AND :last
    ORDER BY scheduled_for_ms LIMIT {MAX_SUMMARIES}"""
_CREATED_REVISIONS: Final = f"""
    SELECT created_revision FROM runs WHERE schedule_id = ? AND scheduled_for_ms BETWEEN ? AND ?
    ORDER BY scheduled_for_ms LIMIT {MAX_NEARBY}"""
_IN_STATE: Final = "SELECT run_id FROM runs INDEXED BY runs_of_schedule WHERE schedule_id = :id AND state = :state"
_BOTH_ENDS: Final = f"""
    SELECT * FROM ({_IN_STATE} ORDER BY run_id LIMIT {MAX_NEARBY // 2})
    UNION SELECT * FROM ({_IN_STATE} ORDER BY run_id DESC LIMIT {MAX_NEARBY // 2}) ORDER BY run_id DESC"""
_PREVIOUS: Final = """
    SELECT MAX(at_ms) FROM (
        SELECT MAX(scheduled_for_ms) AS at_ms FROM runs WHERE schedule_id = :id AND scheduled_for_ms < :at
        UNION ALL SELECT MAX(first_ms) FROM skips WHERE schedule_id = :id AND first_ms < :at
        UNION ALL SELECT MAX(last_ms) FROM skips WHERE schedule_id = :id AND last_ms < :at)"""
_DEPENDANTS: Final = (
    f"SELECT schedule_id FROM schedules INDEXED BY schedules_after WHERE namespace = ? AND {RUNS_AFTER} = ?"
    f" AND {RUNS_AFTER} IS NOT NULL AND deleted_ms IS NULL"
)


class RunSummary(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A run's result.

    Attributes:
        succeeded_ms: if it is Succeeded, when its work ended by the worker's clock, but not before its permit or after
            `ended_ms`.
    """

    run_id: str
    state: RunState
    ended_ms: int | None
    is_resolved_done: bool = False
    succeeded_ms: int | None = None

    @property
    def is_success(self) -> bool:
        return self.state is RunState.SUCCEEDED or self.is_resolved_done


def summary(db: sqlite3.Connection, run_id: str) -> RunSummary:
    """Return the result of a run that exists."""
    return _summaries(db, f"{_SUMMARY} WHERE run_id = :id", {"id": run_id})[0]


def manual(db: sqlite3.Connection, schedule_id: str, since_ms: int) -> list[RunSummary]:
    """Return the latest manual runs that had not finished before a time, newest first."""
    return _summaries(db, _MANUAL, {"id": schedule_id, "since": since_ms})


def manual_done_or_unfinished(db: sqlite3.Connection, schedule_id: str, since_ms: int) -> list[RunSummary]:
    """Return those of `manual` that are a success or unfinished, without the cost of summarizing the failures."""
    return _summaries(db, _DONE_OR_UNFINISHED, {"id": schedule_id, "since": since_ms})


def first_open_failure_ms(db: sqlite3.Connection, schedule_id: str, at_ms: int) -> int | None:
    """Return when the oldest unsuccessful manual run that was still unresolved at a time was triggered."""
    found: int | None = db.execute(_FIRST_OPEN_FAILURE, {"id": schedule_id, "at": at_ms}).fetchone()[0]
    return found


def around(db: sqlite3.Connection, schedule_id: str, due_ms: tuple[int, int], open_ms: tuple[int, int]) -> list[str]:
    """Return the IDs of the scheduled runs next to the span `due_ms` that were unfinished during the span `open_ms`."""
    values = {"id": schedule_id, "first": due_ms[0], "last": due_ms[1], "since": open_ms[0], "until": open_ms[1]}
    return [run_id for (run_id,) in db.execute(_AROUND, values)]


def scheduled_from(
    db: sqlite3.Connection, schedule_id: str, first_ms: int, last_ms: int = MAX_TIMESTAMP_MS
) -> list[RunSummary]:
    """Return the first scheduled runs of an inclusive span."""
    return _summaries(db, _FROM, {"id": schedule_id, "first": first_ms, "last": last_ms})


def _summaries(db: sqlite3.Connection, query: str, values: Mapping[str, object]) -> list[RunSummary]:
    return msgspec.convert(db.execute(query, values).fetchall(), list[RunSummary], strict=False)


def created_revisions(db: sqlite3.Connection, schedule_id: str, due_ms: tuple[int, int]) -> list[int | None]:
    """Return the revisions that created the first scheduled runs of an inclusive span; None before cluster version 5."""
    return [revision for (revision,) in db.execute(_CREATED_REVISIONS, (schedule_id, *due_ms))]


def oldest_and_newest(db: sqlite3.Connection, schedule_id: str, state: RunState) -> list[str]:
    """Return the IDs of the first and the last runs in a state, newest first. A backlog may hide those at either end."""
    return [run_id for (run_id,) in db.execute(_BOTH_ENDS, {"id": schedule_id, "state": state.value})]


def first_candidate_ms(db: sqlite3.Connection, schedule_id: str, triggered_ms: int) -> int:
    """Return from when on a manual run may stand for an occurrence: the latest one before it, or any later one."""
    previous_ms = previous_occurrence_ms(db, schedule_id, triggered_ms + 1)
    return triggered_ms if previous_ms is None else previous_ms


def previous_occurrence_ms(db: sqlite3.Connection, schedule_id: str, at_ms: int) -> int | None:
    """Return the latest recorded occurrence before a time. Of a skip range, only the ends are recorded."""
    found: int | None = db.execute(_PREVIOUS, {"id": schedule_id, "at": at_ms}).fetchone()[0]
    return found


def dependants(db: sqlite3.Connection, namespace: str, name: str) -> list[str]:
    """Return the IDs of the schedules that run directly after this one, of which an apply allows only a few dozen."""
    return [schedule_id for (schedule_id,) in db.execute(_DEPENDANTS, (namespace, name))]
