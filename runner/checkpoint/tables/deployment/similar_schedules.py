"""Finds the stored schedules that do the work of given definitions, or have their names.

An application may give thousands of schedules one target, and put each at every start. The searches therefore seek on
an index's columns instead of parsing definitions, and read a bounded number of rows.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import closing
from typing import Final

from msgspec import UNSET, json

from fencepost.runner.checkpoint.tables.schema import (
    IS_SCHEDULE,
    LAST_DIGEST,
    LIVE_SCHEDULE,
    PAYMENT_OF_SET,
    PLACEMENT,
    SPEC_NOT_IDEMPOTENT,
    WORK_KEY,
    work_key,
)
from fencepost.runner.schedule_spec import After, FullName, ScheduleSpec

MAX_SCANNED: Final = 2_000
"""The rows that one search reads. It is more than its caller decodes, so that the most harmful can come first."""

_KEY: Final = "json_extract(wanted.value, '$[0]')"
_NAMESPACE: Final = "json_extract(wanted.value, '$[1]')"
_EACH_WANTED: Final = "json_each(:wanted) AS wanted CROSS JOIN schedules INDEXED BY"
_SAME_WORK: Final = (
    f"{_EACH_WANTED} schedules_doing_work WHERE {LIVE_SCHEDULE}"
    f" AND namespace = {_NAMESPACE} AND {WORK_KEY} = {work_key(_KEY)}"
)
_SAME_DIGEST: Final = (
    f"{_EACH_WANTED} schedules_by_work WHERE {IS_SCHEDULE} AND {LAST_DIGEST} = {_KEY} AND namespace = {_NAMESPACE}"
)
_SAME_PLACEMENT: Final = f"{PLACEMENT} = json_extract(wanted.value, '$[2]')"
_NOT_IGNORED: Final = "namespace || '/' || name NOT IN (SELECT value FROM json_each(:ignored))"
_IS_VISIBLE: Final = "(:namespaces IS NULL OR namespace IN (SELECT value FROM json_each(:namespaces)))"

_encoder = json.Encoder(order="deterministic")  # as a definition is stored


def find_similar_ids(
    db: sqlite3.Connection,
    wanted: Sequence[tuple[ScheduleSpec, Sequence[str]]],
    ignored: Collection[FullName],
    *,
    set_name: str | None,
    any_times: bool = False,
) -> Iterator[str]:
    """Yield the schedules with a definition's namespace, work, pool, time zone and trigger. Any `after` matches.

    Args:
        wanted: definitions, each with the digests under which an earlier release may have stored its target.
        set_name: schedules that declare `idempotent = false` come first, and among equals the unpaused ones of this set.
        any_times: the namespace and work are enough.
    """
    by_work = [(_encode_work(spec), spec) for spec, _ in wanted]
    by_digest = [(digest, spec) for spec, digests in wanted for digest in digests]
    searches = [
        (
            _similar_query(source, is_sorted=set_name is not None, any_times=any_times),
            _encode_keys(keys, any_times=any_times),
        )
        for source, keys in ((_SAME_WORK, by_work), (_SAME_DIGEST, by_digest))
    ]
    values = {"ignored": _encode_names(ignored), "set_name": set_name}
    seen: set[str] = set()
    for not_idempotent in (True, False):
        for query, keys in searches:
            with closing(db.execute(query, values | {"wanted": keys, "not_idempotent": not_idempotent})) as rows:
                for (schedule_id,) in rows:
                    if schedule_id not in seen:
                        seen.add(schedule_id)
                        yield schedule_id


def _similar_query(source: str, *, is_sorted: bool, any_times: bool) -> str:
    conditions = [source, f"({SPEC_NOT_IDEMPOTENT}) = :not_idempotent", _NOT_IGNORED]
    if not any_times:
        conditions.append(_SAME_PLACEMENT)
    columns = "schedule_id, name, set_name, deleted_ms, enabled OR resume_ms IS NOT NULL AS will_run"
    scanned = f"SELECT {columns} FROM {' AND '.join(conditions)} LIMIT {MAX_SCANNED}"
    query = f"SELECT schedule_id FROM ({scanned}) WHERE deleted_ms IS NULL"
    # Sorting reads every match, while a caller may need only the first few.
    return f"{query} ORDER BY set_name IS :set_name DESC, will_run DESC, name" if is_sorted else query


def ids_with_work(db: sqlite3.Connection, specs: Iterable[ScheduleSpec]) -> set[str]:
    """Return all schedules with the namespace, work and parameters of one of these definitions."""
    wanted = _encode_keys(((_encode_work(spec), spec) for spec in specs), any_times=True)
    return {schedule_id for (schedule_id,) in db.execute(f"SELECT schedule_id FROM {_SAME_WORK}", {"wanted": wanted})}


def find_payment_elsewhere(
    db: sqlite3.Connection,
    specs: Iterable[ScheduleSpec],
    ignored: Collection[FullName],
    set_name: str,
    namespaces: Collection[str] | None,
    limit: int,
) -> list[str]:
    """Return a set's schedules that do a definition's work in another of `namespaces`, unless declared idempotent."""
    same_work = (
        f"SELECT schedule_id FROM {_EACH_WANTED} set_doing_work WHERE {PAYMENT_OF_SET} AND set_name = :set_name"
        f" AND {WORK_KEY} = {work_key(_KEY)} AND {_IS_VISIBLE} AND {_NOT_IGNORED}"
    )
    # Unlike `!=`, two ranges pass over the definition's own namespace without reading it.
    query = f"{same_work} AND namespace < {_NAMESPACE} UNION ALL {same_work} AND namespace > {_NAMESPACE} LIMIT :limit"
    wanted = _encode_keys(((_encode_work(spec), spec) for spec in specs), any_times=True)
    values = _scope_values(ignored, namespaces, limit) | {"wanted": wanted, "set_name": set_name}
    return [schedule_id for (schedule_id,) in db.execute(query, values)]


def find_namesakes(
    db: sqlite3.Connection,
    names: Collection[tuple[str, str | None]],
    ignored: Collection[FullName],
    namespaces: Collection[str] | None,
    limit: int,
) -> list[str]:
    """Return the schedules with one of these pairs of a name and a set, in `namespaces` (None for all)."""
    query = (
        f"SELECT schedule_id FROM {_EACH_WANTED} schedules_by_bare_name WHERE {LIVE_SCHEDULE} AND name = {_KEY}"
        f" AND set_name IS json_extract(wanted.value, '$[1]') AND {_IS_VISIBLE} AND {_NOT_IGNORED} LIMIT :limit"
    )
    values = _scope_values(ignored, namespaces, limit) | {"wanted": json.encode(sorted(names, key=str)).decode()}
    return [schedule_id for (schedule_id,) in db.execute(query, values)]


def find_deleted_namesakes(
    db: sqlite3.Connection, name: FullName, digests: Sequence[str], namespaces: Collection[str] | None, limit: int
) -> list[str]:
    """Return the deleted schedules with this name and one of these targets, in another of `namespaces`."""
    query = (
        f"SELECT schedule_id FROM {_EACH_WANTED} schedules_by_work WHERE {IS_SCHEDULE} AND {LAST_DIGEST} = wanted.value"
        f" AND name = :name AND {_IS_VISIBLE} AND {_NOT_IGNORED} AND deleted_ms IS NOT NULL LIMIT :limit"
    )
    values = _scope_values([name], namespaces, limit) | {"wanted": json.encode(digests).decode(), "name": name[1]}
    return [schedule_id for (schedule_id,) in db.execute(query, values)]


def _scope_values(ignored: Collection[FullName], namespaces: Collection[str] | None, limit: int) -> dict[str, object]:
    visible = None if namespaces is None else json.encode(sorted(namespaces)).decode()
    return {"ignored": _encode_names(ignored), "namespaces": visible, "limit": limit}


def _encode_names(names: Collection[FullName]) -> str:
    return json.encode(["/".join(name) for name in names]).decode()


def _encode_work(spec: ScheduleSpec) -> str:
    """Return the part of a stored definition that `work_key` reads."""
    return _encoder.encode({"target": spec.target, "params": None if spec.params is UNSET else spec.params}).decode()


def _encode_keys(keys: Iterable[tuple[str, ScheduleSpec]], *, any_times: bool) -> str:
    distinct = {(key, spec.namespace, "" if any_times else _placement_of(spec)) for key, spec in keys}
    return json.encode(sorted(distinct)).decode()


def _placement_of(spec: ScheduleSpec) -> str:
    """Return the value of `PLACEMENT` for a definition."""
    trigger = "after" if isinstance(spec.trigger, After) else json.encode(spec.trigger).decode()
    return f"{spec.pool} {spec.timezone} {trigger}"
