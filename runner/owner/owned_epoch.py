"""Everything that the owner remembers between turns, and how a committed operation updates it.

None of it is replicated. It is gathered in one object so that losing ownership discards all of it at once: each epoch
starts empty, and stale state cannot affect a decision. The fields are grouped by the step of a turn that uses them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from fencepost.log import get_logger
from fencepost.runner.checkpoint.apply.runs.run_limit import RESUMED
from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION, Op
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp
from fencepost.runner.checkpoint.ops.credential_ops import RevokeCredential, SetWorkerPools
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import (
    AcceptClock,
    AttestHostOp,
    AttestIncarnationOp,
    AttestOp,
    CancelOp,
    ForgetOperations,
    RewindClock,
)
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete, EndPause, Materialise, PinZone, SetEnabled
from fencepost.runner.checkpoint.ops.task_setting_ops import StoreTaskSettings
from fencepost.runner.checkpoint.records import Attempt, Head, Schedule
from fencepost.runner.checkpoint.tables.runs.claimable import ScanCursor
from fencepost.runner.checkpoint.tables.runs.set_aside import SetAside
from fencepost.runner.checkpoint.tables.schedules.planned import KnownScopes, WorkScope
from fencepost.runner.checkpoint.tables.webhooks.deliverable import EndpointKey
from fencepost.runner.owner.epoch_history import EpochHistory, RollbackReport
from fencepost.runner.owner.excused_waits import WaitSweep
from fencepost.runner.owner.group_queues import GroupQueues
from fencepost.runner.owner.op_queue import WORKER_OPS
from fencepost.runner.owner.overload import SKIP_BATCH_MS, Backlogs
from fencepost.runner.owner.pacing import Turnover
from fencepost.runner.owner.quarantine import Quarantine, plan_key
from fencepost.runner.owner.rate_clock import RateClock
from fencepost.runner.owner.retention import RetentionScan
from fencepost.runner.owner.row_waiters import RowWaiters
from fencepost.runner.owner.run_router import RunRouter
from fencepost.runner.owner.stranded import StrandedWatch
from fencepost.runner.owner.trusted_time import MAX_TRUSTED_OUTAGE_MS, TimeEstimate, with_step_accepted
from fencepost.runner.planning.due_schedules import NextFireTime
from fencepost.runner.planning.next_fire_times import NextFireTimes
from fencepost.runner.settings import Timing
from fencepost.runner.workers.assignment import FRESH_POLLS, Assignment
from fencepost.runner.workers.congestion import Congestion
from fencepost.runner.workers.contact import AttemptKey
from fencepost.runner.workers.failure_detector import StateTimer
from fencepost.runner.workers.output_requests import OutputRequests
from fencepost.runner.workers.registry import ServedTime, WorkerRegistry
from fencepost.runner.workers.run_order import Overtakers
from fencepost.runner.workers.untracked_pods import UntrackedPods
from fencepost.runner.workers.worker_groups import ConnectedWorkers
from fencepost.worker.protocol.kinds import Kind, kind_of

DEADLINE_CHECK_INTERVAL_S: Final = 0.2
MAX_CHECKS_PER_S: Final = 5_000
"""Maximum deadline checks per second, so that thousands of idle attempts do not keep the owner busy."""
KEY_PRUNE_INTERVAL_S: Final = 3_600.0
KEY_PRUNE_BACKLOG_INTERVAL_S: Final = 2.0
"""Delay after a full batch of idempotency keys was pruned, so that pruning keeps up with job submissions."""

_SCHEDULE: Final = "schedule:"  # prefix of schedule rows in a result's `changed` list
_MAY_CHANGE_SCOPES: Final = frozenset({Apply, SetEnabled, EndPause, Delete})
_MAY_ADD_PAST_OCCURRENCES: Final = frozenset({Apply, SetEnabled, EndPause})

_log = get_logger("runner.loop")


# Applying a command blocks heartbeats. One that outlasts the election timeout would depose each leader in turn.
MIN_BATCH_OPS: Final = 64
"""Minimum batch limit. Smaller batches measure round-trip time rather than cost per operation."""
TARGET_COMMAND_S: Final = 0.1
"""Target time to apply a command: under a quarter of the minimum election timeout."""


class Overtaken(Exception):
    """Another owner's command came first. This owner's command changed nothing, and its epoch is over."""


@dataclass(slots=True, eq=False)
class OwnedEpoch:
    """The owner's in-memory state from acquisition until it loses ownership.

    Attributes:
        revision: the result of this owner's last command, which the next one expects.
        now_ms: the checkpoint's time after that command.
        served: time during which this owner could commit; timeouts are measured in it.
        first_head: the head just before acquisition. Its cluster ID and generation hold for the whole epoch.
        fire_times: the next occurrence of each enabled schedule, as far as computed.
        quarantine: the owner's own operations that are temporarily suppressed.
        batch_limit: the next command's operation limit.
        cluster_version: as of the current turn.
        unreported_runs: runs whose workers have not yet reported to this owner; used only just after takeover.
        scan_cursors: cursors of the scans for claimable runs.
        delivery_cursor: cursor of the scan for claimable webhook deliveries.
        notification_cursors: cursors of the run scan and the delivery scan, for notifications only.
        set_aside: the work that those scans skip, because it cannot start.
        groups: the turns of the groups that have waiting runs.
        rate_opens_ms: when the rate of a pool with waiting runs next allows a claim, by `rate_clock`.
        scopes: the namespaces that compete for slots.
        overtakers: the schedules that went ahead of waiting jobs.
        last_claims: the sequence number of each namespace's latest claim.
        turnover: the rate of each namespace's claims.
        deadline_check_mono_s: when to check attempt deadlines next.
        silence_unchecked: operations were queued at the last check, so it could not declare workers lost.
        prune_keys_at_s: served time at which to prune old idempotency keys.
        prunes_from_ms: nothing is pruned earlier; see `hold_pruning`.
        next_job_ms: the earliest due time of a one-off job that has no run.
        winding_down: this voter is shutting down and starts no new work.
        draining_attempts: during shutdown, the open attempts that can still finish; None until counted.
        ended: no more commands may be proposed in this epoch.
    """

    epoch: int
    revision: int
    now_ms: int
    served: ServedTime
    retention: RetentionScan
    backlogs: Backlogs
    first_head: Head

    # Committing commands
    history: EpochHistory = field(init=False)
    time_estimate: TimeEstimate | None = None
    quarantine: Quarantine = field(default_factory=Quarantine)
    batch_limit: int = MIN_BATCH_OPS
    cluster_version: int = LOWEST_RUNNING_VERSION
    waiters: RowWaiters = field(default_factory=RowWaiters)

    # Planning runs
    fire_times: NextFireTimes = field(init=False)
    next_job_ms: int | None = None
    waits: WaitSweep = field(default_factory=WaitSweep)

    # Assigning runs to workers
    scan_cursors: Mapping[Kind, ScanCursor] = field(default_factory=dict)
    delivery_cursor: EndpointKey | None = None
    notification_cursors: tuple[ScanCursor, EndpointKey | None] = (ScanCursor(), None)
    set_aside: SetAside = field(default_factory=SetAside)
    router: RunRouter = field(default_factory=RunRouter)
    groups: GroupQueues = field(default_factory=GroupQueues)
    rate_clock: RateClock = field(default_factory=RateClock)
    rate_opens_ms: int | None = None
    scopes: KnownScopes = field(default_factory=KnownScopes)
    overtakers: Overtakers = field(default_factory=dict)
    stranded: StrandedWatch = field(default_factory=StrandedWatch)
    last_claims: dict[str, int] = field(default_factory=dict)
    turnover: Turnover = field(default_factory=Turnover)

    # Following workers and their attempts
    workers: WorkerRegistry = field(default_factory=WorkerRegistry)
    congestion: Congestion = field(default_factory=Congestion)
    outputs: OutputRequests = field(default_factory=OutputRequests)
    untracked_pods: UntrackedPods = field(default_factory=UntrackedPods)
    unreported_runs: set[str] = field(default_factory=set)
    checked_attempts: Sequence[Attempt] = ()
    attempt_timers: dict[AttemptKey, StateTimer] = field(default_factory=dict)
    deadline_check_mono_s: float = 0.0
    silence_unchecked: bool = False

    # Pruning history
    prune_keys_at_s: float = 60.0
    prunes_from_ms: int = 0

    # Giving up ownership
    winding_down: bool = False
    draining_attempts: int | None = None
    ended: bool = False

    def __post_init__(self) -> None:
        self.fire_times = NextFireTimes(self.first_head.cluster_id)
        self.history = EpochHistory(self.first_head, self.epoch, self.now_ms)

    @property
    def may_prune(self) -> bool:
        """Whether pruning is allowed. It is not during shutdown, while the clocks are doubtful or after a long jump."""
        time = self.time_estimate
        return time is not None and not time.halted and time.now_ms >= self.prunes_from_ms and not self.winding_down

    def hold_pruning(self, landed_ms: int) -> None:
        """Keep all history for a week after a long jump of cluster time, in case the new time proves wrong."""
        self.prunes_from_ms = landed_ms + MAX_TRUSTED_OUTAGE_MS

    @property
    def retention_after(self) -> str | None:
        """The cursor for this turn's retention scan; None if no scan is due."""
        return self.retention.due_cursor(self.served.served_s) if self.may_prune else None

    def connected_workers(self, contact_s: float) -> ConnectedWorkers:
        return self.workers.connected(self.served.served_s, contact_s)

    def has_met_workers(self, timing: Timing) -> bool:
        """Return whether every running worker has had time to poll this owner."""
        return self.served.served_s >= FRESH_POLLS * timing.poll_s

    @property
    def throttled_for_ms(self) -> int | None:
        """The time from the last turn until the wait of a group, or for a pool's rate, next ends."""
        ends_ms = [each for each in (self.rate_opens_ms, self.groups.next_timer_ms) if each is not None]
        return min(ends_ms) - self.rate_clock.now_ms if ends_ms else None

    def next_turn_in_s(self, *, could_commit: bool) -> float | None:
        """Return the seconds until the next occurrence, end of a throttled wait, pruning or survey slice.

        None means the periodic turn, for which overdue occurrences and pruning that cannot commit wait too.
        """
        waits_s = [self.retention.wait_s(self.served.served_s) if self.may_prune and could_commit else None]
        waits_s.append(self.stranded.wait_s(self.served.served_s) if could_commit else None)
        if could_commit and (throttled_ms := self.throttled_for_ms) is not None:
            waits_s.append(max(throttled_ms, 0) / 1000)
        for next_ms in (self.fire_times.earliest_ms, self.next_job_ms):
            if self.time_estimate is not None and not self.time_estimate.halted and next_ms is not None:
                ahead_ms = next_ms - self.time_estimate.now_ms
                waits_s.append(ahead_ms / 1000 if ahead_ms > 0 else None)
        return min((wait_s for wait_s in waits_s if wait_s is not None), default=None)

    def deadline_check_due(self, mono_s: float, *, queue_empty: bool) -> bool:
        """Return whether this turn should check attempt deadlines, and schedule the next check.

        Args:
            queue_empty: the queue is empty, so a worker's silence is real. Otherwise the next such turn checks again.
        """
        due = mono_s >= self.deadline_check_mono_s or (queue_empty and self.silence_unchecked)
        if due:
            self.silence_unchecked = not queue_empty
            self.deadline_check_mono_s = mono_s + max(
                DEADLINE_CHECK_INTERVAL_S, len(self.attempt_timers) / MAX_CHECKS_PER_S
            )
        return due

    def invalidate_reads(self, op: Op, result: OpResult) -> None:
        """Drop what turns remember of the rows that an operation has changed, and wake the reads held for them."""
        self.waiters.wake(result.changed)
        self.set_aside.record_changes(result.changed)
        self.router.record_changes(result.changed)
        self.groups.record_changes(result.changed)
        if type(op) is SubmitJob and result.kind == "done":
            self.scopes.invalidate(unless_known=WorkScope(op.spec.pool, kind_of(op.spec.target), op.spec.namespace))
        elif type(op) in _MAY_CHANGE_SCOPES:
            self.scopes.invalidate()
        elif type(op) is StoreTaskSettings and result.kind == "done":
            self.workers.reported_settings.record_write(op)

    def on_committed(self, op: Op, result: OpResult, fire_times: Mapping[str, NextFireTime]) -> None:
        """Update in-memory state and wake polls after an operation has committed.

        A permit request removes its run from `launching`; other operations resume postponed schedules that they change.

        Args:
            fire_times: the next occurrence of each schedule planned in the same command.
        """
        if result.detail.get("cancelled"):  # by the overlap policy, so a worker must stop a run
            self.workers.polls.wake_all()
        if type(op) is AdmitOp:
            self.backlogs.launching.pop(op.binding.run_id, None)
            if result.kind != "granted":  # a run that `once` has skipped no longer counts toward `max_runs`
                self.fire_times.invalidate(_changed_schedules(result))
        elif self.fire_times.postponed:
            for schedule_id in _changed_schedules(result):  # its overlap slot may be free now
                self.fire_times.resume(schedule_id)
        if resumed := [key.removeprefix(RESUMED) for key in result.changed if key.startswith(RESUMED)]:
            self.fire_times.invalidate(resumed)
        if type(op) in _MAY_ADD_PAST_OCCURRENCES:
            self.backlogs.record_edits(_changed_schedules(result), self.now_ms)
        if type(op) not in WORKER_OPS:
            self._on_non_worker_op(op, result, fire_times)

    def _on_non_worker_op(self, op: Op, result: OpResult, fire_times: Mapping[str, NextFireTime]) -> None:
        """Update retention, polls, fire times and clocks after an operation of the owner or an operator.

        A revocation also bars the credential's workers from new runs until they poll again.
        """
        self.retention.on_committed(op, result, self.served.served_s)
        match op:
            case RevokeCredential() if result.kind == "done":
                self.workers.mark_revoked(op.name)
            case SetWorkerPools() if result.kind == "done":
                self.workers.request_polls(op.name)
            case CancelOp() | CancelJob() | AttestOp() | AttestIncarnationOp() | AttestHostOp():
                self.workers.polls.wake_all()
            case Materialise() if result.kind == "done" and op.schedule_id in fire_times:
                self._advance_fire_time(op, result, fire_times[op.schedule_id])
            case Apply(schedules=specs):
                self.stranded.expedite(self.served.served_s)
                self.fire_times.invalidate(
                    _changed_schedules(result), {each.schedule_id: each.namespace for each in specs}
                )
            case SetEnabled() | Delete() | Materialise() | PinZone() | EndPause():
                self.fire_times.invalidate(_changed_schedules(result))
            case AcceptClock() | RewindClock() if not result.again and result.kind == "done":
                self._on_clock_decision(op, result)
            case ForgetOperations():
                has_more = result.detail.get("forgotten") == op.limit
                self.prune_keys_at_s = self.served.served_s + (
                    KEY_PRUNE_BACKLOG_INTERVAL_S if has_more else KEY_PRUNE_INTERVAL_S
                )
            case _:
                pass

    def _on_clock_decision(self, op: AcceptClock | RewindClock, result: OpResult) -> None:
        if isinstance(op, RewindClock):
            self.fire_times.invalidate(_changed_schedules(result))
            if result.detail["finished"]:
                _log.warning("clock rewound", by=op.operation.principal, **result.detail)
                self.end()  # every time in memory is wrong now, and the next epoch starts empty
        elif self.time_estimate is not None:
            self.time_estimate = with_step_accepted(self.time_estimate)
            _log.warning("clock accepted", by=op.operation.principal, median_ms=self.time_estimate.median_ms)

    def _advance_fire_time(self, op: Materialise, result: OpResult, fire_time: NextFireTime) -> None:
        """Store the fire time after a committed plan. Postpone a blocked schedule if its namespace skips heavily.

        Does nothing for the first part of a split plan.
        """
        if op.until_ms != fire_time.watermark_ms:
            return  # the first part of a split plan: the schedule stays due until the second commits
        self.fire_times.store(op.schedule_id, fire_time)
        skips = result.detail["overlap"] + result.detail.get("queue_full", 0)
        if skips and fire_time.exclusive and self.backlogs.record_skips(fire_time.namespace, skips, self.now_ms):
            self.fire_times.postpone(op.schedule_id, self.now_ms + SKIP_BATCH_MS)

    def deferred_since_ms(self, row: Schedule) -> int | None:
        """Return since when load has delayed planning a schedule; None if it has not."""
        known = self.fire_times.known.get(row.schedule_id)
        if known is None or known.next_ms is None:
            return None
        if row.schedule_id in self.fire_times.postponed.get(known.namespace, ()):
            return known.next_ms
        return self.backlogs.deferred_since_ms(known.namespace, known.next_ms)

    def is_plan_quarantined(self, schedule_id: str) -> bool:
        """Whether planning a schedule is temporarily suppressed."""
        return self.quarantine.contains(plan_key(schedule_id), self.served.served_s)

    def rotation_after(self, claims: Sequence[Assignment]) -> dict[str, int]:
        """Return `last_claims` with the claims' namespaces moved, in order, to the back of the rotation."""
        first = max(self.last_claims.values(), default=0) + 1
        return self.last_claims | {claim.namespace: number for number, claim in enumerate(claims, first)}

    def record_claims(self, claims: Sequence[Assignment], requesters: Mapping[str, str]) -> None:
        """Advance the claim rotation, and track the launches whose permits the same turn has not requested."""
        self.turnover.record_claims((claim.namespace for claim in claims), self.now_ms)
        self.last_claims = self.rotation_after(claims)
        self.groups.record_claims(claims)
        for claim in claims:
            self.backlogs.record_claim(claim.namespace, claim.op.run_id, self.now_ms)
            if requesters.get(claim.op.run_id) == claim.op.worker:
                self.backlogs.launching.pop(claim.op.run_id, None)

    def record_rollback_report(self, worker: str, report: RollbackReport | None) -> None:
        """Store or clear the evidence in a worker's latest poll, and drop that of evicted workers."""
        self.history.reports.pop(worker, None)
        if report is not None:
            self.history.reports = {**self.rollback_reports(), worker: report}

    def rollback_reports(self) -> dict[str, RollbackReport]:
        """Return the evidence of known workers whose credentials are still valid."""
        contacts = {name: self.workers.get(name) for name in self.history.reports}
        return {name: self.history.reports[name] for name, each in contacts.items() if each and not each.revoked}

    def end(self) -> None:
        """Stop proposing under this epoch, and wake held polls and reads: another voter answers them from now on."""
        self.ended = True
        self.waiters.wake_all()
        self.workers.polls.wake_all()


def _changed_schedules(result: OpResult) -> list[str]:
    """Return the IDs of the schedules whose rows an operation changed."""
    return [key.removeprefix(_SCHEDULE) for key in result.changed if key.startswith(_SCHEDULE)]


def next_batch_size(limit: int, op_count: int, took_s: float, cpu_s: float) -> int:
    """Scale the batch limit so that a command's work takes about `TARGET_COMMAND_S`.

    The result is at least `MIN_BATCH_OPS`; a command smaller than that leaves the limit unchanged.

    Args:
        limit: the current limit.
        op_count: the number of operations in the last command.
        took_s: that command's time from proposal to result.
        cpu_s: the event loop's CPU time meanwhile. Waits for disks and the network block no heartbeat. At least half
            of `took_s` still counts, because a starved process or a slower follower uses none of this CPU time.
    """
    if op_count < MIN_BATCH_OPS:
        return limit
    return max(MIN_BATCH_OPS, round(op_count * TARGET_COMMAND_S / max(cpu_s, took_s / 2, 0.001)))
