"""One turn of the owner: read the checkpoint, then choose the operations to propose.

Callers' operations come first, then the owner's own: deadlines, planning, claims and pruning. `plan_turn` depends only
on its arguments.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Final

from msgspec import structs

from fencepost.runner.checkpoint.ops import (
    AttestIncarnationOp,
    AttestOp,
    CloseOp,
    EndPause,
    ForgetOperations,
    Materialise,
    Op,
    Overdue,
    Rerun,
    SetFrozen,
)
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Head, Pool, Schedule
from fencepost.runner.checkpoint.tables import coverage, queries
from fencepost.runner.checkpoint.tables.claimable import Claimable, ScanCursor, claimable
from fencepost.runner.checkpoint.tables.deliverable import EndpointKey, deliverable
from fencepost.runner.checkpoint.tables.notifications import Draft, drafts
from fencepost.runner.checkpoint.tables.open_attempts import ByWorker
from fencepost.runner.checkpoint.tables.planned import Planned, planned_work
from fencepost.runner.owner.due_jobs import DueJobs, find_due_jobs
from fencepost.runner.owner.edits import edited_by, is_noop_edit
from fencepost.runner.owner.health_watch import HealthProblem, find_problems
from fencepost.runner.owner.notification_claims import with_notifications
from fencepost.runner.owner.op_queue import WORKER_OPS, QueuedOp
from fencepost.runner.owner.owned_epoch import OwnedEpoch
from fencepost.runner.owner.proposer import BatchItem
from fencepost.runner.owner.quarantine import claim_of, plan_of, prune_of, subject_of
from fencepost.runner.owner.retention import ScanResult, scan_expired
from fencepost.runner.planning import due_schedules
from fencepost.runner.planning.due_schedules import MAX_WALKED, NextFireTime, cutoffs, due, planning_cost
from fencepost.runner.ports import Memory
from fencepost.runner.settings import Timing
from fencepost.runner.workers import liveness
from fencepost.runner.workers.assignment import (
    FRESH_POLLS,
    Match,
    WorkerCapacity,
    match,
    predict_new_runs,
    worker_capacities,
)
from fencepost.runner.workers.claim_filters import delivery_filter, run_filters
from fencepost.runner.workers.failure_detector import has_left, is_mass_silence, overdue, watch
from fencepost.runner.workers.registry import Contact
from fencepost.runner.workers.sharing import tenants
from fencepost.runner.workers.target_support import TargetSupport
from fencepost.worker.protocol.slots import Kind

MAX_DRAINED: Final = 1_000
MAX_OWN: Final = 500  # reserved for the owner's operations, so that callers cannot starve scheduling
MAX_CATCH_UP: Final = 1_000
FORGET_LIMIT: Final = 10_000
MAX_CLOSING: Final = 200
REPORT_RECHECK_S: Final = 0.1
"""How often a new owner rechecks whether a run's worker has reported."""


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
    enabled: tuple[str, ...]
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
    pools = {pool.name: pool for pool in queries.pools(db)} if room else {}
    support = TargetSupport(db, [each.contact for each in room])
    found: list[Claimable] = []
    walks: dict[Kind, ScanCursor] = {}
    for kind, runs in run_filters(room, pools).items():
        ready, walks[kind] = claimable(
            db,
            runs.served,
            wants.now_ms,
            wants.walks.get(kind, ScanCursor()),
            runs.room,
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
        enabled=tuple(queries.enabled_ids(db)) if wants.enabled else (),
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
    lives = {(contact.worker, contact.incarnation) for contact in wants.roomy}
    barred = {life for life in lives if queries.is_drained_or_retired(db, *life)}
    return tuple(worker_capacities(wants.roomy, attempts, barred, served_s=wants.served_s, poll_s=wants.poll_s))


def _scan_retention(db: sqlite3.Connection, wants: TurnQuery) -> ScanResult | None:
    after = wants.retention_after
    return None if after is None else scan_expired(db, after, wants.ended_ms, wants.now_ms, wants.cluster_version)


def _load_schedules(db: sqlite3.Connection, schedule_ids: tuple[str, ...], memory: Memory) -> tuple[Schedule, ...]:
    rows = (memory.schedule(db, schedule_id) for schedule_id in schedule_ids)
    return tuple(row for row in rows if row is not None)


def build_query(owned: OwnedEpoch, entries: Sequence[QueuedOp], now_ms: int, timing: Timing) -> TurnQuery:
    """Build a turn's query: edited and due schedules, available workers, and any scans that are due."""
    served_s = owned.served.served_s
    asked = [entry.op for entry in entries if type(entry.op) not in WORKER_OPS]
    return TurnQuery(
        now_ms=now_ms,
        edited=frozenset().union(*map(edited_by, asked)),
        stated=frozenset().union(*map(_attested_runs, asked)),
        enabled=not owned.fire_times.listed,
        schedules=owned.fire_times.wanted(now_ms, lambda one: owned.quarantine.holds(plan_of(one), served_s)),
        roomy=tuple(one for one in owned.workers if one.slots > 0),
        served_s=served_s,
        poll_s=timing.poll_s,
        walks=owned.walks,
        sent_after=owned.sent_after,
        looks=served_s >= owned.troubles.look_at_s,
        cluster_version=owned.cluster_version,
        retention_after=owned.retention_after,
        ended_ms=now_ms - round(timing.linger_s * 1000),
    )


def update_epoch(owned: OwnedEpoch, view: View, timing: Timing, *, watching: bool) -> list[tuple[str, str]]:
    """Update the epoch's state from a view; return (schedule ID, error) for schedules that cannot be planned."""
    if owned.served.served_s < FRESH_POLLS * timing.poll_s:
        _await_worker_reports(owned, view)
    if watching:
        owned.watches = watch(owned.watches, view.attempts, owned.served.served_s)
        owned.workers.prune_permit_requests(owned.watches)
        owned.workers.evict_gone({attempt.worker for attempt in view.attempts}, owned.served.served_s)
    owned.walks, owned.sent_after = view.walks, view.sent_after
    owned.next_job_ms = view.jobs.next_ms
    if view.expired is not None:
        owned.retention.take(view.expired, owned.served.served_s)
    if owned.winding_down:
        owned.waited_for = sum(
            not (attempt.unresolved and attempt.state is AttemptState.CANCELLING)
            and not has_left(attempt, owned.workers.get(attempt.worker))
            for attempt in view.attempts
        )
    if not owned.fire_times.listed:
        owned.fire_times.queue_all(view.enabled)
    # Schedules with pending edits go first, but never take the whole turn.
    return [*owned.fire_times.take(view.edited.values()), *owned.fire_times.take(view.schedules)]


def _await_worker_reports(owned: OwnedEpoch, view: View) -> None:
    """After takeover, delay planning a schedule until the worker of its open run has reported.

    The run may have finished during the failover, and would otherwise wrongly count as an overlap.
    """
    for attempt in view.attempts:  # a lost attempt leaves the view but stays in the set: it may still be reported
        (owned.untold.add if liveness.awaits_report(owned.workers, attempt) else owned.untold.discard)(attempt.run_id)
    for row in view.schedules:
        if row.slot_run_id in owned.untold:
            owned.quarantine.put(plan_of(row.schedule_id), owned.served.served_s, REPORT_RECHECK_S)


@dataclass(slots=True)
class TurnBatch:
    """The operations that one turn proposes, and the state to update once they commit.

    Attributes:
        put_back: edits deferred until earlier occurrences are recorded or the next fire time is known.
        walked: occurrences enumerated to catch up before edits.
        switched: the batch starts or lifts a freeze, so later edits wait for the next turn.
        moves: leadership should be transferred.
        fire_times: each planned schedule's next occurrence.
        claimed: the namespace of each claim, in order.
    """

    slots: list[BatchItem] = field(default_factory=list)
    put_back: list[QueuedOp] = field(default_factory=list)
    walked: int = 0
    switched: bool = False
    moves: bool = False
    fire_times: dict[str, NextFireTime] = field(default_factory=dict)
    claimed: list[str] = field(default_factory=list)

    def claims(self, matches: Iterable[Match]) -> Iterator[Op]:
        """Yield claim operations and record their namespaces."""
        for each in matches:
            self.claimed.append(each.namespace)
            yield each.op


@dataclass(frozen=True, slots=True)
class TurnContext:
    """A turn's inputs other than the checkpoint and the epoch's state.

    Attributes:
        now_ms: the command's timestamp, also used for planning.
        stepped: the clocks are untrusted, so no runs are created or closed. An edit still records earlier occurrences,
            because it moves the watermark to `now_ms`.
        drained: the queue is empty, so no message from a silent worker is waiting in it.
        could_move: another voter could become the owner.
        watching: check the deadlines of open attempts.
        has_room: there is disk space for planning and claiming.
        away: disconnected voters.
    """

    now_ms: int
    stepped: bool
    drained: bool
    could_move: bool
    watching: bool = True
    has_room: bool = True
    away: tuple[str, ...] = ()


def _attested_runs(op: Op) -> Iterable[str]:
    """Return the IDs of the runs that an operation attests or reruns."""
    match op:
        case AttestOp(run_id=run_id) | Rerun(run_id=run_id):
            return (run_id,)
        case AttestIncarnationOp(attempts=rows):
            return (row.run_id for row in rows)
        case _:
            return ()


def plan_turn(
    entries: Sequence[QueuedOp], view: View, owned: OwnedEpoch, now: TurnContext, timing: Timing
) -> TurnBatch:
    """Choose this turn's operations, without I/O.

    Args:
        entries: callers' operations, in queue order.
        view: the checkpoint at the epoch's revision.
        owned: already updated from `view` by `update_epoch`.
    """
    found = TurnBatch()
    caught: set[str] = set()
    for entry in entries:
        if type(entry.op) in WORKER_OPS:
            found.slots.append(BatchItem(entry.op, entry))
        elif (found.put_back or found.switched) and edited_by(entry.op):
            found.put_back.append(entry)  # edits keep their order, and stay on their side of a freeze
        elif _catch_up(found, entry, view, owned, caught, now.now_ms):
            edited = (view.edited.get(name) for name in edited_by(entry.op))
            needs = caught.intersection(row.schedule_id for row in edited if row is not None)
            found.slots.append(BatchItem(_with_worker_contact(entry.op, view, owned, timing), entry, frozenset(needs)))
            found.switched = found.switched or isinstance(entry.op, SetFrozen)
        else:
            found.put_back.append(entry)
    found.moves = (
        now.watching
        and now.could_move
        and is_mass_silence(owned.workers, view.attempts, served_s=owned.served.served_s, timing=timing)
    )
    own = _owner_ops(found, view, owned, caught, now, timing, lose_silent=now.drained and not found.moves)
    bearable = (op for op in own if not owned.quarantine.holds(subject_of(op), owned.served.served_s))
    found.slots += [BatchItem(op) for op in islice(bearable, min(owned.most, MAX_OWN))]
    found.slots = with_notifications(found.slots, view.drafts)
    return found


def _with_worker_contact(op: Op, view: View, owned: OwnedEpoch, timing: Timing) -> Op:
    """Attach to an attestation or rerun any recent worker contact suggesting that the work is still running."""
    workers, served_s, heard = owned.workers, owned.served.served_s, None
    match op:
        case AttestOp():
            doubtful = [each for each in view.stated[op.run_id] if each.n == op.attempt]
        case Rerun():
            doubtful = [each for each in view.stated[op.run_id] if each.state is AttemptState.QUIESCED]
        case AttestIncarnationOp():
            heard = liveness.last_contact(workers, op.worker, op.incarnation, served_s, timing)
            doubtful = [each for row in op.attempts for each in view.stated[row.run_id] if each.n == row.attempt]
        case _:
            return op
    return structs.replace(op, heard=heard or liveness.sign_of_life(workers, doubtful, served_s, timing))


def _catch_up(found: TurnBatch, entry: QueuedOp, view: View, owned: OwnedEpoch, caught: set[str], now_ms: int) -> bool:
    """Add the due occurrences of the schedules that an operation edits; return False if the edit must wait."""
    for name in sorted(edited_by(entry.op)):
        row = view.edited.get(name)
        if row is None or row.schedule_id in caught or is_noop_edit(entry.op, row):
            continue
        if row.enabled and not owned.fire_times.knows(row):
            return False
        next_ms = owned.fire_times.known[row.schedule_id].next_ms if row.enabled else view.head.restored_ms
        if next_ms is None or next_ms > now_ms:
            continue
        if len(found.slots) >= MAX_DRAINED + MAX_CATCH_UP or found.walked >= MAX_WALKED:
            return False
        due_first, reached = due_schedules.before_edit(row, view.head, now_ms, owned.cluster_version)
        found.slots += [BatchItem(op) for op in due_first]
        found.walked += planning_cost(row, due_first)
        caught.add(row.schedule_id)
        if not reached:
            return False
    return True


def _owner_ops(
    found: TurnBatch,
    view: View,
    owned: OwnedEpoch,
    caught: set[str],
    now: TurnContext,
    timing: Timing,
    *,
    lose_silent: bool,
) -> Iterator[Op]:
    """Yield deadline, health, planning, claim and prune ops; record fire times and claimed namespaces in `found`."""
    contacts, served_s = owned.workers, owned.served.served_s
    if now.watching:
        yield from overdue(
            view.attempts,
            owned.watches,
            contacts.asks,
            contacts.get,
            epoch=owned.epoch,
            served_s=served_s,
            now_ms=now.now_ms,
            timing=timing,
            lose_silent=lose_silent,
        )
    if not now.stepped:
        yield from (CloseOp(run_id) for run_id in view.closing)
        yield from (Overdue(schedule_id) for schedule_id in view.overdue)
        yield from map(EndPause, view.resuming)
    if view.trouble is not None:
        yield from _health_ops(view.trouble, owned, now, timing)
    planned: list[Materialise] = []
    begins = now.has_room and not owned.winding_down
    plans = begins and not now.stepped and not view.head.frozen
    yield from view.jobs.ops(may_start=plans, may_prune=owned.may_prune)
    if plans:
        most = min(owned.most, MAX_OWN)
        # Leave space to claim new runs in the same command, so that workers need not wait for another.
        places = sum(max(pool.limit - pool.held, 0) for pool in view.pools.values())
        most -= min(most // 2, places, sum(each.free for each in view.room))
        pins = due_schedules.zone_pins(view.schedules, view.head, now.now_ms, owned.cluster_version)
        yield from pins.values()
        ready = [row for row in view.schedules if row.schedule_id not in caught and row.schedule_id not in pins]
        for op, fire_time in due(ready, owned.fire_times.known, now.now_ms, most, cutoffs(view.head)):
            planned.append(op)
            if fire_time is not None:
                found.fire_times[op.schedule_id] = fire_time
        yield from planned
    if served_s >= owned.forget_at_s:
        yield ForgetOperations(now.now_ms - round(timing.operation_kept_s * 1000), FORGET_LIMIT)
    if begins:
        rows = {row.schedule_id: row for row in view.schedules}
        made = predict_new_runs(planned, rows, view.head.cluster_id, now.now_ms) if view.room else ()
        offered = (one for one in (*view.claimable, *made) if not owned.quarantine.holds(claim_of(one), served_s))
        shared = tenants(view.planned, view.attempts, contacts.get)
        yield from found.claims(match(offered, view.room, view.pools, owned.last_claims, shared))
    if owned.may_prune:
        before_ms = now.now_ms - round(timing.linger_s * 1000)
        yield from owned.retention.prunes(
            served_s, before_ms, lambda one: owned.quarantine.holds(prune_of(one), served_s)
        )


def _health_ops(view: ClusterView, owned: OwnedEpoch, now: TurnContext, timing: Timing) -> Iterator[Op]:
    """Detect cluster problems, update `owned.troubles`, and return the ops that record changes in health."""
    served_s = owned.served.served_s
    found = find_problems(
        now.away, view.waiting, tuple(owned.workers), view.drained, served_s=served_s, contact_s=timing.contact_s
    )
    return owned.troubles.take(found, view.on_record, served_s)
