"""Chooses the operations that one turn of the owner proposes.

Callers' operations come first, then the owner's own: deadlines, planning, claims and pruning. The budget goes to
finishing work before starting more, and namespaces share it (runner/owner/DESIGN.md). `plan_turn` depends only
on its arguments.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice
from math import inf
from typing import Final

from msgspec import Struct, structs

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import (
    AdmitOp,
    ClaimOp,
    CloseOp,
    FenceOp,
    FollowEdit,
    RecordRollback,
    SetDeadlines,
)
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import ForgetOperations, Rerun, RewindClock, SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Materialise, Overdue, SkipReplaced
from fencepost.runner.checkpoint.records import AttemptState, Schedule
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW
from fencepost.runner.checkpoint.tables.alerts.notifications import Draft
from fencepost.runner.checkpoint.tables.schema import Lane
from fencepost.runner.notification_text import render
from fencepost.runner.owner.cutover_edits import with_current_cutovers
from fencepost.runner.owner.edits import changed_rows, changes_occurrences, edited_schedules
from fencepost.runner.owner.moved_edits import concerns_shift, end_of_pause, with_replanning
from fencepost.runner.owner.op_queue import WORKER_OPS, QueuedOp
from fencepost.runner.owner.overload import MANY_SKIPS, MIN_SHARE_OPS
from fencepost.runner.owner.owned_epoch import MIN_BATCH_OPS, OwnedEpoch
from fencepost.runner.owner.pacing import with_unusable_slots
from fencepost.runner.owner.proposer import BatchItem
from fencepost.runner.owner.quarantine import claim_key, plan_key, prune_key, quarantine_key
from fencepost.runner.owner.turn_offers import (
    permit_requesters,
    predict_offers,
    record_offered_requests,
    with_permits_after_claims,
)
from fencepost.runner.owner.turn_view import MAX_LISTED, MAX_OWNER_OPS, TurnQuery, TurnView
from fencepost.runner.planning import due_schedules
from fencepost.runner.planning.due_schedules import (
    MAX_ENUMERATED_PER_TURN,
    Contention,
    NextFireTime,
    Planned,
    plan_due,
    planning_cost,
    restore_cutoffs,
    split_deferred,
)
from fencepost.runner.schedule_spec import LATENESS_MS
from fencepost.runner.settings import Timing
from fencepost.runner.workers import liveness
from fencepost.runner.workers.assignment import Assignment, assign_runs, immediate_jobs_among, predict_new_runs
from fencepost.runner.workers.attempt_history import refusals_among, with_rejection
from fencepost.runner.workers.failure_detector import (
    attempts_to_check,
    is_handed_over,
    overdue_attempt_ops,
    update_timers,
)
from fencepost.runner.workers.finishing import results_by_worker, successes_among

MAX_DRAINED: Final = 1_000
MAX_CATCH_UP: Final = 1_000
MAX_REPLACED: Final = 20  # each costs a few queries for every dependant
MAX_PRUNED_KEYS: Final = 10_000
MAX_DEFERRAL_MS: Final = LATENESS_MS // 3
"""Planning this late stops yielding to other work if a failover would skip its occurrences as misfires."""
REPORT_RECHECK_S: Final = 0.1
"""How often a new owner rechecks whether a run's worker has reported."""


def build_query(owned: OwnedEpoch, entries: Sequence[QueuedOp], now_ms: int, timing: Timing, budget: int) -> TurnQuery:
    """Build a turn's query: edited and due schedules, available workers, and any scans that are due.

    `budget` is the turn's operation limit, including `entries`.
    """
    budget = _owner_budget(budget, len(entries))
    served_s, reported = owned.served.served_s, owned.workers.reported_settings
    changes = [entry.op for entry in entries if type(entry.op) not in WORKER_OPS]
    schedules, paced = _schedules_to_read(owned, now_ms, budget)
    return TurnQuery(
        now_ms=now_ms,
        edited=frozenset().union(*map(edited_schedules, changes)),
        attested_runs=frozenset(run_id for entry in entries for run_id in liveness.attested_run_ids(entry.op)),
        enabled=not owned.fire_times.listed,
        enabled_after=owned.fire_times.listed_until,
        schedules=schedules,
        paced=paced,
        due_by_need=lambda namespace: owned.fire_times.due_by_need(namespace, now_ms, owned.is_plan_quarantined),
        budget=budget,
        quarantined_claims=owned.quarantine.count(ClaimOp, served_s),
        lookahead=owned.workers.offers.lookahead,
        available_workers=owned.workers.available(),
        served_s=served_s,
        poll_s=timing.poll_s,
        scan_cursors=owned.scan_cursors,
        delivery_cursor=owned.delivery_cursor,
        notification_cursors=owned.notification_cursors,
        cluster_version=owned.cluster_version,
        retention_after=owned.retention_after,
        ended_ms=now_ms - round(timing.linger_s * 1000),
        connected=owned.connected_workers(timing.contact_s),
        awaits_workers=owned.first_head.epoch > 0 and not owned.has_met_workers(timing),
        survey=owned.stranded if owned.has_met_workers(timing) and served_s >= owned.stranded.next_s else None,
        retry_overdue_ms=now_ms - round(timing.retry_elsewhere_s * 1000),
        refusals=refusals_among(entry.op for entry in entries),
        successes=successes_among(entry.op for entry in entries),
        results=results_by_worker(entry.op for entry in entries),
        submitted=immediate_jobs_among(changes),
        waits=owned.waits,
        set_aside=owned.set_aside,
        groups=owned.groups,
        rate_clock=owned.rate_clock,
        scopes=owned.scopes,
        contact_of=owned.workers.get,
        permits=tuple(each.op.binding.run_id for each in entries if type(each.op) is AdmitOp) if reported else (),
        reported=reported,
        router=owned.router,
        clocks_ms=owned.time_estimate.median_ms if owned.time_estimate and owned.time_estimate.behind else None,
    )


def _schedules_to_read(owned: OwnedEpoch, now_ms: int, budget: int) -> tuple[tuple[str, ...], dict[str, list[str]]]:
    """Return the values of `TurnQuery.schedules` and `TurnQuery.paced`."""
    fast = () if _is_planning_overdue(owned, now_ms) else owned.turnover.fast_namespaces(now_ms)
    quotas = dict.fromkeys(fast, owned.workers.offered_slots if fast else 0)
    limit = _planning_limit(owned, now_ms, budget)
    schedules = owned.fire_times.schedules_to_read(now_ms, owned.is_plan_quarantined, limit, quotas)
    return schedules, owned.fire_times.due_among(schedules, fast, now_ms)


def _owner_budget(budget: int, queued: int) -> int:
    """Return the limit on the owner's own operations in a turn of `budget` that has `queued` from callers.

    The owner gets half of the remainder, because its operations cost more and each launch brings a permit and a report.
    The minimum keeps callers from starving it, and keeps batches useful when slow commits have shrunk the budget.
    """
    spare = budget - queued
    minimum = max(min(spare, MIN_BATCH_OPS), min(budget, MIN_BATCH_OPS) // 2, MIN_SHARE_OPS)
    return min(max(spare // 2, minimum), MAX_OWNER_OPS)


def _is_planning_overdue(owned: OwnedEpoch, now_ms: int) -> bool:
    """Whether a namespace that is behind has a schedule without catch-up that has been due for `MAX_DEFERRAL_MS`."""
    due_ms = now_ms - MAX_DEFERRAL_MS
    return any(owned.fire_times.has_due_without_catch_up(name, due_ms) for name in owned.backlogs.behind_since_ms)


def _planning_limit(owned: OwnedEpoch, now_ms: int, budget: int) -> int:
    """Return how many runs a turn may plan: half its budget, leaving the rest to claim them, or 3x if overdue."""
    return budget * 3 if _is_planning_overdue(owned, now_ms) else budget // 2


def update_epoch(owned: OwnedEpoch, view: TurnView, timing: Timing, *, check_deadlines: bool) -> list[tuple[str, str]]:
    """Update the epoch's state from a view; return (schedule ID, error) for schedules that cannot be planned.

    This refreshes attempt timers, scan cursors and fire times, and evicts departed workers.
    It also queues pruning, counts open attempts during shutdown, and after a takeover defers planning for reports.
    """
    if not owned.has_met_workers(timing):
        _defer_planning_until_reported(owned, view)
    if check_deadlines:
        workers, served_s = owned.workers, owned.served.served_s
        owned.checked_attempts = attempts_to_check(
            view.by_worker, workers.permit_requests, workers.get, served_s=served_s, timing=timing
        )
        owned.attempt_timers = update_timers(owned.attempt_timers, owned.checked_attempts, served_s)
        workers.prune_permit_requests(owned.checked_attempts)
        workers.evict_gone(view.by_worker.keys(), served_s, timing.contact_s)
    owned.workers.reported_settings.forget_lapsed(owned.served.served_s)
    owned.scan_cursors, owned.delivery_cursor = view.scan_cursors, view.delivery_cursor
    owned.notification_cursors = view.notification_cursors
    owned.next_job_ms, owned.rate_opens_ms = view.jobs.next_ms, view.rate_opens_ms
    if view.expired is not None:
        owned.retention.record_scan(view.expired, owned.served.served_s)
    if owned.winding_down:
        owned.draining_attempts = sum(
            not (attempt.unresolved and attempt.state is AttemptState.CANCELLING)
            and not is_handed_over(attempt, owned.workers.get(attempt.worker))
            for attempt in view.attempts
        )
    if not owned.fire_times.listed:
        owned.fire_times.queue_all(view.enabled, has_more=len(view.enabled) == MAX_LISTED)
    # Schedules with pending edits go first, but never take the whole turn.
    return [*owned.fire_times.compute(view.edited.values()), *owned.fire_times.compute(view.schedules)]


def _defer_planning_until_reported(owned: OwnedEpoch, view: TurnView) -> None:
    """After takeover, delay planning a schedule until the worker of its open run has reported.

    The run may have finished during the failover, and would otherwise wrongly count as an overlap.
    This updates `owned.unreported_runs` and briefly quarantines those schedules; it does not block.
    """
    for attempt in view.attempts:  # a lost attempt leaves the view but stays in the set: it may still be reported
        (
            owned.unreported_runs.add
            if liveness.awaits_report(owned.workers, attempt)
            else owned.unreported_runs.discard
        )(attempt.run_id)
    for row in view.schedules:
        if row.slot_run_id in owned.unreported_runs:
            owned.quarantine.put(plan_key(row.schedule_id), owned.served.served_s, REPORT_RECHECK_S)


@dataclass(slots=True)
class TurnBatch:
    """The operations that one turn proposes, and the state to update once they commit.

    Attributes:
        put_back: edits deferred until earlier occurrences are recorded or the next fire time is known.
        undated: edits that are refused, because the time from which they would apply is in doubt.
        enumerated: occurrences enumerated to catch up before edits.
        toggles_freeze: the batch starts or lifts a freeze, so later edits wait for the next turn.
        has_edit: the batch edits a schedule.
        has_moved_edit: it edits one with `shift`. No other edit shares its turn, because it is replanned from the view.
        fire_times: each planned schedule's next occurrence.
        claimed: the claims, in order.
        requesters: the workers that request permits, by run ID.
        unplanned: namespaces left with due schedules or many postponed ones.
        unclaimed: namespaces left with ready runs when the budget ran out.
        unpaced: namespaces whose planning should no longer wait for free slots.
    """

    items: list[BatchItem] = field(default_factory=list)
    put_back: list[QueuedOp] = field(default_factory=list)
    undated: list[QueuedOp] = field(default_factory=list)
    enumerated: int = 0
    toggles_freeze: bool = False
    has_edit: bool = False
    has_moved_edit: bool = False
    fire_times: dict[str, NextFireTime] = field(default_factory=dict)
    claimed: list[Assignment] = field(default_factory=list)
    requesters: Mapping[str, str] = field(default_factory=dict)
    unplanned: set[str] = field(default_factory=set)
    unclaimed: set[str] = field(default_factory=set)
    unpaced: set[str] = field(default_factory=set)


class TurnContext(Struct, frozen=True):
    """A turn's inputs other than the checkpoint and the epoch's state.

    Attributes:
        now_ms: the command's timestamp, also used for planning.
        halted: the clocks are untrusted or behind, so no runs are created or closed. An edit still records earlier occurrences,
            because it moves the watermark to `now_ms`.
        queue_empty: the queue is empty, so no message from a silent worker is waiting in it.
        budget: the limit on the owner's own operations.
        check_deadlines: check the deadlines of open attempts.
        has_disk_space: there is disk space for planning and claiming.
    """

    now_ms: int
    halted: bool
    queue_empty: bool
    budget: int
    check_deadlines: bool = True
    has_disk_space: bool = True
    console_url: str | None = None


def plan_turn(
    entries: Sequence[QueuedOp], view: TurnView, owned: OwnedEpoch, context: TurnContext, timing: Timing
) -> TurnBatch:
    """Choose this turn's operations, without I/O.

    This also updates the jobs' turns, offers and permit requests in `owned`. Edits that must wait go into `put_back`.

    Args:
        entries: callers' operations, in queue order.
        view: the checkpoint at the epoch's revision.
        owned: already updated from `view` by `update_epoch`.
    """
    if (rewinding := _rewind_alone(entries, owned)) is not None:
        return rewinding
    batch = TurnBatch()
    caught_up: set[str] = set()
    may_jump_ahead = owned.time_estimate is not None and owned.time_estimate.may_jump_ahead(timing)
    for entry in entries:
        if type(entry.op) in WORKER_OPS:
            op = _complete_permit(entry.op, view, owned, timing) if type(entry.op) is AdmitOp else entry.op
            batch.items.append(BatchItem(with_rejection(op, view.rejections), entry))
        elif may_jump_ahead and changes_occurrences(entry.op, view.edited):
            # It would be dated before the jump: a pause would excuse a whole outage, and a new schedule would miss one.
            batch.undated.append(entry)
        elif not edited_schedules(entry.op):
            batch.items.append(BatchItem(_with_signs_of_life(entry.op, view, owned, timing), entry))
            batch.toggles_freeze = batch.toggles_freeze or isinstance(entry.op, SetFrozen | RecordRollback)
        elif not _must_wait(entry.op, batch, view) and _plan_before_edit(
            batch, entry, view, owned, caught_up, context.now_ms
        ):
            _add_edit(batch, entry, view, caught_up, context.now_ms)
        else:
            batch.put_back.append(entry)
    deadlines = _deadline_ops(view, owned, context, timing)
    batch.items += islice(
        _unquarantined(deadlines, owned), context.budget
    )  # separate, so that they cannot starve launches
    batch.items += _unquarantined(_owner_ops(batch, view, owned, caught_up, context, timing), owned)
    record_offered_requests(owned, batch.items, batch.claimed, view.by_worker)
    batch.items = with_permits_after_claims(batch.items, batch.claimed)
    batch.items = with_notifications(batch.items, view.drafts, context.console_url)
    return batch


def _add_edit(batch: TurnBatch, entry: QueuedOp, view: TurnView, caught_up: set[str], now_ms: int) -> None:
    """Add an edit whose schedules' due occurrences have been planned."""
    edited = (view.edited.get(name) for name in edited_schedules(entry.op))
    needs = caught_up.intersection(row.schedule_id for row in edited if row is not None)
    batch.has_edit, batch.has_moved_edit = True, concerns_shift(entry.op, view.edited)
    op = with_current_cutovers(entry.op, view.edited, view.head, now_ms)
    op = with_replanning(op, view.edited, view.head, now_ms) if batch.has_moved_edit else op
    batch.items.append(BatchItem(op, entry, frozenset(needs)))


def _must_wait(edit: Op, batch: TurnBatch, view: TurnView) -> bool:
    """Return whether an edit belongs to a later turn. Edits keep their order, and stay on their side of a freeze."""
    if batch.put_back or batch.toggles_freeze or batch.has_moved_edit:
        return True
    return batch.has_edit and concerns_shift(edit, view.edited)


def _complete_permit(op: AdmitOp, view: TurnView, owned: OwnedEpoch, timing: Timing) -> Op:
    """Add its rates, and what the other workers' polls show. The requesting worker may run older code than they do."""
    op = owned.rate_clock.counted(op, view.throttles)
    if op.binding.run_id in view.not_idempotent:
        op = structs.replace(op, idempotent=False)
    return _with_signs_of_life(op, view, owned, timing)


def _with_signs_of_life(op: Op, view: TurnView, owned: OwnedEpoch, timing: Timing) -> Op:
    return liveness.with_signs_of_life(op, view.head, view.attested_runs, owned.workers, owned.served.served_s, timing)


def _rewind_alone(entries: Sequence[QueuedOp], owned: OwnedEpoch) -> TurnBatch | None:
    """Return a batch of only the first queued `RewindClock`, if any: a later command would bring the old time back."""
    entry = next((each for each in entries if type(each.op) is RewindClock), None)
    if entry is None:
        return None
    time = owned.time_estimate
    op = structs.replace(entry.op, to_ms=time.median_ms if time and time.behind and not time.stepped else None)
    return TurnBatch([BatchItem(op, entry)], put_back=[each for each in entries if each is not entry])


def with_notifications(
    items: list[BatchItem], drafts: Mapping[str, Draft], console_url: str | None = None
) -> list[BatchItem]:
    """Render the claimed drafts and move their claims to the front, before any operation can add an event to them."""
    if not drafts:
        return items
    first, rest = [], []
    for item in items:
        if isinstance(item.op, ClaimOp) and item.op.run_id in drafts:
            notification = render(drafts[item.op.run_id], console_url)
            first.append(BatchItem(structs.replace(item.op, notification=notification)))
        else:
            rest.append(item)
    return first + rest


def _unquarantined(owner_ops: Iterable[Op], owned: OwnedEpoch) -> Iterator[BatchItem]:
    """Yield a batch item for each of the owner's operations that is not quarantined."""
    if owned.quarantine.is_empty:
        return map(BatchItem, owner_ops)
    return (
        BatchItem(op) for op in owner_ops if not owned.quarantine.contains(quarantine_key(op), owned.served.served_s)
    )


def _plan_before_edit(
    batch: TurnBatch, entry: QueuedOp, view: TurnView, owned: OwnedEpoch, caught_up: set[str], now_ms: int
) -> bool:
    """Add the due occurrences of the schedules that an operation edits; return False if the edit must wait.

    The plans go into `batch`, and their schedules' IDs into `caught_up`, even if the result is False.
    """
    for row in changed_rows(entry.op, view.edited):
        if row.schedule_id in caught_up:
            continue
        if row.enabled and not owned.fire_times.has_current(row):
            return False
        next_ms = owned.fire_times.known[row.schedule_id].next_ms if row.enabled else view.head.restored_ms
        if next_ms is None or next_ms > now_ms:
            continue
        if len(batch.items) >= MAX_DRAINED + MAX_CATCH_UP or batch.enumerated >= MAX_ENUMERATED_PER_TURN:
            return False
        since_ms, behind_ms = owned.deferred_since_ms(row), owned.backlogs.excused_since_ms(row, now_ms)
        due_first, reached = due_schedules.plan_before_edit(view.for_planning(row), view.head, now_ms, behind_ms)
        batch.items += [BatchItem(part) for op in due_first for part in split_deferred(row, op, since_ms)]
        batch.enumerated += planning_cost(row, due_first)
        caught_up.add(row.schedule_id)
        if not reached:
            return False
    return True


def _deadline_ops(view: TurnView, owned: OwnedEpoch, context: TurnContext, timing: Timing) -> Iterator[Op]:
    """Yield the operations for expired attempts, runs, expectations and pauses.

    Attempts are checked only with `context.check_deadlines`, and the rest not while the clocks are doubtful.
    """
    contacts, served_s = owned.workers, owned.served.served_s
    if context.check_deadlines:
        reachable, turned_away = owned.congestion.split(owned.checked_attempts, served_s - timing.contact_s)
        overdue = partial(
            overdue_attempt_ops,
            timers=owned.attempt_timers,
            permit_requests=contacts.permit_requests,
            contact_of=contacts.get,
            epoch=owned.epoch,
            served_s=served_s,
            now_ms=context.now_ms,
            lose_silent=context.queue_empty,
        )
        yield from overdue(reachable, timing=timing)
        if turned_away:  # unlike `lose_silent`, an endless timeout also covers webhooks
            yield from overdue(turned_away, timing=replace(timing, contact_s=inf))
    if not context.halted:
        if view.deadlines_ms and context.has_disk_space:  # otherwise no run could start, whatever is ahead of it
            yield SetDeadlines(view.deadlines_ms)
        # These precede planning, so a run that can no longer start makes no catch-up run an overlap.
        yield from (FenceOp(each.run_id, each.n, MISSED_WINDOW) for each in view.expired_claims)
        yield from (CloseOp(run_id) for run_id in view.closing)
        yield from (Overdue(schedule_id) for schedule_id in view.overdue)
        yield from (end_of_pause(row, view.head) for row in view.resuming)
        yield from view.following


def _owner_ops(
    batch: TurnBatch, view: TurnView, owned: OwnedEpoch, caught_up: set[str], context: TurnContext, timing: Timing
) -> Iterator[Op]:
    """Yield job, planning, claim and prune ops; record fire times, claims and leftover work in `batch`.

    Low disk space and shutdown stop planning and claims. A freeze or clock step stops planning.
    """
    served_s = owned.served.served_s
    planned: list[Materialise] = []
    may_start = context.has_disk_space and not owned.winding_down
    plans = may_start and not context.halted and not view.head.frozen
    yield from view.jobs.ops(may_start=plans, may_prune=owned.may_prune)
    if plans:
        pins = due_schedules.zone_pins(view.schedules, view.head, context.now_ms)
        yield from pins.values()
        planned = _plan_due(batch, view, owned, caught_up | pins.keys(), context)
        yield from planned
        if view.has_replaced:  # after the plans, which store the skip unless the schedule is paused
            yield SkipReplaced(MAX_REPLACED)
    if served_s >= owned.prune_keys_at_s:
        yield ForgetOperations(context.now_ms - round(timing.operation_kept_s * 1000), MAX_PRUNED_KEYS, owned.may_prune)
    if view.forget_permits is not None:
        yield view.forget_permits
    stores_settings = Feature.STORED_TASK_SETTINGS.is_in(owned.cluster_version)
    if stores_settings and (write := owned.workers.reported_settings.next_write()) is not None:
        yield write
    if may_start:
        yield from _claim_ready(batch, view, owned, planned, context, starts_jobs=plans)
    if owned.may_prune:
        before_ms = context.now_ms - round(timing.linger_s * 1000)
        yield from owned.retention.due_prunes(
            served_s, before_ms, lambda one: owned.quarantine.contains(prune_key(one), served_s)
        )


def _plan_due(
    batch: TurnBatch, view: TurnView, owned: OwnedEpoch, handled: set[str], context: TurnContext
) -> list[Materialise]:
    """Plan due schedules other than `handled`; record their fire times and the namespaces left behind in `batch`."""
    fire_times, is_quarantined = owned.fire_times, owned.is_plan_quarantined
    rows = [row for row in view.schedules if row.schedule_id not in handled and not is_quarantined(row.schedule_id)]
    plans = _plan_rows(list(map(view.for_planning, rows)), view, owned, context) if rows else []
    batch.fire_times = {op.schedule_id: fire_time for op, fire_time in plans if fire_time is not None}
    batch.unplanned = fire_times.unplanned_namespaces(
        context.now_ms, is_quarantined, handled | {op.schedule_id for op, _ in plans}
    )
    batch.unplanned.update(name for name, blocked in fire_times.postponed.items() if len(blocked) >= MANY_SKIPS)
    return [op for op, _ in plans]


def _plan_rows(rows: Sequence[Schedule], view: TurnView, owned: OwnedEpoch, context: TurnContext) -> list[Planned]:
    """Plan these schedules within the turn's limit. Those that pass a burst do not count toward it."""
    claims = _claim_costs(view) if view.claimable and not _is_planning_overdue(owned, context.now_ms) else {}
    limit = _planning_limit(owned, context.now_ms, context.budget)
    contention = Contention(claims, owned.deferred_since_ms, owned.backlogs.excused_since_ms)
    plan = partial(
        plan_due, fire_times=owned.fire_times.known, now_ms=context.now_ms, skip_cutoffs=restore_cutoffs(view.head)
    )
    plans = plan([row for row in rows if row.schedule_id not in view.passing], limit=limit, contention=contention)
    if passing := [row for row in rows if row.schedule_id in view.passing]:
        plans += plan(passing, limit=len(passing), contention=contention._replace(claims={}))
    return plans


def _claim_costs(view: TurnView) -> Counter[str]:
    """Return each namespace's charge against the planning limit: half its claimable runs that fit their pool.

    The limit counts new runs, which take two operations each, whereas an existing run needs only a claim.
    One-off jobs are not charged, or a batch would delay the planning of its namespace's schedules.
    """
    costs = Counter[str]()
    scopes = Counter((run.namespace, run.pool) for run in view.claimable if run.lane == Lane.SCHEDULE)
    for (namespace, pool), ready in scopes.items():
        if pool in view.pools:
            costs[namespace] += min(ready, max(view.pools[pool].free, 0)) // 2
    return costs


def _claim_ready(
    batch: TurnBatch,
    view: TurnView,
    owned: OwnedEpoch,
    planned: Sequence[Materialise],
    context: TurnContext,
    *,
    starts_jobs: bool,
) -> list[ClaimOp]:
    """Return claims for existing, just planned and submitted runs; record them and the namespaces left waiting in `batch`.

    Quarantined and `_outdated` claims are left out, as are runs that must first move to their task's pool.
    The limit is the budget that planning left, but at least half of it.
    """
    if not (planned or view.claimable or view.jobs.claimable or view.submitted):
        return []
    rows, served_s = {row.schedule_id: row for row in view.schedules}, owned.served.served_s
    created = predict_new_runs(planned, rows, view.head.cluster_id, context.now_ms) if view.capacities else []
    created += view.jobs.claimable if starts_jobs else ()
    submitted = view.submitted if starts_jobs else ()
    pool_of = owned.workers.reported_settings.pools_at(served_s)
    stale_pools, stale_runs = _outdated(batch.items, view)
    offered = [
        one
        for one in (*view.claimable, *created, *submitted)
        if not owned.quarantine.contains(claim_key(one), served_s) and not pool_of(one.needs, one.pool, one.namespace)
        if one.exempt or (one.pool not in stale_pools and one.run_id not in stale_runs)
    ]
    if not offered:
        return []
    limit = max(context.budget - len({op.schedule_id for op in planned}), context.budget // 2)
    batch.requesters = permit_requesters(batch.items)
    batch.claimed = assign_runs(
        offered,
        view.capacities,
        view.pools,
        owned.last_claims,
        view.demand(),
        limit=limit,
        overtakers=owned.overtakers,
        requesters=batch.requesters,
        ungrouped_turns=owned.groups.ungrouped_turns,
    )
    predict_offers(owned, offered, batch.claimed, view.pools)
    batch.unpaced = with_unusable_slots(view.paced, created, len(batch.claimed))
    if len(batch.claimed) == limit:
        taken = {each.op.run_id for each in batch.claimed}
        batch.unclaimed = {one.namespace for one in offered if one.run_id not in taken}
    return [each.op for each in batch.claimed]


def _outdated(items: Iterable[BatchItem], view: TurnView) -> tuple[set[str], set[str]]:
    """Return the pools whose throttle the batch changes, and the IDs of the runs that it may give another pool or group.

    Their claims would be decided by limits that no longer apply, and the checkpoint would not deny them.
    """
    pools, run_ids = set[str](), set[str]()
    for op in (item.op for item in items):
        if type(op) is Apply:
            pools.update(each.name for each in op.pools if (each.throttle or None) != view.throttles.get(each.name))
        elif type(op) is FollowEdit or (type(op) is Rerun and op.current):
            run_ids.add(op.run_id)
    return pools, run_ids
