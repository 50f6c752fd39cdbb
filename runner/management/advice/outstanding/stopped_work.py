"""Notes on the required work that a change stops. Unlike warnings, they never make `apply --strict` refuse."""

import json
import sqlite3
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, Final

from fencepost.models.shift import PARTLY_PAUSED, SHIFT_REMOVED
from fencepost.models.wording import MAX_NAMED, abbreviate
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.management_ops import RewindClock
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, SetEnabled
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.dependants.required_chains import chains_through
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.schema import NOT_JOB
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, Sliced
from fencepost.runner.ids import format_timestamp
from fencepost.runner.planning.shift.pauses import unexcused
from fencepost.runner.planning.shift.replanning import replan_removal
from fencepost.runner.schedule_spec import MAX_MOVE_MS, Manual, ScheduleSpec

NOTED_OPS: Final = (SetEnabled, Delete, RewindClock)
MAX_NOTES: Final = 100
MAX_EXAMINED: Final = 500
"""The schedules that the note on a stop reads."""
MAX_SEARCHED: Final = 50
"""The removed schedules that are searched for a waiting occurrence."""
_BOTH_TIMES: Final = "both its scheduled and its shifted time"
_RECORDED_AHEAD: Final = f"""{chains_through()}, spans AS (
    SELECT chains.namespace, name, first_ms, last_ms FROM chains CROSS JOIN skips ON schedule_id = link_id AND last_ms > :now
    UNION ALL SELECT chains.namespace, chains.name, json_extract(value, '$[0]'), json_extract(value, '$[1]')
    FROM chains CROSS JOIN schedules ON schedule_id = link_id, json_each(early_spans) WHERE json_extract(value, '$[1]') > :now)
    SELECT namespace || '/' || name, MAX(MIN(first_ms), :now), MAX(last_ms) FROM spans GROUP BY 1"""  # noqa: S608 -- constants
_PARTLY_PAUSED: Final = (
    "SELECT first_ms FROM skips WHERE schedule_id = ? AND reason = ? AND outstanding_revision IS NOT NULL"
    " AND resolution IS NULL ORDER BY last_ms DESC LIMIT ?"
)
_NEXT_IDS: Final = (
    f"SELECT schedule_id FROM schedules INDEXED BY schedules_defined WHERE {NOT_JOB} AND schedule_id > ?"  # noqa: S608 -- the same
    f" ORDER BY schedule_id LIMIT {SLICE_ROWS}"
)


def notes_on(op: Op, result: Mapping[str, Any]) -> Sliced[list[str]]:
    """Return the notes on a change that has just been committed."""
    match op:
        case SetEnabled(enabled=False):
            db = yield
            stop = _notes_on_stop(db, [(op.namespace, op.name)])
            return [*_notes_on_replaced_end(result), *stop, *_notes_on_shifted_pause(db, op)]
        case SetEnabled() if not result.get("unchanged"):
            db = yield
            return list(_notes_on_resumption(db, op))
        case Delete():
            db = yield
            return notes_on_removal(db, [(op.namespace, op.name)], queries.head(db).now_ms)
        case RewindClock() if result.get("finished"):
            return (yield from _notes_on_rewind())
        case _:
            return []


def _notes_on_replaced_end(result: Mapping[str, Any]) -> Iterator[str]:
    if "replaced_until" in result:
        old, new = (
            f"until {end}" if end else "without an end" for end in (result["replaced_until"], result.get("until"))
        )
        yield f"it was already paused {old}, and is now paused {new}"


def _notes_on_shifted_pause(db: sqlite3.Connection, op: SetEnabled) -> Iterator[str]:
    """Name the occurrences that a timed pause will not excuse. Without an end, only the rule is known."""
    row = queries.schedule_named(db, op.namespace, op.name)
    if row is None or not (row.is_shifted and row.spec.is_required) or row.spec.shadow:
        return
    if row.resume_ms is None:
        yield f"under `shift`, an occurrence is still owed unless the pause covers {_BOTH_TIMES}"
    elif times := [format_timestamp(each.at_ms) for each in unexcused(row, row.resume_ms - 1)]:
        yield (
            f"the occurrence of {abbreviate(times)} will be skipped and outstanding when the pause ends,"
            f" because the pause does not cover {_BOTH_TIMES}"
        )


def _notes_on_resumption(db: sqlite3.Connection, op: SetEnabled) -> Iterator[str]:
    row = queries.schedule_named(db, op.namespace, op.name)
    if row is None or row.moves is None:
        return
    found = db.execute(_PARTLY_PAUSED, (row.schedule_id, PARTLY_PAUSED, MAX_NOTES))
    if times := [format_timestamp(at_ms) for (at_ms,) in sorted(found)]:
        yield (
            f"{row.spec.qualified_name}: the occurrence of {abbreviate(times)} is outstanding,"
            f" because a pause did not cover {_BOTH_TIMES}; see `fencepost runs --outstanding`"
        )


def notes_on_removal(db: sqlite3.Connection, full_names: Collection[tuple[str, str]], now_ms: int) -> list[str]:
    """Return the notes on deleting or pruning these schedules, before or after the commit."""
    notes = _notes_on_stop(db, full_names)
    for full_name in sorted(full_names)[:MAX_SEARCHED]:
        row = queries.schedule_named(db, *full_name)
        if row is not None and row.is_shifted and (times_ms := _stranded_times(db, row, now_ms)):
            notes.append(
                f"{row.spec.qualified_name}: the occurrence of {abbreviate(list(map(format_timestamp, times_ms)))} is"
                " waiting for a business day, and removing the schedule skips it, even if the schedule returns in"
                " time; see `fencepost runs --outstanding`"
            )
    return notes


def _stranded_times(db: sqlite3.Connection, row: Schedule, now_ms: int) -> list[int]:
    """Return the scheduled times of the waiting occurrences that a schedule's removal has skipped, or would skip."""
    if row.deleted_ms is None:
        return [skip.first_ms for skip in replan_removal(row, queries.head(db), now_ms).skipped]
    span_ms = row.deleted_ms - MAX_MOVE_MS, row.deleted_ms + MAX_MOVE_MS
    skips = coverage.skips_within(db, row.schedule_id, *span_ms, MAX_NOTES)
    return [skip.first_ms for skip in skips if skip.reason == SHIFT_REMOVED and is_outstanding(skip)]


def _notes_on_stop(db: sqlite3.Connection, full_names: Iterable[tuple[str, str]]) -> list[str]:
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
        if row is not None and _has_required_occurrences(row.spec):
            stopped.append(row.spec.qualified_name)
        waiting += [(namespace, each) for each in queries.dependants_of(db, namespace, name)]
    if not stopped:
        return []
    names = ", ".join(sorted(stopped)) if len(stopped) <= MAX_NOTES else abbreviate(sorted(stopped))
    return [f"this stops required work, whose further occurrences will not be outstanding: {names}"]


def _has_required_occurrences(spec: ScheduleSpec) -> bool:
    return spec.is_required and not spec.shadow and not isinstance(spec.trigger, Manual)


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
