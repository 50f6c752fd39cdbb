"""Lists and filters schedules, with their recent results."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import json
import sqlite3
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import starmap
from typing import Final, Literal

from msgspec import Struct

from fencepost.models.common import Source
from fencepost.runner.checkpoint.records import RunState, Schedule
from fencepost.runner.checkpoint.run_end import RunEnd
from fencepost.runner.checkpoint.tables.recovery.time_jumps import BEFORE_NOW, PRESENT_MS
from fencepost.runner.checkpoint.tables.rows import SCHEDULE_COLUMNS, listed_schedule_of, schedule_of
from fencepost.runner.checkpoint.tables.runs.history import DELIBERATE_SKIPS
from fencepost.runner.checkpoint.tables.schema import (
    DISABLED,
    HAS_SEVERAL_FORMER_NAMES,
    IS_RULE,
    IS_SCHEDULE,
    LAST_DIGEST,
    LIVE_DEFINITION,
    RUNS_AFTER,
    WATCHES_CLUSTER,
)
from fencepost.runner.checkpoint.tables.slices import INDEX_SLICE_ROWS, SLICE_ROWS, NameScan, Sliced
from fencepost.runner.schedule_spec import FullName

Only = Literal["disabled", "troubled"]
"""Filters: disabled schedules, or those with a problem since their last success."""

_ALL: Final = f"deleted_ms IS NULL AND {IS_SCHEDULE}"
PROBLEM: Final = "IIF(troubled_by = 'untold', 'failed', troubled_by)"
"""SQL: a schedule's problem as users see it. `untold` is a failure that a new notification rule has yet to report."""
_IS_TROUBLED: Final = "troubled_by IS NOT NULL AND enabled = 1"
ALL_BY_NAME: Final = f"schedules_by_name WHERE {_ALL}"
DISABLED_BY_NAME: Final = f"schedules_disabled WHERE {DISABLED}"
_TROUBLED_BY_NAME: Final = "schedules_troubled WHERE troubled_by IS NOT NULL"
_SELECT_UNHEALTHY: Final = ("namespace, name, schedule_id", "enabled AND deleted_ms IS NULL")
_SOURCES: Final[dict[Only | None, tuple[str, str]]] = {
    None: (ALL_BY_NAME, "TRUE"),
    "disabled": (DISABLED_BY_NAME, "TRUE"),
    "troubled": (_TROUBLED_BY_NAME, f"{_IS_TROUBLED} AND {_ALL}"),
}
"""SQL for each filter: its index, and the condition on that index's rows."""
_MATCH: Final = "INSTR(namespace || '/' || name, :match) > 0"
_SKIPS: Final = (
    f"SELECT last_ms, count FROM skips WHERE schedule_id = ? AND last_ms <= {PRESENT_MS}"
    f" AND reason NOT IN ({', '.join(repr(reason) for reason in DELIBERATE_SKIPS)}) ORDER BY last_ms DESC LIMIT ?"
)
_RESULTS: Final = (RunState.SUCCEEDED, RunState.FAILED, RunState.UNKNOWN, RunState.CANCELLED, RunState.QUIESCED)
_NEWEST_RESULTS: Final = (
    "SELECT wanted.value, run_id, COALESCE(ended_ms, created_ms), resolution IS NOT NULL AND ended_ms IS NOT NULL"
    " FROM json_each(?) wanted CROSS JOIN runs WHERE run_id ="
    f" (SELECT MAX(run_id) FROM runs WHERE schedule_id = wanted.value AND state = ? AND run_id < {BEFORE_NOW})"
)
_FORMER_NAMES: Final = "SELECT schedule_id, former_names FROM"
_BY_NEWEST_FORMER_NAME: Final = " UNION ALL ".join(
    f"{_FORMER_NAMES} json_each(:names) CROSS JOIN schedules INDEXED BY schedules_renamed"
    f" WHERE namespace = :namespace AND former_names IS NOT NULL AND {condition}"
    for condition in ("former_names = value", "former_names >= value || ':' AND former_names < value || ';'")
)
# An index can seek only on the first entry of the column.
_MAY_HAVE_FORMER_NAME: Final = (
    f"{_BY_NEWEST_FORMER_NAME} UNION ALL {_FORMER_NAMES} schedules INDEXED BY schedules_renamed_again"
    f" WHERE namespace = :namespace AND {HAS_SEVERAL_FORMER_NAMES}"
)


def page_condition(namespaces: Collection[str] | None, after: tuple[str, str]) -> tuple[str, list[str]]:
    """Return the SQL condition and parameters for names after `after` in `namespaces` (None for all)."""
    later = "(namespace, name) > (?, ?)"
    if namespaces is None:
        return later, list(after)
    first, last = min(namespaces, default=""), max(namespaces, default="")
    # Without the unary plus, SQLite treats a single namespace as a constant and sorts all its rows for every page.
    condition = f"{later} AND namespace <= ? AND +{_namespace_condition(namespaces)}"
    return condition, [*max(after, (first, "")), last, *sorted(namespaces)]


def page(
    db: sqlite3.Connection,
    *,
    namespaces: Collection[str] | None = None,
    after: tuple[str, str] = ("", ""),
    limit: int = -1,
    rules: bool = False,
) -> Iterator[Schedule]:
    """Fetch a page of schedules, ordered by namespace and name, and decode them lazily.

    Args:
        namespaces: None for all.
        after: the last namespace and name of the previous page.
        limit: how many; -1 for all.
        rules: list notification rules instead.
    """
    # Without the hint, a namespace filter makes SQLite scan that namespace's one-off jobs.
    rows = f"schedules WHERE {IS_RULE} AND deleted_ms IS NULL" if rules else f"schedules INDEXED BY {ALL_BY_NAME}"
    remaining, values = page_condition(namespaces, after)
    found = f"SELECT {SCHEDULE_COLUMNS} FROM {rows} AND {remaining} ORDER BY namespace, name LIMIT ?"
    return map(listed_schedule_of, db.execute(found, (*values, limit)).fetchall())


def scan_ids(
    namespaces: Collection[str] | None, after: FullName, limit: int, match: str, only: Only | None
) -> Sliced[dict[FullName, str]]:
    """Return the IDs, by name, of the first schedules after a name. `match` is a substring of NAMESPACE/NAME."""
    index, condition = _SOURCES[only]
    scan = NameScan(index, namespaces, after, INDEX_SLICE_ROWS if match else SLICE_ROWS)
    rows = yield from scan.first(limit, "namespace, name, schedule_id", f"{condition} AND {_MATCH}", {"match": match})
    return {(namespace, name): schedule_id for namespace, name, schedule_id in rows}


def scan_counts(namespaces: Collection[str] | None, match: str) -> Sliced[tuple[int, int, int]]:
    """Count all, disabled and unhealthy matching schedules. Only a `match` makes it read the healthy ones."""
    disabled = yield from _scan_count(namespaces, match, "disabled")
    troubled = yield from _scan_count(namespaces, match, "troubled")
    if match:
        return (yield from _scan_count(namespaces, match, None)), disabled, troubled
    db = yield
    return count_all(db, namespaces), disabled, troubled


def _scan_count(namespaces: Collection[str] | None, match: str, only: Only | None) -> Sliced[int]:
    index, condition = _SOURCES[only]
    count, scan = 0, NameScan(index, namespaces, rows=INDEX_SLICE_ROWS)
    while not scan.is_done:
        db = yield
        count += scan.select(db, "COUNT(*)", f"{condition} AND {_MATCH}", {"match": match})[0][0]
    return count


def count_all(db: sqlite3.Connection, namespaces: Collection[str] | None) -> int:
    """Count the live schedules in `namespaces` (None for all) from the stored totals, without rules or one-off jobs."""
    namespace_filter = "" if namespaces is None else f" AND {_namespace_condition(namespaces)}"
    stored = f"SELECT IFNULL(SUM(definitions), 0) FROM stored WHERE TRUE{namespace_filter}"
    rules = f"SELECT COUNT(*) FROM schedules INDEXED BY schedules_listening WHERE {IS_RULE} AND deleted_ms IS NULL{namespace_filter}"
    endpoints = f"SELECT COUNT(*) FROM endpoints WHERE TRUE{namespace_filter}"
    count: int = db.execute(f"SELECT ({stored}) - ({rules}) - ({endpoints})", sorted(namespaces or ()) * 3).fetchone()[
        0
    ]
    return count


def count_troubled(db: sqlite3.Connection, limit: int) -> int:
    """Count the schedules that have a problem, up to a limit."""
    query = f"SELECT COUNT(*) FROM (SELECT 1 FROM schedules INDEXED BY {_TROUBLED_BY_NAME} LIMIT ?)"
    count: int = db.execute(query, (limit,)).fetchone()[0]
    return count


def scan_unhealthy(namespaces: Collection[str] | None, limit: int) -> Sliced[list[tuple[str, str, str]]]:
    """Return the namespace, name and ID of the first enabled schedules and rules with a problem since their last success."""
    return unhealthy_by_name(namespaces).first(limit, *_SELECT_UNHEALTHY)


def all_by_name(namespaces: Collection[str] | None) -> NameScan:
    return NameScan(ALL_BY_NAME, namespaces)


def unhealthy_by_name(namespaces: Collection[str] | None) -> NameScan:
    return NameScan(_TROUBLED_BY_NAME, namespaces)


def scan_next_unhealthy(scan: NameScan, slice_count: int) -> Sliced[list[tuple[str, str, str]]]:
    """Return the rows of `scan_unhealthy` that are in the next slices of `unhealthy_by_name`."""
    found: list[tuple[str, str, str]] = []
    for _ in range(slice_count):
        if not scan.is_done:
            db = yield
            found += scan.select(db, *_SELECT_UNHEALTHY)
    return found


def newest_results(db: sqlite3.Connection, schedule_ids: Collection[str]) -> dict[str, list[RunEnd]]:
    """Return each schedule's newest Unknown run and its newest in each final state except Skipped, in no order.

    That is one seek per schedule and state, however many runs are kept.
    """
    found: dict[str, list[RunEnd]] = {schedule_id: [] for schedule_id in schedule_ids}
    wanted = json.dumps(sorted(found))
    for state in _RESULTS:
        for schedule_id, run_id, at_ms, is_resolved in db.execute(_NEWEST_RESULTS, (wanted, state.value)):
            found[schedule_id].append(RunEnd(run_id, state, at_ms, bool(is_resolved)))
    return found


def recent_states(db: sqlite3.Connection, schedule_id: str, limit: int) -> list[str]:
    """Return the states of a schedule's latest `limit` occurrences, oldest first, without deliberate skips.

    That is two seeks, however many runs are kept.
    """
    planned = f"SELECT scheduled_for_ms, state FROM runs WHERE schedule_id = ? AND scheduled_for_ms <= {PRESENT_MS}"
    rows = db.execute(f"{planned} ORDER BY scheduled_for_ms DESC LIMIT ?", (schedule_id, limit)).fetchall()
    for last_ms, count in db.execute(_SKIPS, (schedule_id, limit)):
        rows += [(last_ms, RunState.SKIPPED.value)] * min(count, limit)
    newest = sorted(rows, key=lambda row: row[0], reverse=True)[:limit]
    return [state for _, state in reversed(newest)]


def _namespace_condition(namespaces: Collection[str]) -> str:
    """Return a SQL `namespace IN (...)` condition with one placeholder per namespace."""
    return f"namespace IN ({', '.join('?' * len(namespaces))})"


def by_name(db: sqlite3.Connection, names: Iterable[FullName]) -> dict[FullName, Schedule]:
    """Return the rows, tombstones too, that have these names, with one query per namespace."""
    query = f"SELECT {SCHEDULE_COLUMNS} FROM schedules WHERE namespace = ? AND name IN (SELECT value FROM json_each(?))"
    rows = (row for namespace, each in _by_namespace(names) for row in db.execute(query, (namespace, json.dumps(each))))
    return {row.spec.full_name: row for row in map(schedule_of, rows)}


def by_former_name(db: sqlite3.Connection, names: Collection[FullName]) -> dict[FullName, list[Schedule]]:
    """Return the rows, tombstones too, that once had each of these names, ordered by their current name."""
    ids: set[str] = set()
    for namespace, each in _by_namespace(names):
        wanted = set(each)
        for schedule_id, former in db.execute(
            _MAY_HAVE_FORMER_NAME, {"namespace": namespace, "names": json.dumps(each)}
        ):
            if not wanted.isdisjoint(entry.partition(":")[0] for entry in former.split()):
                ids.add(schedule_id)
    found: dict[FullName, list[Schedule]] = {}
    for row in by_id(db, sorted(ids)):
        for name in row.earlier_names:
            if (row.spec.namespace, name) in names:
                found.setdefault((row.spec.namespace, name), []).append(row)
    return found


def never_used(db: sqlite3.Connection, names: Iterable[FullName]) -> set[FullName]:
    """Return those names that no row has or once had, tombstones included."""
    query = (
        "SELECT value FROM json_each(?) WHERE NOT EXISTS (SELECT 1 FROM schedules WHERE namespace = ? AND name = value)"
    )
    absent = {
        (namespace, name)
        for namespace, each in _by_namespace(names)
        for (name,) in db.execute(query, (json.dumps(each), namespace))
    }
    return absent.difference(by_former_name(db, absent))


def tombstones_after(db: sqlite3.Connection, upstreams: Iterable[FullName]) -> list[Schedule]:
    """Return the deleted schedules that ran after one of these names, with one query per namespace."""
    query = (
        f"SELECT {SCHEDULE_COLUMNS} FROM schedules INDEXED BY schedules_after WHERE namespace = ?"
        f" AND {RUNS_AFTER} IS NOT NULL AND {RUNS_AFTER} IN (SELECT value FROM json_each(?))"
        " AND deleted_ms IS NOT NULL ORDER BY name"
    )
    found: list[Schedule] = []
    for namespace, names in _by_namespace(upstreams):
        found += map(schedule_of, db.execute(query, (namespace, json.dumps(names))))
    return found


def _by_namespace(names: Iterable[FullName]) -> Iterable[tuple[str, list[str]]]:
    grouped = defaultdict[str, list[str]](list)
    for namespace, name in names:
        grouped[namespace].append(name)
    return grouped.items()


def by_id(db: sqlite3.Connection, schedule_ids: Sequence[str]) -> list[Schedule]:
    """Return the rows with these IDs, ordered by namespace and name."""
    query = f"SELECT {SCHEDULE_COLUMNS} FROM schedules WHERE schedule_id IN (SELECT value FROM json_each(?))"
    rows = db.execute(query, (json.dumps(schedule_ids),)) if schedule_ids else ()
    return sorted(map(listed_schedule_of, rows), key=lambda row: row.spec.full_name)


class Summary(Struct, frozen=True, gc=False):
    """The columns that decide whether an apply prunes a schedule or rule, and whether it must decode the row.

    Attributes:
        task: the task that it calls, if it has no source.
    """

    namespace: str
    name: str
    schedule_id: str
    digest: str
    source: Source | None
    set_name: str | None
    is_rule: bool
    watches_cluster: bool
    may_be_restrained: bool
    has_former_names: bool
    task: str | None

    @property
    def full_name(self) -> FullName:
        return self.namespace, self.name


MAY_BE_RESTRAINED: Final = (
    "NOT enabled OR slot_run_id IS NOT NULL OR (planned_runs > 0 AND json_extract(spec, '$.max_runs') IS NOT NULL)"
)
_SUMMARY: Final = (
    f"SELECT namespace, name, schedule_id, digest, source, set_name, {IS_RULE}, {WATCHES_CLUSTER}, {MAY_BE_RESTRAINED},"
    " former_names IS NOT NULL, IIF(source IS NULL, json_extract(spec, '$.target.task'), NULL) FROM schedules"
)


def summaries(db: sqlite3.Connection, namespaces: Sequence[str], except_ids: Collection[str] = ()) -> Iterator[Summary]:
    """Yield the schedules and then the rules of these namespaces, by name, without decoding their definitions."""
    among = (
        "deleted_ms IS NULL AND namespace IN (SELECT value FROM json_each(?))"
        " AND schedule_id NOT IN (SELECT value FROM json_each(?))"
    )
    values = json.dumps(namespaces), json.dumps(sorted(except_ids))
    for kind in (f"schedules_by_name WHERE {IS_SCHEDULE}", f"schedules_listening WHERE {IS_RULE}"):
        # A subquery, because SQLite would otherwise read each excepted row, definition and all, before it tests the ID.
        ids = f"SELECT schedule_id FROM schedules INDEXED BY {kind} AND {among}"
        rows = db.execute(f"{_SUMMARY} WHERE schedule_id IN ({ids}) ORDER BY namespace, name", values)
        yield from starmap(Summary, rows)


def summaries_by_id(db: sqlite3.Connection, schedule_ids: Collection[str]) -> Iterator[Summary]:
    """Like `summaries`, for those of these rows that are neither deleted nor jobs."""
    among = f"schedule_id IN (SELECT value FROM json_each(?)) AND {LIVE_DEFINITION}"
    query = f"{_SUMMARY} WHERE {among} ORDER BY {IS_RULE}, namespace, name"
    return starmap(Summary, db.execute(query, (json.dumps(sorted(schedule_ids)),)))


def ids_of_renamed(db: sqlite3.Connection, namespace: str, limit: int = -1) -> list[str]:
    query = "SELECT schedule_id FROM schedules INDEXED BY schedules_renamed WHERE namespace = ?"
    return [row[0] for row in db.execute(f"{query} AND former_names IS NOT NULL LIMIT ?", (namespace, limit))]


def ids_with_digests(db: sqlite3.Connection, namespace: str, digests: Collection[str]) -> list[str]:
    query = (
        f"SELECT schedule_id FROM schedules INDEXED BY schedules_by_work WHERE {IS_SCHEDULE}"
        f" AND {LAST_DIGEST} IN (SELECT value FROM json_each(?)) AND namespace = ?"
    )
    return [row[0] for row in db.execute(query, (json.dumps(sorted(digests)), namespace))] if digests else []


def dependants_among(db: sqlite3.Connection, upstreams: Iterable[FullName]) -> dict[FullName, tuple[str, str]]:
    """Return the ID and the upstream's name of each schedule that runs directly after one of these, by its own name."""
    query = (
        f"SELECT name, schedule_id, {RUNS_AFTER} FROM schedules INDEXED BY schedules_after WHERE namespace = ?"
        f" AND {RUNS_AFTER} IS NOT NULL AND {RUNS_AFTER} IN (SELECT value FROM json_each(?)) AND deleted_ms IS NULL"
    )
    return {
        (namespace, name): (schedule_id, upstream)
        for namespace, names in _by_namespace(upstreams)
        for name, schedule_id, upstream in db.execute(query, (namespace, json.dumps(names)))
    }


def in_refusal_order(links: Mapping[FullName, str]) -> dict[FullName, str]:
    """Order dependants, given with their upstreams, as the state machine must when it names the first at fault.

    Those of one upstream stay together, and each group ranks by its first name. Omitting a group moves no other.
    """
    groups = defaultdict[FullName, list[FullName]](list)
    for name in sorted(links):
        groups[name[0], links[name]].append(name)
    return {name: upstream for (_, upstream), names in groups.items() for name in names}


def with_open_runs(db: sqlite3.Connection, schedule_ids: Sequence[str]) -> set[str]:
    """Return those of the IDs whose schedule has an unfinished run."""
    if not schedule_ids:
        return set()
    has_run = "EXISTS (SELECT 1 FROM runs WHERE schedule_id = value AND ended_ms IS NULL)"
    return {
        row[0] for row in db.execute(f"SELECT value FROM json_each(?) WHERE {has_run}", (json.dumps(schedule_ids),))
    }


def ids_in_use(db: sqlite3.Connection, schedule_ids: Sequence[str]) -> set[str]:
    """Return those of the IDs that a schedule, job or tombstone has."""
    query = "SELECT schedule_id FROM schedules WHERE schedule_id IN (SELECT value FROM json_each(?))"
    return {row[0] for row in db.execute(query, (json.dumps(schedule_ids),))} if schedule_ids else set()
