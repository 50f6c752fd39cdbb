"""Notes on the required work that a change stops. Unlike warnings, they never make `apply --strict` refuse."""

import sqlite3
from collections.abc import Iterable, Iterator, Mapping
from functools import cache, partial
from typing import Any, Final

from fencepost.models.wording import abbreviate
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.management_ops import RewindClock
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, SetEnabled
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.required_chains import CHAINS
from fencepost.runner.ids import format_timestamp

NOTED_OPS: Final = (SetEnabled, Delete, RewindClock)
MAX_NOTES: Final = 100
_RECORDED_AHEAD: Final = (
    f"{CHAINS} SELECT namespace || '/' || name, MIN(first_ms), MAX(last_ms) FROM ("  # noqa: S608 -- constants
    " SELECT chains.namespace, name, MAX(first_ms, :now) AS first_ms, last_ms FROM chains CROSS JOIN skips"
    " ON schedule_id = link_id AND last_ms > :now"
    " UNION ALL SELECT chains.namespace, chains.name, MAX(json_extract(value, '$[0]'), :now), json_extract(value, '$[1]')"
    " FROM chains CROSS JOIN schedules ON schedule_id = link_id, json_each(early_spans)"
    " WHERE json_extract(value, '$[1]') > :now) GROUP BY 1 ORDER BY 1"
)


def notes_on(db: sqlite3.Connection, op: Op, result: Mapping[str, Any]) -> list[str]:
    """Return the notes on a change that has just been committed."""
    match op:
        case SetEnabled(enabled=False) | Delete():
            return notes_on_stop(db, [(op.namespace, op.name)])
        case RewindClock() if result.get("finished"):
            return _capped(list(_notes_on_rewind(db)))
        case _:
            return []


def notes_on_stop(db: sqlite3.Connection, full_names: Iterable[tuple[str, str]]) -> list[str]:
    """Name the required schedules among these and their dependants."""
    dependants = cache(partial(queries.dependants, db))
    stopped, waiting, seen = [], list(full_names), set[tuple[str, str]]()
    while waiting:
        if (full_name := waiting.pop()) in seen:
            continue
        seen.add(full_name)
        namespace, name = full_name
        row = queries.schedule_named(db, namespace, name)
        if row is not None and row.spec.required and not row.spec.shadow:
            stopped.append(row.spec.qualified_name)
        waiting += [(namespace, each) for each in dependants(namespace).get(name, ())]
    if not stopped:
        return []
    names = ", ".join(sorted(stopped)) if len(stopped) <= MAX_NOTES else abbreviate(sorted(stopped))
    return [f"this stops required work, whose further occurrences will not be outstanding: {names}"]


def _notes_on_rewind(db: sqlite3.Connection) -> Iterator[str]:
    for name, first_ms, last_ms in db.execute(_RECORDED_AHEAD, {"now": queries.head(db).now_ms}):
        yield (
            f"required work {name} will not run from {format_timestamp(first_ms)} to {format_timestamp(last_ms)} at the"
            f" times that the wrong clock already ran, skipped or had resolved; see `fencepost next {name}`"
        )


def _capped(notes: list[str]) -> list[str]:
    more = len(notes) - MAX_NOTES
    return notes if more <= 0 else [*notes[:MAX_NOTES], f"the same applies to {more:,} more required schedules"]
