"""Summarizes the attempts that await an attestation. A restore can leave one for each schedule."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import heapq
import sqlite3
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from itertools import islice
from typing import Final, NamedTuple

from msgspec import Struct

from fencepost.cluster.http.auth import Principal
from fencepost.models.common import MAX_LISTED
from fencepost.models.outstanding.late import UnknownGroupForm
from fencepost.models.status.conditions import PastTimeoutForm, UnresolvedHostForm
from fencepost.models.wording import MAX_NAMED
from fencepost.runner.checkpoint.states.evidence import ALIVE
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.recovery import attestable
from fencepost.runner.checkpoint.tables.recovery.attestable import IN_SLICE, RUN_NAMESPACE
from fencepost.runner.checkpoint.tables.runs.grouped import KEEPS_A_SLOT, GroupKey
from fencepost.runner.checkpoint.tables.runs.throttles import Throttles
from fencepost.runner.checkpoint.tables.schema import (
    IS_JOB,
    IS_REQUIRED,
    IS_REQUIRED_OR_DEFAULT,
    JOB_RUN,
    NOT_DELIVERY,
    RUN_SCHEDULE,
    RUN_TASK,
)
from fencepost.runner.ids import format_timestamp, job_id
from fencepost.runner.management.api.access.permissions import may_access
from fencepost.worker.protocol.worker_pod import WorkerPod

_IS_PAST_TIMEOUT: Final = f"(kind = 'task' AND attempts.reason IS 'cannot_tell' AND last_word IS '{ALIVE}')"
_WORK: Final = (
    f"(SELECT namespace || '/' || IIF({JOB_RUN}, {RUN_TASK}, {RUN_SCHEDULE})"
    " FROM runs WHERE runs.run_id = attempts.run_id)"
)
"""SQL: an attempt's schedule, or the task of its one-off job, whose ID is a caller's text."""
_BLOCKED: Final = (
    "(SELECT runs.namespace || '/' || name FROM runs CROSS JOIN schedules USING (schedule_id)"
    f" WHERE runs.run_id = attempts.run_id AND NOT {JOB_RUN} AND slot_run_id = runs.run_id)"
)
"""SQL: the schedule whose later runs wait for an attempt; NULL if there is none."""
_HOLDING: Final = (
    f"SELECT {RUN_NAMESPACE}, authority, COUNT(*), SUM(exempt IS NULL AND released = 0)"
    f" {IN_SLICE} AND {KEEPS_A_SLOT} GROUP BY 1, 2"
)
_BY_HOST: Final = (
    f"SELECT {RUN_NAMESPACE}, host, worker, authority, COUNT(*), group_concat(DISTINCT {_WORK}),"
    f" group_concat({_BLOCKED}), group_concat(DISTINCT worker_pod), MAX(claimed_ms), run_id, {_WORK}"
    f" {IN_SLICE} AND {KEEPS_A_SLOT} AND NOT {_IS_PAST_TIMEOUT} GROUP BY 1, 2, 3, 4"
)
_PAST_TIMEOUT: Final = (
    "SELECT namespace, (SELECT needs FROM runs WHERE runs.run_id = attempts.run_id), COUNT(*), MIN(run_id),"
    f" group_concat(DISTINCT authority) {IN_SLICE} AND {_IS_PAST_TIMEOUT} GROUP BY 1, 2"
)
_IN_GROUPS: Final = (
    f"SELECT host, worker, pool, runs.namespace, group_name, {_WORK}"
    f" FROM (SELECT run_id, host, worker {IN_SLICE} AND {KEEPS_A_SLOT} AND NOT {_IS_PAST_TIMEOUT}) AS attempts"
    " CROSS JOIN runs USING (run_id) WHERE group_name IS NOT NULL"
)
# An outstanding run that is Unknown again is reported as outstanding.
_REQUIRED: Final = (
    f"SELECT runs.namespace, IIF({IS_JOB}, needs, name), run_id, claimed_ms, worker, authority, {IS_JOB} AND NOT {IS_REQUIRED},"
    f" {IS_REQUIRED} OR json_extract(spec, '$.once') IS NOT NULL, IIF({IS_JOB}, name, NULL)"
    f" FROM (SELECT run_id, claimed_ms, worker, authority {IN_SLICE} AND released = 0)"
    " CROSS JOIN runs USING (run_id) CROSS JOIN schedules USING (schedule_id)"
    f" WHERE {IS_REQUIRED_OR_DEFAULT} AND outstanding_revision IS NULL AND {NOT_DELIVERY}"
)


class _RequiredGroup(Struct, gc=False):
    """The Unknown runs of a required schedule or task, with the attempt that was claimed last."""

    runs: int
    claimed_ms: int
    run_id: str
    worker: str
    pool: str
    job_name: str | None
    is_by_default: bool = True
    has_reminders: bool = False


class _Row(NamedTuple):
    """A row of `_BY_HOST`. The last three fields describe the attempt that was claimed last."""

    namespace: str
    host: str | None
    worker: str
    pool: str
    attempts: int
    all_work: str
    all_blocked: str | None
    all_pods: str | None
    claimed_ms: int
    run_id: str
    work: str


@dataclass(slots=True)
class _Host:
    """The attempts of a host so far.

    Attributes:
        latest: for each namespace, worker and pool, the row with the latest claim.
        first_work: the first of `work` in order, so that no step has to sort it all.
    """

    latest: dict[tuple[str, str, str], _Row] = field(default_factory=dict)
    attempts: int = 0
    work: set[str] = field(default_factory=set)
    first_work: list[str] = field(default_factory=list)
    first_blocked: list[str] = field(default_factory=list)
    blocked_groups: dict[GroupKey, str] = field(default_factory=dict)
    pods: set[str] = field(default_factory=set)

    def add(self, row: _Row) -> None:
        key = row.namespace, row.worker, row.pool
        if key not in self.latest or row.claimed_ms > self.latest[key].claimed_ms:
            self.latest[key] = row
        self.attempts += row.attempts
        work = row.all_work.split(",")
        self.work.update(work)
        self.first_work = heapq.nsmallest(MAX_NAMED, {*self.first_work, *work})
        if row.all_blocked:
            self.first_blocked = heapq.nsmallest(MAX_NAMED, {*self.first_blocked, *row.all_blocked.split(",")})
        if row.all_pods:
            self.pods.update(WorkerPod.decode(each).label for each in row.all_pods.split(","))

    def form(self, db: sqlite3.Connection) -> UnresolvedHostForm:
        rows = self.latest.values()
        latest = max(rows, key=lambda row: (row.claimed_ms, row.run_id))
        # The latest goes first, because it is the reason for a repeated page.
        work = [latest.work, *(name for name in self.first_work if name != latest.work)][:MAX_NAMED]
        attempts = queries.attempts(db, latest.run_id)  # the run may have been pruned since an earlier slice
        since_ms = attestable.last_transition_ms(db, attempts[-1]) if attempts else None
        run = queries.run(db, latest.run_id)
        return UnresolvedHostForm(
            job_id=job_id(run.schedule) if run is not None and run.is_job else None,
            host=latest.host,
            workers=sorted({row.worker for row in rows}),
            attempts=self.attempts,
            pools=sorted({row.pool for row in rows}),
            run_id=latest.run_id,
            claimed_at=format_timestamp(latest.claimed_ms),
            work=work,
            more_work=len(self.work) - len(work),
            worker_pods=sorted(self.pods),
            since=None if since_ms is None else format_timestamp(since_ms),
            blocked_schedules=self.first_blocked,
            blocked_groups=len(self.blocked_groups),
            group_names=list(islice(self.blocked_groups.values(), MAX_NAMED)),
        )


class UnresolvedSearch:
    """Reads the attempts a slice at a time. Each counts in all figures or in none, so that they agree with each other.

    Attributes:
        count: the principal's attempts that keep a slot.
        slots_by_pool: the slots of pools that such attempts of any namespace hold.
    """

    def __init__(self, principal: Principal) -> None:
        self.count = 0
        self.slots_by_pool = Counter[str]()
        self._principal = principal
        self._slices = attestable.Slices()
        self._hosts = defaultdict[tuple[str, bool], _Host](_Host)
        self._past_timeout: dict[tuple[str, str], PastTimeoutForm] = {}
        self._required: dict[tuple[str, str], _RequiredGroup] = {}
        self._groups_by_work = defaultdict[str, dict[GroupKey, str]](dict)
        self._required_run_ids: set[str] = set()
        self._first_required: list[tuple[str, str]] = []

    def advance(self, db: sqlite3.Connection) -> bool:
        """Read the next slice, and return whether it was the last."""
        bounds = self._slices.next_bounds(db)
        for namespace, pool, attempts, slots in db.execute(_HOLDING, bounds):
            self.slots_by_pool[pool] += slots
            if may_access(self._principal, namespace):
                self.count += attempts
        for row in map(_Row._make, db.execute(_BY_HOST, bounds)):
            if may_access(self._principal, row.namespace):
                self._hosts[row.host or row.worker, row.host is not None].add(row)
        for namespace, task, attempts, run_id, pools in db.execute(_PAST_TIMEOUT, bounds):
            if may_access(self._principal, namespace):
                self._add_past_timeout(namespace, task, attempts, run_id, set(pools.split(",")))
        self._read_required(db, bounds)
        self._read_groups(db, bounds)
        return self._slices.is_done

    def _read_required(self, db: sqlite3.Connection, bounds: Mapping[str, object]) -> None:
        keys = set(self._first_required)
        rows = db.execute(_REQUIRED, bounds)
        for namespace, name, run_id, claimed_ms, worker, pool, is_by_default, has_reminders, job_name in rows:
            if not may_access(self._principal, namespace):
                continue
            keys.add((namespace, name))
            first = _RequiredGroup(0, claimed_ms, run_id, worker, pool, job_name)
            group = self._required.setdefault((namespace, name), first)
            group.is_by_default &= bool(is_by_default)
            group.has_reminders |= bool(has_reminders)
            if run_id not in self._required_run_ids:
                self._required_run_ids.add(run_id)
                group.runs += 1
            if claimed_ms > group.claimed_ms:
                group.claimed_ms, group.run_id, group.worker, group.pool = claimed_ms, run_id, worker, pool
                group.job_name = job_name
        self._first_required = heapq.nsmallest(MAX_LISTED, keys)

    def _read_groups(self, db: sqlite3.Connection, bounds: Mapping[str, object]) -> None:
        throttles = Throttles.as_stored(db)
        is_full = cache(throttles.is_full)
        for host, worker, pool, namespace, name, work in db.execute(_IN_GROUPS, bounds) if throttles.by_pool else ():
            if may_access(self._principal, namespace) and is_full(group := (pool, namespace, name)):
                self._hosts[host or worker, host is not None].blocked_groups[group] = name
                self._groups_by_work[work][group] = name

    def _add_past_timeout(self, namespace: str, task: str, attempts: int, run_id: str, pools: set[str]) -> None:
        if (known := self._past_timeout.get((namespace, task))) is not None:
            attempts += known.attempts
            run_id = min(run_id, known.run_id)
            pools.update(known.pools)
        self._past_timeout[namespace, task] = PastTimeoutForm(namespace, task, attempts, run_id, sorted(pools))

    def host_forms(self, db: sqlite3.Connection) -> Iterator[UnresolvedHostForm]:
        """Yield the attempts by host or, if that is unknown, by worker."""
        return (self._hosts[key].form(db) for key in sorted(self._hosts))

    def past_timeout_forms(self) -> list[PastTimeoutForm]:
        return [self._past_timeout[key] for key in sorted(self._past_timeout)]

    @property
    def has_further_required(self) -> bool:
        return len(self._required) > MAX_LISTED

    def first_required_forms(self) -> list[UnknownGroupForm]:
        """Return the first `MAX_LISTED` required schedules and tasks that have Unknown runs, by name."""
        return list(map(self._required_form, self._first_required))

    def further_required_forms(self) -> Iterator[UnknownGroupForm]:
        first = set(self._first_required)
        return (self._required_form(key) for key in self._required if key not in first)

    def _required_form(self, key: tuple[str, str]) -> UnknownGroupForm:
        namespace, name = key
        group, blocked = self._required[key], self._groups_by_work.get(f"{namespace}/{name}", {})
        return UnknownGroupForm(
            namespace=namespace,
            name=name,
            count=group.runs,
            run_id=group.run_id,
            claimed_at=format_timestamp(group.claimed_ms),
            worker=group.worker,
            pool=group.pool,
            blocked_groups=len(blocked),
            group_names=list(islice(blocked.values(), MAX_NAMED)),
            is_by_default=group.is_by_default,
            has_reminders=group.has_reminders,
            job_id=group.job_name and job_id(group.job_name),
        )
