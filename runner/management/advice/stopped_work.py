"""Notes on the required work that a change stops. Unlike warnings, they never make `apply --strict` refuse."""

import json
import sqlite3
from collections.abc import Iterable, Mapping
from typing import Any, Final

from fencepost.models.wording import MAX_NAMED, abbreviate
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.management_ops import RewindClock
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, SetEnabled
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.required_chains import chains_through
from fencepost.runner.checkpoint.tables.schema import NOT_JOB
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, Sliced
from fencepost.runner.ids import format_timestamp

NOTED_OPS: Final = (SetEnabled, Delete, RewindClock)
MAX_NOTES: Final = 100
MAX_EXAMINED: Final = 500
"""The schedules that the note on a stop reads."""
_RECORDED_AHEAD: Final = f"""{chains_through()}, spans AS (
    SELECT chains.namespace, name, first_ms, last_ms FROM chains CROSS JOIN skips ON schedule_id = link_id AND last_ms > :now
    UNION ALL SELECT chains.namespace, chains.name, json_extract(value, '$[0]'), json_extract(value, '$[1]')
    FROM chains CROSS JOIN schedules ON schedule_id = link_id, json_each(early_spans) WHERE json_extract(value, '$[1]') > :now)
    SELECT namespace || '/' || name, MAX(MIN(first_ms), :now), MAX(last_ms) FROM spans GROUP BY 1"""  # noqa: S608 -- constants
_NEXT_IDS: Final = (
    f"SELECT schedule_id FROM schedules INDEXED BY schedules_defined WHERE {NOT_JOB} AND schedule_id > ?"  # noqa: S608 -- the same
    f" ORDER BY schedule_id LIMIT {SLICE_ROWS}"
)


def notes_on(op: Op, result: Mapping[str, Any]) -> Sliced[list[str]]:
    """Return the notes on a change that has just been committed."""
    match op:
        case SetEnabled(enabled=False) | Delete():
            db = yield
            return notes_on_stop(db, [(op.namespace, op.name)])
        case RewindClock() if result.get("finished"):
            return (yield from _notes_on_rewind())
        case _:
            return []


def notes_on_stop(db: sqlite3.Connection, full_names: Iterable[tuple[str, str]]) -> list[str]:
    """Name the required schedules among these and their dependants."""
    stopped, waiting, seen = list[str](), list(full_names), set[tuple[str, str]]()
    while waiting:
        if (full_name := waiting.pop()) in seen:
            continue
        if len(seen) == MAX_EXAMINED:
            return [_note_on_large_stop(stopped)]
        seen.add(full_name)
        namespace, name = full_name
        row = queries.schedule_named(db, namespace, name)
        if row is not None and row.spec.required and not row.spec.shadow:
            stopped.append(row.spec.qualified_name)
        waiting += [(namespace, each) for each in queries.dependants_of(db, namespace, name)]
    if not stopped:
        return []
    names = ", ".join(sorted(stopped)) if len(stopped) <= MAX_NOTES else abbreviate(sorted(stopped))
    return [f"this stops required work, whose further occurrences will not be outstanding: {names}"]


def _note_on_large_stop(required_names: list[str]) -> str:
    examples = f", such as {', '.join(sorted(required_names)[:MAX_NAMED])}," if required_names else ""
    return (
        f"this stops more than {MAX_EXAMINED} schedules; further occurrences of any required ones{examples}"
        " will not be outstanding"
    )


def _notes_on_rewind() -> Sliced[list[str]]:
    spans_ms: dict[str, tuple[int, int]] = {}
    first_names, after = list[str](), ""
    db = yield
    now_ms = queries.head(db).now_ms
    while ids := [schedule_id for (schedule_id,) in db.execute(_NEXT_IDS, (after,))]:
        rows = db.execute(_RECORDED_AHEAD, {"ids": json.dumps(ids), "now": now_ms}).fetchall()
        for name, first_ms, last_ms in rows:
            known = spans_ms.get(name, (first_ms, last_ms))  # from another link of its chain
            spans_ms[name] = min(first_ms, known[0]), max(last_ms, known[1])
        first_names = sorted({*first_names, *(name for name, _, _ in rows)})[:MAX_NOTES]
        after = ids[-1]
        db = yield
    notes = [_note_on_span(name, *spans_ms[name]) for name in first_names]
    more = len(spans_ms) - len(notes)
    return [*notes, f"the same applies to {more:,} more required schedules"] if more else notes


def _note_on_span(name: str, first_ms: int, last_ms: int) -> str:
    return (
        f"required work {name} will not run from {format_timestamp(first_ms)} to {format_timestamp(last_ms)} at the"
        f" times that the wrong clock already ran, skipped or had resolved; see `fencepost next {name}`"
    )
