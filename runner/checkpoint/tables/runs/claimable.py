"""Finds the runs that free workers can start, by pool and namespace.

Concurrent runs queue by what they need, so a scan seeks past those that no free worker supports. Other runs that cannot
start are examined once, and then set aside (`set_aside`). A scan stops when it has enough runs for the free slots.
Runs that name a group have a scan of their own, `runner.owner.group_scan`.
"""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from bisect import bisect
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from heapq import merge
from itertools import chain, islice
from operator import itemgetter
from typing import Any, Final, Protocol

from msgspec import Struct

from fencepost.runner.checkpoint.tables.payloads import target_sql
from fencepost.runner.checkpoint.tables.runs import grouped
from fencepost.runner.checkpoint.tables.runs.grouped import GroupKey
from fencepost.runner.checkpoint.tables.runs.set_aside import (
    FIRST,
    LAST,
    SCHEDULES,
    Causes,
    Obstacle,
    Position,
    Queue,
    SetAside,
    after,
)
from fencepost.runner.checkpoint.tables.schema import (
    CONCURRENT,
    HOLDING,
    IN_TASK_QUEUE,
    LANE,
    NEXT_ATTEMPT,
    NEXT_IN_LINE,
    NOT_HELD,
    TASK_QUEUE,
    Lane,
    pending_in,
)
from fencepost.runner.checkpoint.tables.schema_groups import GROUP_ORDER, IN_GROUP_ORDER, NO_GROUP
from fencepost.worker.protocol.kinds import Kind, kind_of_run
from fencepost.worker.protocol.task_form import TaskForm

MAX_RUNS: Final = 1_000
"""Runs per scan and lane, which the pools and namespaces share."""
MAX_SCOPES: Final = 200
"""Pools and namespaces with ready runs per scan."""
MAX_BATCH: Final = 256

Scope = tuple[str, str]
"""Pool and namespace."""
ServedScopes = Mapping[str, frozenset[str] | None]
"""Pools that workers in contact serve, each with the namespaces; None for all of them."""

ALL_LANES: Final = tuple(Lane)
ONLY_NOTIFICATIONS: Final = (Lane.NOTIFICATION,)

_NEXT_QUEUE: Final = (
    f"SELECT {TASK_QUEUE}, not_before_ms FROM runs INDEXED BY runs_by_task_queue"
    f" WHERE {IN_TASK_QUEUE} AND {TASK_QUEUE} > ? ORDER BY {TASK_QUEUE}, not_before_ms LIMIT 1"
)
_IN_LINE: Final = "FROM runs AS waits INDEXED BY runs_in_line WHERE waits.state = 'Pending' AND waits.beside = 0 AND waits.pool = :pool"
_NAMESPACES_WITH_LINES: Final = f"""
    WITH RECURSIVE heads (name) AS (
        SELECT MIN(namespace) {_IN_LINE}
        UNION ALL SELECT (SELECT MIN(namespace) {_IN_LINE} AND namespace > name) FROM heads WHERE name IS NOT NULL)
    SELECT name FROM heads WHERE name IS NOT NULL"""
_NEXT_SCHEDULE: Final = (
    f"SELECT MIN(waits.schedule_id) {_IN_LINE} AND waits.namespace = :namespace"
    " AND waits.schedule_id < :stop AND waits.schedule_id"
)
_TARGET: Final = target_sql("runs.schedule_id", "runs.digest")
_FIELDS: Final = f"""runs.not_before_ms, {LANE}, runs.run_id, runs.namespace, runs.pool, {NEXT_ATTEMPT}, runs.needs,
    IIF(runs.needs NOT GLOB '@*', {_TARGET}, NULL), runs.needs IS NULL AND instr({_TARGET}, CAST('"user":"' AS BLOB)) > 0,
    runs.endpoint"""
_MAY_START: Final = f"""(runs.closing_ms IS NULL OR runs.closing_ms > :now_ms)
    AND NOT EXISTS (SELECT 1 FROM attempts WHERE attempts.run_id = runs.run_id AND {HOLDING})"""
# These select a position, the schedule's ID, whether it is free of a hold, whether the run may start, and `_FIELDS`.
_HEADS: Final = f"""
    WITH RECURSIVE heads (schedule_id) AS (
        {_NEXT_SCHEDULE} >= :start
        UNION ALL SELECT ({_NEXT_SCHEDULE} > heads.schedule_id) FROM heads WHERE heads.schedule_id IS NOT NULL
        LIMIT :limit)
    SELECT 0, heads.schedule_id, heads.schedule_id, TRUE, runs.run_id IS NOT NULL, {_FIELDS}
    FROM heads CROSS JOIN schedules ON schedules.schedule_id = heads.schedule_id
    LEFT JOIN runs ON runs.run_id = {NEXT_IN_LINE}
        AND schedules.held_ms IS NULL AND runs.state = 'Pending' AND runs.pool = :pool AND {NO_GROUP} AND {_MAY_START}
        AND (SELECT COUNT(*) FROM runs AS other WHERE other.schedule_id = heads.schedule_id AND {CONCURRENT})
            < schedules.beside_limit"""
IN_RANGE: Final = (
    "(runs.not_before_ms, runs.run_id) >= (:start_ms, :start) AND (runs.not_before_ms, runs.run_id) < (:stop_ms, :stop)"
    " ORDER BY runs.not_before_ms, runs.run_id LIMIT :limit"
)
"""SQL: the end of a statement for `read_range`."""
_CONCURRENT: Final = f"""
    SELECT runs.not_before_ms, runs.run_id, runs.schedule_id, {NOT_HELD}, {_MAY_START}, {_FIELDS}
    FROM runs INDEXED BY runs_by_task_queue WHERE {IN_TASK_QUEUE} AND {TASK_QUEUE} = :queue AND {IN_RANGE}"""
_HAS_OVERLAP_SLOT: Final = f"""EXISTS (
    SELECT 1 FROM schedules WHERE schedules.schedule_id = runs.schedule_id AND {NEXT_IN_LINE} = runs.run_id
    AND (SELECT COUNT(*) FROM runs AS other WHERE other.schedule_id = schedules.schedule_id AND {CONCURRENT})
        < schedules.beside_limit)"""
# The bounds take a `GROUP_ORDER` apart again, because SQLite seeks on a row of columns, but not of expressions.
_OF_GROUP: Final = f"""
    SELECT runs.not_before_ms, {GROUP_ORDER}, runs.schedule_id, {NOT_HELD},
        {_MAY_START} AND (runs.beside OR {_HAS_OVERLAP_SLOT}), {_FIELDS}
    FROM {grouped.WAITING} AND {grouped.OF_GROUP}
    AND ({IN_GROUP_ORDER}) >= (:start_ms, substr(:start, 1, 16) + 0, rtrim(substr(:start, 17, 36)), substr(:start, 53))
    AND ({IN_GROUP_ORDER}) < (:stop_ms, substr(:stop, 1, 16) + 0, rtrim(substr(:stop, 17, 36)), substr(:stop, 53))
    ORDER BY {IN_GROUP_ORDER} LIMIT :limit"""


class GroupTurn(Struct, frozen=True, gc=False):
    """A claimable run's place among the groups of its namespace.

    Attributes:
        turn: the group with the lowest goes first.
        slots: how many of the group's runs may start now.
        position: the run's place within its group.
    """

    key: GroupKey
    turn: int
    slots: int
    position: Position


class Claimable(Struct, frozen=True, gc=False):
    """A run that a claim would be granted for now.

    Attributes:
        attempt: the number that its next attempt gets.
        needs: as in `Run.needs`.
        call: the encoded task target; None for other work.
        may_name_user: the target must be read to find `user`.
        endpoint: the endpoint name of a webhook delivery; None for other work.
        extensions: those that its target uses; filled in only where they matter (`workers.target_support`).
        exempt: a notification that needs no slot of its pool, and may use a worker's reserve.
        endpoint_slots: how many deliveries to its endpoint may start now, across lanes; None for other work.
        is_probe: its endpoint's circuit breaker is open.
        user: the user that a command names.
        failed_on: the workers on which its attempts failed, newest first. They are chosen last.
        avoided: the workers that may not take it yet, because it waits for one on which it has not failed.
        rejected_by: the code versions to avoid, because they refused it.
        worse_forms: the signatures to avoid, because another fits its arguments better.
        is_suspect: it was lost twice in a row, so it may be what kills its workers (`workers.repeated_losses`).
        occupied: the workers that may not take it, because they have another suspect.
        utc_offset_s: for its claim to store (`owner.local_times`).
        group: set if it names a group.
    """

    run_id: str
    namespace: str
    pool: str
    attempt: int
    needs: str | None = None
    call: bytes | None = None
    may_name_user: bool = False
    endpoint: str | None = None
    extensions: frozenset[str] = frozenset()
    lane: int = Lane.SCHEDULE
    schedule_id: str = ""
    exempt: bool = False
    endpoint_slots: int | None = None
    is_probe: bool = False
    user: str | None = None
    failed_on: tuple[str, ...] = ()
    avoided: frozenset[str] = frozenset()
    rejected_by: frozenset[str] = frozenset()
    worse_forms: frozenset[TaskForm] = frozenset()
    is_suspect: bool = False
    occupied: frozenset[str] = frozenset()
    utc_offset_s: int | None = None
    group: GroupTurn | None = None

    @property
    def kind(self) -> Kind:
        """The kind of work that a worker must support to take this run."""
        return kind_of_run(self.needs, self.endpoint)

    @property
    def needs_particular_workers(self) -> bool:
        """Whether its earlier attempts rule out some workers that could otherwise take it."""
        return bool(self.avoided or self.rejected_by or self.occupied)


Admit = Callable[[Claimable, int, Causes], Claimable | Obstacle]
"""See `Takers.admit`."""


class Takers(Protocol):
    """The workers that have a free slot for one pool and namespace."""

    @property
    def slots(self) -> int:
        """Their free slots."""
        ...

    def supports(self, needs: str) -> bool:
        """Whether any of them satisfies a `Run.needs`; "" stands for commands."""
        ...

    def admit(self, run: Claimable, ready_ms: int, causes: Causes) -> Claimable | Obstacle:
        """Return a run with its requirements if one of them can take it. Otherwise, add to the causes."""
        ...

    def audience(self, causes: Causes) -> Hashable:
        """Return a key that is equal for all sets of workers to which the obstacles with these causes apply alike."""
        ...

    def unused_by(self, runs: Sequence[Claimable]) -> Takers | None:
        """Return those of them that can take none of these runs, if any."""
        ...


@dataclass(frozen=True, slots=True)
class Demand:
    """The free slots that a scan is to fill.

    Attributes:
        served: only pools with capacity.
        capabilities: the `Run.needs` values that any of the workers satisfies.
        limit: the most runs that are of use, in each lane of a pool and namespace.
        spare: further concurrent runs, because the oldest may be quarantined, or to predict the next claims.
    """

    served: ServedScopes
    capabilities: Collection[str]
    takers: Callable[[str, str], Takers]
    lanes: Collection[Lane] = ALL_LANES
    limit: int = MAX_RUNS
    spare: int = 0

    def serves(self, scope: Scope) -> bool:
        namespaces = self.served.get(scope[0], frozenset())
        return namespaces is None or scope[1] in namespaces


@dataclass(frozen=True, slots=True)
class ScanCursor:
    """Where the next scan continues.

    Attributes:
        scope: the last pool and namespace scanned; None after a complete scan.
        within: the last schedule offered in each one that may have more.
    """

    scope: Scope | None = None
    within: Mapping[Scope, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Scan:
    """One turn's access to the queues. `set_aside` must have been refreshed."""

    db: sqlite3.Connection
    now_ms: int
    set_aside: SetAside

    @property
    def not_due(self) -> Position:
        """The position of the first run that is not due yet."""
        return self.now_ms + 1, ""

    def read_range(
        self, query: str, values: Mapping[str, object], start: Position, stop: Position, batch: int
    ) -> Iterator[Sequence[Any]]:
        """Yield a range's rows, which begin with their position. Growing batches leave no statement open."""
        bounds = {**values, "now_ms": self.now_ms, "stop_ms": stop[0], "stop": stop[1]}
        while True:
            rows = self.db.execute(query, bounds | {"start_ms": start[0], "start": start[1], "limit": batch}).fetchall()
            yield from rows
            if len(rows) < batch:
                return
            start, batch = after(rows[-1][:2]), max(batch, min(2 * batch, MAX_BATCH))


def find_claimable(scan: Scan, demand: Demand, cursor: ScanCursor) -> tuple[list[Claimable], ScanCursor]:
    """Return claimable runs, with their requirements, and the cursor for the next scan. Successive scans cover all."""
    if not demand.served:
        return [], cursor
    queues = _queues_by_scope(scan, demand)
    scopes = sorted(queues, key=lambda scope: (cursor.scope is not None and scope <= cursor.scope, scope))
    share = max(MAX_RUNS // min(len(scopes) or 1, MAX_SCOPES), 1)
    # A scope that is not scanned keeps its position. Restarting would starve its later schedules when slots are scarce.
    within = {scope: at for scope, at in cursor.within.items() if scope in queues or not demand.serves(scope)}
    found, productive = dict[str, Claimable](), 0
    for scope in scopes:
        takers, before = demand.takers(*scope), len(found)
        for lane, of_lane in queues[scope].items() if takers.slots > 0 else ():
            if lane == SCHEDULES:
                find, spare = partial(_queue_heads, scan, scope, within.pop(scope, "")), 0
            else:
                find, spare = partial(_concurrent_runs, scan, of_lane), demand.spare
            runs, limit = fill(find, takers, min(share, demand.limit + spare), spare)
            found.update((run.run_id, run) for run in runs)
            if lane == SCHEDULES and len(runs) >= limit:
                within[scope] = runs[limit - 1].schedule_id
        if (productive := productive + (len(found) > before)) == MAX_SCOPES and scope != scopes[-1]:
            return list(found.values()), ScanCursor(scope, within)
    return list(found.values()), ScanCursor(None, within)


def has_pending_notifications(db: sqlite3.Connection) -> bool:
    return db.execute(f"SELECT 1 FROM runs {pending_in(Lane.NOTIFICATION)} LIMIT 1").fetchone() is not None


def fill(
    find: Callable[[Takers, int], Iterable[Claimable]], takers: Takers, most: int, spare: int
) -> tuple[list[Claimable], int]:
    """Return runs for the takers' slots and `spare` more, up to `most` per search, and the limit of the first search.

    The first runs may all suit a worker whose only slot is reserved, so the search is repeated for the other workers.
    """
    limit = first_limit = min(most, takers.slots + spare)
    found = latest = list(islice(find(takers, limit), limit))
    while len(latest) == limit and (unused := takers.unused_by(latest)) is not None:
        takers, limit = unused, min(most, unused.slots + spare)
        latest = list(islice(find(takers, limit), limit))
        found = found + latest
    return found, first_limit


def _concurrent_runs(
    scan: Scan, queues: Sequence[tuple[Queue, int]], takers: Takers, limit: int
) -> Iterator[Claimable]:
    """Yield the runs of these queues that need no overlap slot, those due longest first."""

    def runs_of(queue: Queue, oldest_ms: int) -> Iterator[tuple[Position, Claimable | None]]:
        yield (oldest_ms, ""), None  # the queue is not read unless the merge gets this far
        values = {"queue": f"{queue.pool}\n{queue.subject}\n{queue.namespace}\n{queue.lane}"}
        examine = partial(_examine, scan, _CONCURRENT, values, takers.admit, max(limit // len(queues), 1))
        yield from scan.set_aside.scan(queue, examine, takers.audience, stop=scan.not_due)

    supported = (runs_of(*each) for each in queues if takers.supports(each[0].subject))
    return (run for _, run in merge(*supported, key=itemgetter(0)) if run is not None)


def _queue_heads(scan: Scan, scope: Scope, latest: str, takers: Takers, limit: int) -> Iterator[Claimable]:
    """Yield each schedule's next queued run, beginning after the schedule ID `latest` and wrapping around."""
    examine = partial(_examine, scan, _HEADS, {"pool": scope[0], "namespace": scope[1]}, takers.admit, limit)
    ranges = ((after((0, latest)), LAST), (FIRST, after((0, latest)))) if latest else ((FIRST, LAST),)
    parts = (scan.set_aside.scan(Queue(SCHEDULES, *scope), examine, takers.audience, *each) for each in ranges)
    return (run for _, run in chain.from_iterable(parts))


def examine_group(
    scan: Scan, group: GroupKey, admit: Admit, batch: int, start: Position, stop: Position, causes: Causes
) -> Iterator[tuple[Position, Claimable | Obstacle]]:
    """Yield each Pending run of a group in this range, or its obstacle, as `SetAside.scan` expects."""
    return _examine(scan, _OF_GROUP, grouped.bound(group), admit, batch, start, stop, causes)


def _examine(
    scan: Scan,
    query: str,
    values: Mapping[str, object],
    admit: Admit,
    batch: int,
    start: Position,
    stop: Position,
    causes: Causes,
) -> Iterator[tuple[Position, Claimable | Obstacle]]:
    for row in scan.read_range(query, values, start, stop, batch):
        at_ms, key, schedule_id, is_free, may_start, ready_ms, lane, *fields = row
        if not is_free:
            causes.held.add(schedule_id)
        if not (is_free and may_start):
            yield (at_ms, key), Obstacle()
        elif ready_ms > scan.now_ms:
            yield (at_ms, key), Obstacle(ready_ms)
        else:
            run = Claimable(*fields, lane=lane, schedule_id=schedule_id)  # type: ignore[misc]  # `fields` ends earlier
            yield (at_ms, key), admit(run, ready_ms, causes)


def _queues_by_scope(scan: Scan, demand: Demand) -> dict[Scope, dict[int, list[tuple[Queue, int]]]]:
    """Return the queues that the workers may serve by scope and lane, each with its oldest run's earliest start."""
    found: dict[Scope, dict[int, list[tuple[Queue, int]]]] = {}
    capabilities = sorted(demand.capabilities)
    for pool, only in demand.served.items():
        for queue, oldest_ms in _supported_queues(scan.db, pool, only, capabilities):
            if queue.lane in demand.lanes and oldest_ms <= scan.now_ms:
                found.setdefault((pool, queue.namespace), {}).setdefault(queue.lane, []).append((queue, oldest_ms))
        for (namespace,) in (
            scan.db.execute(_NAMESPACES_WITH_LINES, {"pool": pool}) if Lane.SCHEDULE in demand.lanes else ()
        ):
            if only is None or namespace in only:
                found.setdefault((pool, namespace), {})[SCHEDULES] = []
    return found


def _supported_queues(
    db: sqlite3.Connection, pool: str, only: frozenset[str] | None, capabilities: Sequence[str]
) -> Iterator[tuple[Queue, int]]:
    """Yield a pool's queues of concurrent runs for these capabilities, which are sorted, and namespaces.

    Each seek skips ahead in both lists, so the shorter one bounds the cost.
    """
    key = f"{pool}\n{capabilities[0]}\n" if capabilities else LAST[1]
    while (row := db.execute(_NEXT_QUEUE, (key,)).fetchone()) is not None and row[0].startswith(f"{pool}\n"):
        key, oldest_ms = row
        _, needs, namespace, lane = key.split("\n")
        index = bisect(capabilities, needs)
        if capabilities[index - 1] == needs and (only is None or namespace in only):
            yield Queue(int(lane), pool, namespace, needs), oldest_ms
        elif capabilities[index - 1] == needs and (later := [each for each in only or () if each > namespace]):
            key = f"{pool}\n{needs}\n{min(later)}\n"
        elif index < len(capabilities):
            key = f"{pool}\n{capabilities[index]}\n"
        else:
            return
