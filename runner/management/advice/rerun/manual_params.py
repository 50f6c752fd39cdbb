"""Tells a schedule's runs apart by their parameters, such as the refunds of different orders.

Other values do not prove other work, because a corrected parameter can be the same work. So they remove no caution,
which only mentions them. They keep advice from closing or cancelling one piece of work in favor of another.
"""

import sqlite3
from collections.abc import Sequence

from fencepost.models.params import ParamValue
from fencepost.runner.checkpoint.apply.rerun.follow_edit import trigger_values
from fencepost.runner.checkpoint.records import Run, Schedule, SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.advice.rerun.early_occurrences import earlier_time_ms
from fencepost.runner.management.advice.rerun.edit_history import edits_since


def default_params(schedule: Schedule) -> dict[str, ParamValue | None]:
    return {name: param.default for name, param in (schedule.spec.params or {}).items()}


def has_default_params(db: sqlite3.Connection, schedule: Schedule, manual: Run) -> bool:
    """Return whether a manual run has the values that an occurrence of its schedule would get now."""
    return (trigger_values(db, manual) or {}) == default_params(schedule)


def has_same_params(db: sqlite3.Connection, schedule: Schedule, manual: Run, other: Run | SkipRange) -> bool:
    """Return whether a manual run is known to have the values of another run or occurrence of its schedule."""
    due_ms = other.last_ms if isinstance(other, SkipRange) else other.scheduled_for_ms
    if due_ms is None:
        assert isinstance(other, Run), "only a manual run has no scheduled time"
        return trigger_values(db, manual) == trigger_values(db, other)
    if not has_default_params(db, schedule, manual):
        return False
    # An occurrence had the defaults of its own time.
    return "params" not in work_edited_since(db, schedule, due_ms)


def have_other_params(db: sqlite3.Connection, one: Run, other: Run) -> bool:
    """Return whether two runs of a schedule are known to have different values. An occurrence has the defaults."""
    first, second = trigger_values(db, one), trigger_values(db, other)
    if first is not None and second is not None:
        return first != second
    values = first or second
    schedule = queries.schedule(db, one.schedule_id) if values else None
    return schedule is not None and values != default_params(schedule)


def work_edited_since(db: sqlite3.Connection, schedule: Schedule, due_ms: int) -> Sequence[str]:
    """Return the keys in which a manual run may differ from an earlier occurrence. Limits do not count."""
    return edits_since(db, schedule, earlier_time_ms(db, schedule, due_ms), queries.head(db).now_ms).keys
