"""Reads the data for one turn of the owner from the checkpoint."""

import sqlite3
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import chain
from typing import Final

from fencepost.runner.checkpoint.records import Attempt, Head, Pool, Schedule
from fencepost.runner.checkpoint.tables import coverage, queries
from fencepost.runner.checkpoint.tables.claimable import Claimable, ScanCursor, claimable
from fencepost.runner.checkpoint.tables.deliverable import EndpointKey, deliverable
from fencepost.runner.checkpoint.tables.notifications import Draft, drafts
from fencepost.runner.checkpoint.tables.open_attempts import ByWorker
from fencepost.runner.checkpoint.tables.planned import Planned, planned_work
from fencepost.runner.owner.due_jobs import DueJobs, find_due_jobs
from fencepost.runner.owner.health_watch import HealthProblem
from fencepost.runner.owner.retention import ScanResult, scan_expired
from fencepost.runner.ports import Memory
from fencepost.runner.workers.assignment import (
    WorkerCapacity,
    worker_capacities,
)
from fencepost.runner.workers.claim_filters import delivery_filter, run_filters
from fencepost.runner.workers.registry import Contact
from fencepost.runner.workers.target_support import TargetSupport
from fencepost.worker.protocol.slots import Kind

MAX_OWN: Final = 500
"""The largest budget for the owner's own operations."""
MAX_CLOSING: Final = 200


@dataclass(frozen=True, slots=True)
class TurnQuery:
    """Specifies the data that a turn reads.

    Attributes:
        edited: namespace and name of the schedules that queued operations edit.
        enabled: whether to list the IDs of all enabled schedules.
        schedules: IDs of the schedules to load.
        roomy: latest polls of workers that may have free slots. Without any, no claimable runs are read.
        poll_s: the workers' poll interval.
        walks: cursors of the scans for claimable runs.
        sent_after: the same for deliveries.
        looks: whether a cluster health check is due.
        retention_after: the retention scan's cursor; None to skip it.
        ended_ms: runs that finished later are not pruned.
        stated: runs that queued operations attest or rerun.
        budget: the limit on the owner's own operations, and so on the claimable runs worth reading.
        quarantined_claims: how many of those runs may be unusable.
    """

    now_ms: int
    edited: frozenset[tuple[str, str]]
    enabled: bool
    schedules: tuple[str, ...]
    roomy: tuple[Contact, ...]
    served_s: float
    poll_s: float
    walks: Mapping[Kind, ScanCursor]
    sent_after: EndpointKey | None = None
    looks: bool = False
    retention_after: str | None = None
    ended_ms: int = 0
    stated: frozenset[str] = frozenset()
    cluster_version: int = 1
    budget: int = MAX_OWN
    quarantined_claims: int = 0


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The checkpoint data for a cluster health check.

    Attributes:
        waiting: pools with waiting runs.
        drained: when each drained worker was drained.
        on_record: problems already recorded.
    """

    waiting: frozenset[str]
    drained: dict[str, int]
    on_record: frozenset[HealthProblem]


@dataclass(frozen=True, slots=True)
class View:
    """A turn's data, all from one revision. Parts that were not requested are empty."""

    head: Head
    edited: dict[tuple[str, str], Schedule]
    stated: dict[str, list[Attempt]]
    enabled: Mapping[str, str]
    schedules: tuple[Schedule, ...]
    attempts: tuple[Attempt, ...]
    claimable: tuple[Claimable, ...]
    planned: tuple[Planned, ...]
    walks: Mapping[Kind, ScanCursor]
    sent_after: EndpointKey | None
    pools: dict[str, Pool]
    room: tuple[WorkerCapacity, ...]
    closing: tuple[str, ...]
    overdue: tuple[str, ...]
    trouble: ClusterView | None
    expired: ScanResult | None
    resuming: tuple[str, ...] = ()
    jobs: DueJobs = field(default_factory=DueJobs)
    drafts: Mapping[str, Draft] = field(default_factory=dict)


def read(db: sqlite3.Connection, wants: TurnQuery, memory: Memory) -> View:
    """Read a turn's data from the checkpoint, all at one revision."""
    head = queries.head(db)
    by_worker = memory.open_attempts(db)
    room = _worker_capacity(db, wants, by_worker)
    pools = memory.pools(db) if room else {}
    support = TargetSupport(db, [each.contact for each in room])
    found: list[Claimable] = []
    walks: dict[Kind, ScanCursor] = {}
    for kind, runs in run_filters(room, pools).items():
        ready, walks[kind] = claimable(
            db,
            runs.served,
            wants.now_ms,
            wants.walks.get(kind, ScanCursor()),
            min(runs.room, wants.budget + 1),  # one more shows that the budget was the limit
            spare=wants.quarantined_claims,
            does=runs.does,
            is_taken=support.is_taken,
            only_notices=head.frozen,
        )
        found += ready
    sends = delivery_filter(room, pools)
    deliveries, sent_after = deliverable(
        db,
        sends.served,
        wants.now_ms,
        wants.sent_after,
        sends.by_pool,
        is_taken=support.is_taken,
        only_notices=head.frozen,
    )
    named = {name: queries.schedule_named(db, *name) for name in sorted(wants.edited)}
    return View(
        head=head,
        edited={name: row for name, row in named.items() if row is not None},
        stated={run_id: queries.attempts(db, run_id) for run_id in sorted(wants.stated)},
        enabled=queries.enabled_ids(db) if wants.enabled else {},
        schedules=_load_schedules(db, wants.schedules, memory),
        attempts=tuple(chain.from_iterable(of_worker.values() for of_worker in by_worker.values())),
        claimable=tuple(map(support.with_extensions, (*found, *deliveries))),
        planned=planned_work(db) if room else (),
        walks=walks,
        sent_after=sent_after,
        pools=pools,
        room=room,
        closing=tuple(queries.closing(db, wants.now_ms, MAX_CLOSING)),
        overdue=tuple(queries.overdue(db, wants.now_ms, MAX_CLOSING)),
        trouble=(
            ClusterView(queries.waiting_pools(db), queries.drained(db), queries.problems(db)) if wants.looks else None
        ),
        resuming=tuple(coverage.expired_pauses(db, wants.now_ms, MAX_CLOSING)),
        drafts=drafts(db, [each.run_id for each in (*found, *deliveries)]),
        jobs=find_due_jobs(db, wants.now_ms, wants.ended_ms),
        expired=_scan_retention(db, wants),
    )


def _worker_capacity(db: sqlite3.Connection, wants: TurnQuery, attempts: ByWorker) -> tuple[WorkerCapacity, ...]:
    """Return the free capacity of the workers in `wants.roomy`, excluding drained and retired ones."""
    lives = {(contact.worker, contact.incarnation) for contact in wants.roomy}
    barred = {life for life in lives if queries.is_drained_or_retired(db, *life)}
    return tuple(worker_capacities(wants.roomy, attempts, barred, served_s=wants.served_s, poll_s=wants.poll_s))


def _scan_retention(db: sqlite3.Connection, wants: TurnQuery) -> ScanResult | None:
    """Scan the next slice for expired records, or return None if this turn asks for no scan."""
    after = wants.retention_after
    return None if after is None else scan_expired(db, after, wants.ended_ms, wants.now_ms, wants.cluster_version)


def _load_schedules(db: sqlite3.Connection, schedule_ids: tuple[str, ...], memory: Memory) -> tuple[Schedule, ...]:
    """Return these schedules through the row cache, omitting any that do not exist."""
    rows = (memory.schedule(db, schedule_id) for schedule_id in schedule_ids)
    return tuple(row for row in rows if row is not None)
