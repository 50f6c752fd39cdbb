"""Reads the checkpoint's rows as records; every list has a fixed order."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import json
import sqlite3
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

import msgspec

from fencepost.runner.checkpoint.ops import Change
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Attempt, Endpoint, Event, Head, Pool, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.run import TERMINAL as ENDED
from fencepost.runner.checkpoint.tables.access.events import SELECT_EVENTS, SELECT_ROUTINE_EVENTS
from fencepost.runner.checkpoint.tables.access.routine_events import OF_RUN, run_key
from fencepost.runner.checkpoint.tables.change_events import CHANGES, LATER_CHANGES
from fencepost.runner.checkpoint.tables.cursors import EventCursor
from fencepost.runner.checkpoint.tables.payloads import decode_target, target_sql
from fencepost.runner.checkpoint.tables.recovery.time_jumps import BEFORE_NOW
from fencepost.runner.checkpoint.tables.result_keys import result_keys
from fencepost.runner.checkpoint.tables.rows import (
    ATTEMPT_COLUMNS,
    ENDPOINT_COLUMNS,
    RUN_COLUMNS,
    SCHEDULE_COLUMNS,
    SKIP_COLUMNS,
    attempt_of,
    endpoint_of,
    run_of,
    schedule_of,
)
from fencepost.runner.checkpoint.tables.schema import (
    HOLDING,
    IS_GLOBAL_RULE,
    IS_NAMESPACE_RULE,
    IS_RULE,
    IS_SCHEDULE,
    NOT_JOB,
    OPEN,
    PENDING_BY_POOL,
    RUNS_AFTER,
    SENDING,
    WATCHES_CLUSTER,
)
from fencepost.runner.schedule_spec import PoolSpec, Throttle
from fencepost.worker.protocol import Target
from fencepost.worker.protocol.frozen_target import digest_of, target_digest

_HEAD: Final = f"SELECT {', '.join(Head.__struct_fields__)} FROM head"
_RUNS: Final = f"SELECT {RUN_COLUMNS} FROM runs JOIN schedules USING (schedule_id)"
_OPEN_STATES: Final = ", ".join(f"'{state.value}'" for state in RunState if state not in ENDED)
_ATTEMPTS: Final = f"SELECT {ATTEMPT_COLUMNS} FROM attempts"
_SKIPS: Final = f"SELECT {SKIP_COLUMNS} FROM skips"
_TARGET: Final = f"SELECT {target_sql(':schedule_id', ':digest')}"
_SCHEDULES: Final = f"SELECT {SCHEDULE_COLUMNS} FROM schedules"
_NO_JOBS: Final = f"INDEXED BY schedules_defined WHERE {NOT_JOB}"

_ENDPOINTS: Final = (
    f"SELECT {ENDPOINT_COLUMNS}, (SELECT COUNT(*) FROM runs WHERE runs.namespace = endpoints.namespace"
    f" AND runs.endpoint = endpoints.name AND {SENDING}) FROM endpoints"
)
_HELD: Final = f"SELECT COUNT(*) FROM attempts WHERE authority = pools.name AND {HOLDING} AND exempt IS NOT 1"
_POOLS: Final = f"SELECT name, capacity, ({_HELD}) FROM pools"
WORKER_OR_INSTANCES: Final = (
    "worker >= :worker AND worker < :worker || '0' AND (worker = :worker OR worker > :worker || '/')"
)
"""SQL: the row is of `:worker` or one of its instances. '0' follows '/'. Without the range, SQLite reads every row."""
_NEXT_BUSY: Final = "SELECT MIN(worker) FROM attempts INDEXED BY attempts_open WHERE ended_ms IS NULL AND worker >"
_BUSY_WORKERS: Final = f"""
    WITH RECURSIVE found (name) AS (
        {_NEXT_BUSY} '' UNION ALL SELECT ({_NEXT_BUSY} name) FROM found WHERE name IS NOT NULL
    ) SELECT name FROM found WHERE name IS NOT NULL"""

MAX_EXTRA_EVENTS: Final = 1_000
"""Enough for the schedules of the largest apply. A restore has an event for each unfinished run, without a bound."""

Condition = tuple[object, ...]
"""An SQL fragment followed by its parameters."""

_result_decoder = msgspec.msgpack.Decoder(OpResult)
_throttle_decoder = msgspec.json.Decoder(Throttle)


def head(db: sqlite3.Connection) -> Head:
    """Read the checkpoint's head: cluster identity, owner, epoch, revision, time and freeze state."""
    cluster_id, generation, epoch, owner, revision, now_ms, token_counter, frozen, *rest = db.execute(_HEAD).fetchone()
    register = (cluster_id, generation, epoch, owner, revision, now_ms, token_counter)
    return Head(*register, bool(frozen), *rest)


def schedules(db: sqlite3.Connection) -> list[Schedule]:
    """Return the schedules by namespace and name, without deleted ones, notification rules or one-off jobs."""
    sql = f"WHERE deleted_ms IS NULL AND {IS_SCHEDULE} ORDER BY namespace, name"
    return list(map(schedule_of, db.execute(f"{_SCHEDULES} {sql}")))


def enabled_ids(db: sqlite3.Connection, after: str = "", limit: int = -1) -> dict[str, str]:
    """Map up to `limit` enabled schedules' IDs after `after`, in order, to namespaces. One-off jobs are excluded."""
    query = f"SELECT schedule_id, namespace FROM schedules {_NO_JOBS} AND enabled AND schedule_id > ?"
    return dict(db.execute(f"{query} ORDER BY 1 LIMIT ?", (after, limit)))


def schedule_named(db: sqlite3.Connection, namespace: str, name: str) -> Schedule | None:
    """Return the schedule of a name, or its tombstone, or None."""
    row = db.execute(f"{_SCHEDULES} WHERE namespace = ? AND name = ?", (namespace, name)).fetchone()
    return None if row is None else schedule_of(row)


def schedule(db: sqlite3.Connection, schedule_id: str) -> Schedule | None:
    """Return a schedule's row, even a deleted schedule's, or None."""
    row = db.execute(f"{_SCHEDULES} WHERE schedule_id = ?", (schedule_id,)).fetchone()
    return None if row is None else schedule_of(row)


def schedule_of_record(db: sqlite3.Connection, record: Run | SkipRange) -> Schedule:
    found = schedule(db, record.schedule_id)
    assert found is not None, "a schedule's row outlives its records"
    return found


def schedules_by_id(db: sqlite3.Connection, schedule_ids: Sequence[str]) -> list[Schedule]:
    """Return the rows of those of these schedules that exist, in order of ID."""
    query = f"{_SCHEDULES} WHERE schedule_id IN (SELECT value FROM json_each(?)) ORDER BY schedule_id"
    return list(map(schedule_of, db.execute(query, (json.dumps(schedule_ids),))))


def schedules_after(db: sqlite3.Connection, schedule_id: str, limit: int) -> Iterator[Schedule]:
    """Fetch schedules after an id, including tombstones but not jobs, and decode them lazily."""
    return map(
        schedule_of,
        db.execute(
            f"{_SCHEDULES} {_NO_JOBS} AND schedule_id > ? ORDER BY schedule_id LIMIT ?", (schedule_id, limit)
        ).fetchall(),
    )


def notification_rules(db: sqlite3.Connection, namespace: str | None) -> tuple[Schedule, ...]:
    """Return a namespace's enabled notification rules, or the cluster's for None, ordered by name.

    Rules for all namespaces are included in both cases.
    """
    among, values = (
        (WATCHES_CLUSTER, ())
        if namespace is None
        else (f"({IS_GLOBAL_RULE} OR {IS_NAMESPACE_RULE} AND namespace = ?)", (namespace,))
    )
    sql = f"{IS_RULE} AND enabled = 1 AND deleted_ms IS NULL ORDER BY namespace, name"  # matches the partial index
    return tuple(map(schedule_of, db.execute(f"{_SCHEDULES} WHERE {among} AND {sql}", values)))


def has_dependencies(db: sqlite3.Connection, namespace: str) -> bool:
    """Return whether any schedule of a namespace, even a deleted one, runs after another."""
    among = f"schedules INDEXED BY schedules_after WHERE namespace = ? AND {RUNS_AFTER} IS NOT NULL"
    return db.execute(f"SELECT 1 FROM {among} LIMIT 1", (namespace,)).fetchone() is not None


def dependants_of(db: sqlite3.Connection, namespace: str, name: str) -> dict[str, str]:
    """Return the IDs, ordered by name, of the schedules that run directly after this one."""
    among = (
        f"schedules INDEXED BY schedules_after WHERE namespace = ? AND {RUNS_AFTER} IS NOT NULL AND {RUNS_AFTER} = ?"
    )
    return dict(
        db.execute(f"SELECT name, schedule_id FROM {among} AND deleted_ms IS NULL ORDER BY name", (namespace, name))
    )


def waiting_pools(db: sqlite3.Connection) -> frozenset[str]:
    """Return the pools that have a Pending run."""
    has_runs = " OR ".join(f"EXISTS (SELECT 1 FROM {runs} AND pool = pools.name)" for runs in PENDING_BY_POOL)
    waiting = f"SELECT name FROM pools WHERE {has_runs}"
    return frozenset(row[0] for row in db.execute(waiting))


def overdue_schedule_ids(db: sqlite3.Connection, now_ms: int, limit: int) -> list[str]:
    """Return schedules with an unreported missed `expect` deadline, most overdue first."""
    late = "SELECT schedule_id FROM schedules WHERE overdue_ms <= ? ORDER BY overdue_ms, schedule_id LIMIT ?"
    return [row[0] for row in db.execute(late, (now_ms, limit))]


def has_schedule(db: sqlite3.Connection, schedule_id: str) -> bool:
    """Return whether a schedule, even a deleted one, has this ID."""
    return db.execute("SELECT 1 FROM schedules WHERE schedule_id = ?", (schedule_id,)).fetchone() is not None


def count_open_runs(db: sqlite3.Connection, schedule_id: str) -> int:
    """Return how many runs of a schedule have not ended."""
    query = "SELECT COUNT(*) FROM runs WHERE schedule_id = ? AND ended_ms IS NULL"
    count: int = db.execute(query, (schedule_id,)).fetchone()[0]
    return count


def has_open_run(db: sqlite3.Connection, schedule_id: str) -> bool:
    query = "SELECT 1 FROM runs WHERE schedule_id = ? AND ended_ms IS NULL LIMIT 1"
    return db.execute(query, (schedule_id,)).fetchone() is not None


def count_runs_in_state(db: sqlite3.Connection, schedule_id: str, state: RunState) -> int:
    query = "SELECT COUNT(*) FROM runs WHERE schedule_id = ? AND state = ?"
    return int(db.execute(query, (schedule_id, state.value)).fetchone()[0])


def slot_holder_id(db: sqlite3.Connection, schedule_id: str) -> str | None:
    """Return the ID of the run that holds the overlap slot, or None. The schedule must exist."""
    row = db.execute("SELECT slot_run_id FROM schedules WHERE schedule_id = ?", (schedule_id,)).fetchone()
    return None if row[0] is None else str(row[0])


def run(db: sqlite3.Connection, run_id: str) -> Run | None:
    """Return the run with this ID, or None."""
    row = db.execute(f"{_RUNS} WHERE runs.run_id = ?", (run_id,)).fetchone()
    return None if row is None else run_of(row)


def schedule_names_by_run(db: sqlite3.Connection, run_ids: Collection[str]) -> dict[str, tuple[str, str]]:
    """Map each run ID to its namespace and schedule name, omitting runs that do not exist."""
    among = (
        "SELECT run_id, runs.namespace, name FROM runs JOIN schedules USING (schedule_id)"
        " WHERE run_id IN (SELECT value FROM json_each(?))"
    )
    return {run_id: (namespace, name) for run_id, namespace, name in db.execute(among, (json.dumps(list(run_ids)),))}


def latest_run_id(db: sqlite3.Connection, schedule_id: str) -> str | None:
    """Return the id of a schedule's latest run that was not skipped, or None."""
    newest = f"SELECT MAX(run_id) FROM runs WHERE schedule_id = ? AND state = ? AND run_id < {BEFORE_NOW}"
    rows = (
        db.execute(newest, (schedule_id, state.value)).fetchone() for state in RunState if state is not RunState.SKIPPED
    )
    return max((run_id for (run_id,) in rows if run_id is not None), default=None)


def run_ids(db: sqlite3.Connection, state: RunState, *, before: str | None = None, limit: int = -1) -> list[str]:
    """Return up to `limit` (-1 for all) IDs of runs in a state, newest first, starting below the run ID `before`."""
    found = "SELECT run_id FROM runs WHERE state = ? AND run_id < ? ORDER BY run_id DESC LIMIT ?"
    return [row[0] for row in db.execute(found, (state.value, "~" if before is None else before, limit))]


def attempts(db: sqlite3.Connection, run_id: str) -> list[Attempt]:
    """Return a run's attempts, oldest first."""
    return [attempt_of(row) for row in db.execute(f"{_ATTEMPTS} WHERE run_id = ? ORDER BY n", (run_id,))]


def attempts_by_run(db: sqlite3.Connection, run_ids: Collection[str]) -> dict[str, list[Attempt]]:
    """Return the attempts of each of these runs, oldest first."""
    found: dict[str, list[Attempt]] = {run_id: [] for run_id in run_ids}
    among = f"{_ATTEMPTS} WHERE run_id IN (SELECT value FROM json_each(?)) ORDER BY run_id, n"
    for row in map(attempt_of, db.execute(among, (json.dumps(list(run_ids)),))):
        found[row.run_id].append(row)
    return found


def target(db: sqlite3.Connection, digest: str) -> Target:
    """Return the frozen target that a schedule or its run names by digest. For a job, use `verified_target`.

    Raises:
        KeyError: no target with this digest is stored.
    """
    row = db.execute("SELECT target FROM payloads WHERE digest = ?", (digest,)).fetchone()
    if row is None:
        raise KeyError(digest)
    return decode_target(row[0])


def verified_target(db: sqlite3.Connection, schedule_id: str, digest: str) -> Target | None:
    """Return the frozen target with this digest, of a schedule or job; None if no stored bytes fit that digest."""
    (encoded,) = db.execute(_TARGET, {"schedule_id": schedule_id, "digest": digest}).fetchone()
    return verify_target(encoded, digest)


def verify_target(encoded: bytes | None, digest: str) -> Target | None:
    """Decode a stored target; None unless it has this digest."""
    if encoded is None:
        return None
    try:
        found = decode_target(encoded)
    except msgspec.DecodeError, UnicodeDecodeError:
        return None
    # The bytes are the canonical ones unless a dictionary in the arguments is not sorted.
    return found if digest_of(encoded) == digest or target_digest(found) == digest else None


def pools(db: sqlite3.Connection) -> list[Pool]:
    """Return all pools by name, with how many attempts hold capacity in each."""
    return [Pool(*row) for row in db.execute(f"{_POOLS} ORDER BY name")]


def pool_limits(db: sqlite3.Connection) -> dict[str, int]:
    """Return the limit of every pool, by name."""
    return dict(db.execute("SELECT name, capacity FROM pools ORDER BY name").fetchall())


def pool_throttles(db: sqlite3.Connection) -> dict[str, Throttle]:
    """Return the further limits of the pools that have any, by name."""
    rows = db.execute("SELECT name, throttle FROM pools WHERE throttle IS NOT NULL ORDER BY name")
    return {name: _throttle_decoder.decode(throttle) for name, throttle in rows}


def pool_specs(db: sqlite3.Connection) -> dict[str, PoolSpec]:
    """Return the definition of every pool, by name."""
    rows = db.execute("SELECT name, capacity, throttle FROM pools ORDER BY name")
    return {
        name: PoolSpec(name, limit, msgspec.UNSET if throttle is None else _throttle_decoder.decode(throttle))
        for name, limit, throttle in rows
    }


def pool(db: sqlite3.Connection, name: str) -> Pool | None:
    """Return a pool with its occupied slots, or None."""
    row = db.execute(f"{_POOLS} WHERE name = ?", (name,)).fetchone()
    return None if row is None else Pool(*row)


def endpoint(db: sqlite3.Connection, namespace: str, name: str) -> Endpoint | None:
    """Return an endpoint with its number of attempts in flight, or None."""
    row = db.execute(f"{_ENDPOINTS} WHERE namespace = ? AND name = ?", (namespace, name)).fetchone()
    return None if row is None else endpoint_of(row)


def endpoints(
    db: sqlite3.Connection,
    *,
    namespaces: Collection[str] | None = None,
    after: tuple[str, str] = ("", ""),
    limit: int = -1,
) -> list[Endpoint]:
    """Return a page of endpoints ordered by namespace and name."""
    among = "" if namespaces is None else f" AND namespace IN ({', '.join('?' * len(namespaces))})"
    values = (*after, *sorted(namespaces or ()), limit)
    where = f"WHERE (namespace, name) > (?, ?){among} ORDER BY namespace, name LIMIT ?"
    return [endpoint_of(row) for row in db.execute(f"{_ENDPOINTS} {where}", values)]


def has_deliveries(db: sqlite3.Connection, endpoint: Endpoint) -> bool:
    """Return whether any delivery to an endpoint is retained."""
    found = "SELECT EXISTS (SELECT 1 FROM runs WHERE namespace = ? AND endpoint = ?)"
    return bool(db.execute(found, (endpoint.namespace, endpoint.name)).fetchone()[0])


def is_retired(db: sqlite3.Connection, worker: str, incarnation: str) -> bool:
    """Return whether this incarnation was attested as stopped, which bars it from claims and permits."""
    found = db.execute("SELECT 1 FROM retired WHERE worker = ? AND incarnation = ?", (worker, incarnation))
    return found.fetchone() is not None


def is_drained_or_retired(db: sqlite3.Connection, worker: str, incarnation: str) -> bool:
    """Return whether an incarnation is retired or its worker is drained."""
    query = (
        "SELECT EXISTS (SELECT 1 FROM drained WHERE worker IN (?, ?))"
        " OR EXISTS (SELECT 1 FROM retired WHERE worker = ? AND incarnation = ?)"
    )
    return bool(db.execute(query, (worker, worker.partition("/")[0], worker, incarnation)).fetchone()[0])


def drained_workers(db: sqlite3.Connection) -> dict[str, int]:
    """Return the time at which each drained worker was drained."""
    return dict(db.execute("SELECT worker, since_ms FROM drained ORDER BY worker").fetchall())


def busy_workers(db: sqlite3.Connection) -> frozenset[str]:
    """Return the workers that have an unfinished attempt, with one seek for each. A restore's placeholders have none."""
    return frozenset(name for (name,) in db.execute(_BUSY_WORKERS))


def open_attempts(db: sqlite3.Connection) -> list[Attempt]:
    """Return the attempts that have a deadline: Claimed, Admitted, Accepted, Cancelling; by run and attempt."""
    # Without the index hint, SQLite scans all retained attempts to avoid a sort.
    rows = db.execute(f"{_ATTEMPTS} INDEXED BY attempts_open WHERE {OPEN} ORDER BY run_id, n")
    return [attempt_of(row) for row in rows]


def attempts_where(db: sqlite3.Connection, condition: str, values: Sequence[object] = ()) -> Iterator[Attempt]:
    """Lazily yield attempts matching a trusted SQL condition, which may include an ORDER BY."""
    return map(attempt_of, db.execute(f"{_ATTEMPTS} WHERE {condition}", values))


def expired_pending_run_ids(db: sqlite3.Connection, now_ms: int, limit: int) -> list[str]:
    """Return the Pending runs past their start deadline, oldest deadline first."""
    rows = db.execute(
        "SELECT run_id FROM runs INDEXED BY runs_closing"  # otherwise SQLite scans all Pending runs
        " WHERE state = 'Pending' AND closing_ms IS NOT NULL AND closing_ms <= ?"
        " ORDER BY closing_ms, run_id LIMIT ?",
        (now_ms, limit),
    )
    return [row[0] for row in rows]


def runs_by_id(db: sqlite3.Connection, run_ids: Sequence[str]) -> list[Run]:
    """Return those of these runs that exist, by ID."""
    among = "WHERE runs.run_id IN (SELECT value FROM json_each(?)) ORDER BY runs.run_id"
    return [run_of(row) for row in db.execute(f"{_RUNS} {among}", (json.dumps(run_ids),))]


def open_scheduled_runs(db: sqlite3.Connection, schedule_id: str, after_ms: int, limit: int) -> list[Run]:
    """Return unfinished scheduled runs after `after_ms`, including released ones, oldest first."""
    # Without the index hint, SQLite scans all retained runs to avoid a sort.
    among = "runs INDEXED BY runs_of_schedule WHERE schedule_id = ? AND scheduled_for_ms > ?"
    ids = f"SELECT run_id FROM {among} AND state IN ({_OPEN_STATES}) ORDER BY run_id LIMIT ?"
    found = [run(db, run_id) for (run_id,) in db.execute(ids, (schedule_id, after_ms, limit)).fetchall()]
    return [each for each in found if each is not None]


def newest_open_scheduled_ids(db: sqlite3.Connection, schedule_id: str, limit: int) -> list[str]:
    """Return the IDs of the newest unfinished scheduled runs, including released ones."""
    among = "runs INDEXED BY runs_of_schedule WHERE schedule_id = ? AND scheduled_for_ms IS NOT NULL"
    ids = f"SELECT run_id FROM {among} AND state IN ({_OPEN_STATES}) ORDER BY run_id DESC LIMIT ?"
    return [run_id for (run_id,) in db.execute(ids, (schedule_id, limit))]


def run_or_skip_at(db: sqlite3.Connection, schedule_id: str, at_ms: int) -> Run | SkipRange | None:
    """Return the run scheduled for this time, or else the skip range that spans it, or None."""
    row = db.execute(f"{_RUNS} WHERE schedule_id = ? AND scheduled_for_ms = ?", (schedule_id, at_ms)).fetchone()
    if row is not None:
        return run_of(row)
    newest = "WHERE schedule_id = ? AND first_ms <= ? ORDER BY first_ms DESC LIMIT 1"
    found = db.execute(f"{_SKIPS} {newest}", (schedule_id, at_ms)).fetchone()
    skip = None if found is None else SkipRange(*found)
    return None if skip is None or skip.last_ms < at_ms else skip


def skip_at(db: sqlite3.Connection, schedule_id: str, first_ms: int) -> SkipRange | None:
    """Return the skip range that starts at this time, or None."""
    row = db.execute(f"{_SKIPS} WHERE schedule_id = ? AND first_ms = ?", (schedule_id, first_ms)).fetchone()
    return None if row is None else SkipRange(*row)


def counts_by_state(db: sqlite3.Connection) -> dict[str, int]:
    """Count occurrences per run state, including each occurrence of a skip range."""
    found = {state.value: 0 for state in RunState}
    found.update(db.execute("SELECT state, count FROM tallies ORDER BY state").fetchall())
    return found


def quota_usage(db: sqlite3.Connection, namespace: str) -> tuple[int, int]:
    """Return a namespace's quota usage: its number of definitions, and their bytes including tombstones."""
    found: tuple[int, int] | None = db.execute(
        "SELECT definitions, bytes FROM stored WHERE namespace = ?", (namespace,)
    ).fetchone()
    return found or (0, 0)


def events(
    db: sqlite3.Connection, *, run_id: str | None, limit: int, before: EventCursor | None = None, changes: bool = False
) -> list[Event]:
    """Return a page of audit events, newest first.

    Args:
        changes: only requested changes. To keep a revision's events together, the page may exceed `limit` by
            `MAX_EXTRA_EVENTS`.
    """
    older = () if before is None else (("(revision, ordinal) < (?, ?)", before.revision, before.ordinal),)
    where, values = _where({"run_id": run_id}, (*older, *(((CHANGES,),) if changes else ())))
    newest = "ORDER BY revision DESC, ordinal DESC LIMIT ?"
    rows = db.execute(f"{SELECT_EVENTS} {where} {newest}", (*values, limit)).fetchall()
    key = None if run_id is None else run_key(run_id)
    if changes:
        for later_kind in LATER_CHANGES:
            where, values = _where({"run_id": run_id}, (*older, (later_kind,)))
            rows += db.execute(f"{SELECT_EVENTS} {where} {newest}", (*values, limit))
    elif run_id is None or key is not None:
        where, values = _where({}, older if key is None else (*older, (OF_RUN, *key)))
        rows += db.execute(f"{SELECT_ROUTINE_EVENTS} {where} {newest}", (*values, limit))
    found = [Event(*row) for row in sorted(rows, reverse=True)[: None if limit < 0 else limit]]
    if changes and len(found) == limit:
        of_last = ("revision = ? AND ordinal < ?", found[-1].revision, found[-1].ordinal)
        where, values = _where({"run_id": run_id}, (of_last, (f"({' OR '.join((CHANGES, *LATER_CHANGES))})",)))
        rest = db.execute(f"{SELECT_EVENTS} {where} ORDER BY ordinal DESC LIMIT ?", (*values, MAX_EXTRA_EVENTS))
        found += [Event(*row) for row in rest]
    return found


def notable_events(db: sqlite3.Connection, run_id: str, limit: int) -> list[Event]:
    """Return a run's latest events, newest first, without the routine ones that every successful run has."""
    query = f"{SELECT_EVENTS} WHERE run_id = ? ORDER BY revision DESC, ordinal DESC LIMIT ?"
    return [Event(*row) for row in db.execute(query, (run_id, limit))]


def stored_result(db: sqlite3.Connection, key: str) -> tuple[str, OpResult] | None:
    """Return the request digest and result stored under an idempotency key, or None."""
    row = db.execute("SELECT digest, result FROM operations WHERE key = ?", (key,)).fetchone()
    return None if row is None else (row[0], _result_decoder.decode(row[1]))


def result_of(db: sqlite3.Connection, op: Change) -> tuple[str, OpResult] | None:
    """Return the `stored_result` of an operation's key, which for a job can be in either of two rows."""
    return next(filter(None, (stored_result(db, key) for key in result_keys(op))), None)


def stored_results(db: sqlite3.Connection, keys: Sequence[str]) -> dict[str, tuple[str, OpResult]]:
    """Return the `stored_result` of each of these keys that has one."""
    query = "SELECT key, digest, result FROM operations WHERE key IN (SELECT value FROM json_each(?))"
    rows = db.execute(query, (json.dumps(keys),))
    return {key: (digest, _result_decoder.decode(result)) for key, digest, result in rows}


def results_of_same_millisecond(db: sqlite3.Connection, key: str, limit: int) -> list[tuple[str, OpResult]]:
    """Return up to `limit` keys that have the timestamp of this UUIDv7, each with its stored result."""
    timestamp = key[:13]
    query = "SELECT key, result FROM operations WHERE key > ? AND key < ? LIMIT ?"
    rows = db.execute(query, (timestamp, f"{timestamp}~", limit))
    return [(found, _result_decoder.decode(result)) for found, result in rows]


def _where(
    filters: Mapping[str, str | None], extra_conditions: Iterable[Condition] = ()
) -> tuple[str, tuple[object, ...]]:
    """Build a WHERE clause and its parameters from column values (None matches all) and further conditions."""
    equal = ((f"{column} = ?", value) for column, value in filters.items() if value is not None)
    conditions: list[tuple[object, ...]] = [*equal, *extra_conditions]
    clause = " AND ".join(str(condition) for condition, *_ in conditions)
    return (f"WHERE {clause}" if clause else ""), tuple(value for _, *values in conditions for value in values)
