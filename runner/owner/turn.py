"""Chooses the operations that one turn of the owner proposes.

Callers' operations come first, then the owner's own: deadlines, planning, claims and pruning. The budget goes to
finishing work before starting more, and namespaces share it (docs/design/fair-scheduling.md). `plan_turn` depends only
on its arguments.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from msgspec import structs

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp, CloseOp
from fencepost.runner.checkpoint.ops.management_ops import (
    AttestIncarnationOp,
    AttestOp,
    ForgetOperations,
    Rerun,
    SetFrozen,
)
from fencepost.runner.checkpoint.ops.schedule_ops import EndPause, Materialise, Overdue
from fencepost.runner.checkpoint.records import AttemptState
from fencepost.runner.owner.edits import edited_by, is_noop_edit
from fencepost.runner.owner.health_watch import find_problems
from fencepost.runner.owner.notification_claims import with_notifications
from fencepost.runner.owner.op_queue import WORKER_OPS, QueuedOp
from fencepost.runner.owner.overload import MANY_SKIPS, MIN_SHARE_OPS
from fencepost.runner.owner.owned_epoch import MIN_BATCH_OPS, OwnedEpoch
from fencepost.runner.owner.proposer import BatchItem
from fencepost.runner.owner.quarantine import claim_of, plan_of, prune_of, subject_of
from fencepost.runner.owner.turn_view import MAX_OWN, ClusterView, TurnQuery, View
from fencepost.runner.planning import due_schedules
from fencepost.runner.planning.due_schedules import (
    MAX_WALKED,
    Contention,
    NextFireTime,
    cutoffs,
    due,
    planning_cost,
    split_deferred,
)
from fencepost.runner.schedule_spec import LATENESS_MS
from fencepost.runner.settings import Timing
from fencepost.runner.workers import liveness
from fencepost.runner.workers.assignment import FRESH_POLLS, Match, match, predict_new_runs
from fencepost.runner.workers.failure_detector import has_left, is_mass_silence, overdue, watch
from fencepost.runner.workers.sharing import tenants

MAX_DRAINED: Final = 1_000
MAX_CATCH_UP: Final = 1_000
FORGET_LIMIT: Final = 10_000
MAX_DEFERRAL_MS: Final = LATENESS_MS // 3
"""Planning that is this late stops yielding to other work, so that occurrences do not become misfires."""
REPORT_RECHECK_S: Final = 0.1
"""How often a new owner rechecks whether a run's worker has reported."""


def build_query(owned: OwnedEpoch, entries: Sequence[QueuedOp], now_ms: int, timing: Timing, budget: int) -> TurnQuery:
    """Build a turn's query: edited and due schedules, available workers, and any scans that are due.

    `budget` is the turn's operation limit, including `entries`.
    """
    budget = _owner_budget(budget, len(entries))
    served_s = owned.served.served_s
    asked = [entry.op for entry in entries if type(entry.op) not in WORKER_OPS]
    return TurnQuery(
        now_ms=now_ms,
        edited=frozenset().union(*map(edited_by, asked)),
        stated=frozenset().union(*map(_attested_runs, asked)),
        enabled=not owned.fire_times.listed,
        schedules=owned.fire_times.wanted(now_ms, owned.is_plan_quarantined, _planning_limit(owned, now_ms, budget)),
        budget=budget,
        quarantined_claims=owned.quarantine.count(ClaimOp, served_s),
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


def _owner_budget(budget: int, queued: int) -> int:
    """Return the limit on the owner's own operations in a turn of `budget` that has `queued` from callers.

    The owner gets half of the remainder, because its operations cost more and each launch brings a permit and a report.
    The minimum keeps callers from starving it, and keeps batches useful when slow commits have shrunk the budget.
    """
    spare = budget - queued
    least = max(min(spare, MIN_BATCH_OPS), min(budget, MIN_BATCH_OPS) // 2, MIN_SHARE_OPS)
    return min(max(spare // 2, least), MAX_OWN)


def _is_planning_overdue(owned: OwnedEpoch, now_ms: int) -> bool:
    """Whether a namespace that is behind has a schedule which has been due for `MAX_DEFERRAL_MS`."""
    behind = owned.backlogs.behind_since_ms
    return bool(behind) and not behind.keys().isdisjoint(owned.fire_times.due_namespaces(now_ms - MAX_DEFERRAL_MS))


def _planning_limit(owned: OwnedEpoch, now_ms: int, budget: int) -> int:
    """Return how many runs a turn may plan: half its budget, leaving the rest to claim them, or more if overdue."""
    return budget * 3 if _is_planning_overdue(owned, now_ms) else budget // 2


def update_epoch(owned: OwnedEpoch, view: View, timing: Timing, *, watching: bool) -> list[tuple[str, str]]:
    """Update the epoch's state from a view; return (schedule ID, error) for schedules that cannot be planned.

    This refreshes attempt timers, scan cursors and fire times, and evicts departed workers.
    """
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
    This updates `owned.untold` and briefly quarantines those schedules; it does not block.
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
        claimed: the claims, in order.
        unplanned: namespaces left with due schedules or many postponed ones.
        unclaimed: namespaces left with ready runs when the budget ran out.
    """

    slots: list[BatchItem] = field(default_factory=list)
    put_back: list[QueuedOp] = field(default_factory=list)
    walked: int = 0
    switched: bool = False
    moves: bool = False
    fire_times: dict[str, NextFireTime] = field(default_factory=dict)
    claimed: list[Match] = field(default_factory=list)
    unplanned: set[str] = field(default_factory=set)
    unclaimed: set[str] = field(default_factory=set)


@dataclass(frozen=True, slots=True)
class TurnContext:
    """A turn's inputs other than the checkpoint and the epoch's state.

    Attributes:
        now_ms: the command's timestamp, also used for planning.
        stepped: the clocks are untrusted, so no runs are created or closed. An edit still records earlier occurrences,
            because it moves the watermark to `now_ms`.
        drained: the queue is empty, so no message from a silent worker is waiting in it.
        budget: the limit on the owner's own operations.
        could_move: another voter could become the owner.
        watching: check the deadlines of open attempts.
        has_room: there is disk space for planning and claiming.
        away: disconnected voters.
    """

    now_ms: int
    stepped: bool
    drained: bool
    budget: int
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

    This also updates the health watch in `owned`. Edits that must wait are returned in `put_back`.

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
    deadlines = _deadline_ops(view, owned, now, timing, lose_silent=now.drained and not found.moves)
    found.slots += islice(_unquarantined(deadlines, owned), now.budget)  # separate, so that they cannot starve launches
    found.slots += _unquarantined(_owner_ops(found, view, owned, caught, now, timing), owned)
    found.slots = with_notifications(found.slots, view.drafts)
    return found


def _unquarantined(own: Iterable[Op], owned: OwnedEpoch) -> Iterator[BatchItem]:
    """Yield a batch item for each of the owner's operations that is not quarantined."""
    return (BatchItem(op) for op in own if not owned.quarantine.holds(subject_of(op), owned.served.served_s))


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
    """Add the due occurrences of the schedules that an operation edits; return False if the edit must wait.

    The plans go into `found`, and their schedules' IDs into `caught`, even if the result is False.
    """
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
        since_ms = owned.deferred_since_ms(row)
        due_first, reached = due_schedules.before_edit(row, view.head, now_ms, owned.cluster_version)
        found.slots += [BatchItem(part) for op in due_first for part in split_deferred(row, op, since_ms)]
        found.walked += planning_cost(row, due_first)
        caught.add(row.schedule_id)
        if not reached:
            return False
    return True


def _deadline_ops(
    view: View, owned: OwnedEpoch, now: TurnContext, timing: Timing, *, lose_silent: bool
) -> Iterator[Op]:
    """Yield the operations for expired attempts, runs, expectations and pauses."""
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


def _owner_ops(
    found: TurnBatch, view: View, owned: OwnedEpoch, caught: set[str], now: TurnContext, timing: Timing
) -> Iterator[Op]:
    """Yield health, job, planning, claim and prune ops; record fire times, claims and leftover work in `found`."""
    served_s = owned.served.served_s
    if view.trouble is not None:
        yield from _health_ops(view.trouble, owned, now, timing)
    planned: list[Materialise] = []
    begins = now.has_room and not owned.winding_down
    plans = begins and not now.stepped and not view.head.frozen
    yield from view.jobs.ops(may_start=plans, may_prune=owned.may_prune)
    if plans:
        pins = due_schedules.zone_pins(view.schedules, view.head, now.now_ms, owned.cluster_version)
        yield from pins.values()
        planned = _plan_due(found, view, owned, caught | pins.keys(), now)
        yield from planned
    if served_s >= owned.forget_at_s:
        yield ForgetOperations(now.now_ms - round(timing.operation_kept_s * 1000), FORGET_LIMIT)
    if begins:
        yield from _claim_ready(found, view, owned, planned, now)
    if owned.may_prune:
        before_ms = now.now_ms - round(timing.linger_s * 1000)
        yield from owned.retention.prunes(
            served_s, before_ms, lambda one: owned.quarantine.holds(prune_of(one), served_s)
        )


def _plan_due(
    found: TurnBatch, view: View, owned: OwnedEpoch, handled: set[str], now: TurnContext
) -> list[Materialise]:
    """Plan due schedules other than `handled`; record their fire times and the namespaces left behind in `found`."""
    fire_times, is_aside = owned.fire_times, owned.is_plan_quarantined
    rows = [row for row in view.schedules if row.schedule_id not in handled and not is_aside(row.schedule_id)]
    claims = {} if _is_planning_overdue(owned, now.now_ms) else _claim_costs(view)
    limit = _planning_limit(owned, now.now_ms, now.budget)
    contention = Contention(claims, owned.deferred_since_ms, owned.cluster_version)
    plans = due(rows, fire_times.known, now.now_ms, limit, cutoffs(view.head), contention=contention)
    found.fire_times = {op.schedule_id: fire_time for op, fire_time in plans if fire_time is not None}
    found.unplanned = fire_times.left_behind(now.now_ms, is_aside, handled | {op.schedule_id for op, _ in plans})
    found.unplanned.update(name for name, blocked in fire_times.postponed.items() if len(blocked) >= MANY_SKIPS)
    return [op for op, _ in plans]


def _claim_costs(view: View) -> Counter[str]:
    """Estimate each namespace's claims of existing runs, counted as new runs, which take two operations each."""
    costs = Counter[str]()
    for (namespace, pool), ready in Counter((run.namespace, run.pool) for run in view.claimable).items():
        if pool in view.pools:
            costs[namespace] += min(ready, max(view.pools[pool].limit - view.pools[pool].held, 0)) // 2
    return costs


def _claim_ready(
    found: TurnBatch, view: View, owned: OwnedEpoch, planned: Sequence[Materialise], now: TurnContext
) -> list[ClaimOp]:
    """Return claims for existing and just planned runs; record them and the namespaces left waiting in `found`."""
    rows, served_s = {row.schedule_id: row for row in view.schedules}, owned.served.served_s
    made = predict_new_runs(planned, rows, view.head.cluster_id, now.now_ms) if view.room else ()
    offered = [one for one in (*view.claimable, *made) if not owned.quarantine.holds(claim_of(one), served_s)]
    if not offered:
        return []
    limit = max(now.budget - len({op.schedule_id for op in planned}), now.budget // 2)
    shared = tenants(view.planned, view.attempts, owned.workers.get)
    found.claimed = match(offered, view.room, view.pools, owned.last_claims, shared, limit=limit)
    if len(found.claimed) == limit:
        taken = {each.op.run_id for each in found.claimed}
        found.unclaimed = {one.namespace for one in offered if one.run_id not in taken}
    return [each.op for each in found.claimed]


def _health_ops(view: ClusterView, owned: OwnedEpoch, now: TurnContext, timing: Timing) -> Iterator[Op]:
    """Detect cluster problems, update `owned.troubles`, and return the ops that record changes in health."""
    served_s = owned.served.served_s
    found = find_problems(
        now.away, view.waiting, tuple(owned.workers), view.drained, served_s=served_s, contact_s=timing.contact_s
    )
    return owned.troubles.take(found, view.on_record, served_s)
