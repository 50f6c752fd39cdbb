"""The owner's loop: callers queue operations, and each turn proposes one compare-and-set.

While it runs, it is this voter's only proposer. A turn reads the checkpoint at the revision that its command expects;
if another command intervenes, the whole command is rejected.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Final

from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.cluster.ports import MAX_BUSY_S, Clock, Status
from fencepost.log import get_logger
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import Note, Redeliver, Refuse, Rerun, RetryNow, SetDrained
from fencepost.runner.checkpoint.ops.results import NotificationEvent, OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill, SetEnabled, Trigger
from fencepost.runner.owner.long_work import is_long_batch
from fencepost.runner.owner.op_queue import MAX_OP_BYTES, OpQueue, QueuedOp, answer_all, await_results
from fencepost.runner.owner.overload import LOOKAHEAD_MS
from fencepost.runner.owner.owned_epoch import Overtaken, OwnedEpoch, next_batch_size
from fencepost.runner.owner.proposer import Proposer
from fencepost.runner.owner.successor import has_disk_space
from fencepost.runner.owner.trusted_time import (
    MAX_TRUSTED_OUTAGE_MS,
    TimeEstimate,
    clock_state_of,
    estimate_time,
    fresh_clocks,
)
from fencepost.runner.owner.turn import MAX_DRAINED, TurnBatch, TurnContext, build_query, plan_turn, update_epoch
from fencepost.runner.owner.turn_view import read_view
from fencepost.runner.ports import CheckpointCache, Node
from fencepost.runner.settings import Timing

# These terminate the epoch. After other errors, such as a full queue or disk, the next turn retries.
_ENDS_EPOCH: Final = frozenset({NotAppliedReason.NOT_LEADER, NotAppliedReason.CLOSED})
_NEEDS_DISK_SPACE: Final[frozenset[type[Op]]] = frozenset(
    {Apply, Trigger, Backfill, Rerun, RetryNow, Redeliver, Note, SubmitJob, Refuse}
)
"""Rejected while disk space is low. Includes `Note`, which unauthenticated callers can cause at will."""

_log = get_logger("runner.loop")


class Loop:
    """The owner's loop. It is idle and rejects all operations while this voter is not the owner."""

    def __init__(
        self,
        *,
        node: Node,
        memory: CheckpointCache,
        clock: Clock,
        name: str,
        voters: int,
        timing: Timing,
        wake_in: Callable[[float | None], None],
        cpu_s: Callable[[], float],
        trusts_any_outage: bool = False,
        console_url: str | None = None,
        turn_gap_s: float = 0.0,
    ) -> None:
        """Create an idle loop.

        Args:
            memory: the state machine's row cache.
            name: this voter, recorded as the actor of its commands.
            voters: the cluster size.
            wake_in: called after each turn with the seconds until the next scheduled work, or None if unknown.
            cpu_s: returns the CPU time of the event loop's thread.
            trusts_any_outage: see `estimate_time`.
            turn_gap_s: the pause after each turn. On virtual time, any pause lets every other task go first.
        """
        self._node = node
        self._memory = memory
        self._clock, self._cpu_s = clock, cpu_s
        self._voters, self._trusts_any_outage = voters, trusts_any_outage
        self._timing = timing
        self._console_url = console_url
        self._turn_gap_s = turn_gap_s
        self._proposer = Proposer(node=node, name=name, timing=timing, before_each=self._record_progress)
        self._queue = OpQueue()
        self._wake = asyncio.Event()
        self._quiet_permit_queued = asyncio.Event()
        self._owned: OwnedEpoch | None = None
        self._steps = 0
        self._in_turn = False
        self._wake_in = wake_in
        self._had_space = True
        self._began_ms, self._began_mono_s = 0, 0.0

    @property
    def owned(self) -> OwnedEpoch | None:
        """The current epoch's state, or None if this voter is not the owner."""
        owned = self._owned
        return owned if owned is not None and not owned.ended else None

    @property
    def steps(self) -> int:
        """A progress counter for the watchdog, incremented by each turn and command."""
        return self._steps

    @property
    def in_turn(self) -> bool:
        return self._in_turn

    def request_turn(self) -> None:
        """Request a turn, for example when an occurrence is due or a worker has polled."""
        self._wake.set()

    def record_start_time(self) -> None:
        """Record the clocks at startup, so that a takeover can detect a step since then."""
        self._began_ms, self._began_mono_s = self._clock.wall_ms(), self._clock.mono_s()

    def takeover_now_ms(self, committed_ms: int) -> int:
        """Return the timestamp for the acquiring command: the median clock, unless it is implausible."""
        return self._estimate_time(None, committed_ms).now_ms

    def resume_pruning_hold(self, owned: OwnedEpoch, landed_ms: int | None) -> None:
        """Continue an earlier owner's `hold_pruning`, given where the latest long jump ended."""
        if landed_ms is not None and not self._trusts_any_outage:
            owned.hold_pruning(landed_ms)

    def wind_down(self) -> None:
        """Stop creating runs, claiming and accepting edits. Reports, permits and cancellations continue.

        Queued edits and new work fail with `NotApplied`. Does nothing on a non-owner.
        """
        if self._owned is not None:
            self._owned.winding_down = True
            self._owned.draining_attempts = None  # the last count misses the latest claims
            self._queue.close_ordinary(
                NotApplied(NotAppliedReason.CLOSED, "this voter is shutting down and no other can take over")
            )
            self._wake.set()

    def end_epoch(self) -> None:
        """Mark any current epoch as over and wake its held polls; the loop stops after the current turn."""
        if self._owned is not None:
            self._owned.end()
            self._wake.set()

    async def submit(self, batch: Sequence[Op]) -> tuple[OpResult, ...]:
        """Queue one caller's operations and return their results in order, usually after one Raft round trip.

        If cancelled while queued, they are never proposed. If cancelled during their turn, the outcome is unknown.

        Raises:
            NotApplied: at least one was not applied: this voter is not the owner, the queue is full, disk space is low,
                or the command was rejected.
            OutcomeUnknown: at least one may or may not be applied; only the checkpoint will show.
        """
        entries = self._queue.put(batch)
        launching = () if self._owned is None else self._owned.backlogs.launching
        if launching and any(type(op) is AdmitOp and op.binding.run_id in launching for op in batch):
            self._quiet_permit_queued.set()
        self._wake.set()
        return await await_results(entries)

    async def run_epoch(self, owned: OwnedEpoch) -> None:
        """Open the queue and run turns until the epoch is over. On any exit, end it and fail the queued operations.

        Raises:
            Overtaken: a command was stale or conflicting.
            NotApplied: the node lost leadership or is closed.
            OutcomeUnknown: leadership was lost with a command pending.
        """
        self._owned = owned
        self._queue.open()
        self._wake.set()
        try:
            while not owned.ended:
                await self._wake.wait()
                self._wake.clear()
                self._quiet_permit_queued.clear()
                if await self._run_turn(owned):
                    self._wake.set()
                await asyncio.sleep(self._turn_gap_s)  # a turn without a proposal has not yielded
                await self._pause_for_quiet_launch(owned)
        finally:
            self._owned = None
            owned.end()
            self._queue.close(NotApplied(NotAppliedReason.NOT_LEADER, "ownership ended before this was proposed"))
            self._wake_in(None)

    async def _pause_for_quiet_launch(self, owned: OwnedEpoch) -> None:
        """While a namespace has a backlog, wait briefly for an imminent occurrence or permit request of one without."""
        if owned.ended or not owned.backlogs.is_any_busy:
            return
        now_ms = self._estimate_time(owned.time_estimate, owned.now_ms).now_ms
        if pause_ms := owned.backlogs.take_pause_ms(now_ms, owned.fire_times.due_namespaces(now_ms + LOOKAHEAD_MS)):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_ms / 1000):
                    await self._quiet_permit_queued.wait()

    async def _run_turn(self, owned: OwnedEpoch) -> bool:
        """Plan and commit one batch; return whether another turn should follow immediately.

        This answers or requeues the dequeued callers and sets the next wake-up. It may end the epoch.
        """
        self._record_progress()
        self._in_turn = True
        estimate = self._update_time(owned)
        due_ms = owned.fire_times.due_namespaces(estimate.now_ms + LOOKAHEAD_MS)
        budget = owned.backlogs.take_budget(owned.batch_limit, estimate.now_ms, due_ms)
        status = self._node.status()
        entries = unproposed = self._dequeue(min(budget, MAX_DRAINED), status)
        could_commit = again = False
        try:
            is_long = await is_long_batch(self._node, entries, estimate.now_ms)
            async with self._node.long_work() if is_long else contextlib.nullcontext():
                batch = await self._plan(owned, entries, estimate, budget, status)
            unproposed = batch.put_back
            if batch.undated:
                answer_all(batch.undated, _clock_error(estimate))
            again = await self._commit(owned, batch)
            could_commit = True
        except NotApplied as reason:
            answer_all(entries, reason)
            if reason.why in _ENDS_EPOCH:
                raise
            _log.warning("command not applied", why=str(reason), callers=len(entries))
        finally:
            # Even on cancellation: requeue unproposed operations, and report other unanswered ones as unknown.
            self._queue.put_back(unproposed)
            waiting = {id(entry) for entry in unproposed}
            if unanswered := [entry for entry in entries if not entry.outcome.done() and id(entry) not in waiting]:
                answer_all(unanswered, _ownership_lost_error())
            owned.served.record_turn(self._clock.mono_s(), could_commit=could_commit)
            self._in_turn = False
        self._wake_in(owned.next_turn_in_s(could_commit=could_commit))
        is_behind = owned.set_aside.is_behind or owned.groups.is_behind or owned.router.is_behind
        has_more = len(self._queue) > 0 or not owned.fire_times.complete or is_behind
        return could_commit and (again or has_more)

    def _dequeue(self, limit: int, status: Status) -> list[QueuedOp]:
        """Take up to `limit` queued operations. While disk space is low, reject and omit those that would add data."""
        entries = self._queue.drain(limit, MAX_OP_BYTES)
        adding = [entry for entry in entries if _needs_disk_space(entry.op)]
        if not adding or has_disk_space(status):
            return entries
        answer_all(adding, NotApplied(NotAppliedReason.STORE_LOW, "the disks of the voters are nearly full"))
        return [entry for entry in entries if not _needs_disk_space(entry.op)]

    async def _plan(
        self, owned: OwnedEpoch, entries: Sequence[QueuedOp], estimate: TimeEstimate, budget: int, status: Status
    ) -> TurnBatch:
        """Update the epoch from the checkpoint and choose about `budget` operations; raise `Overtaken` if stale.

        This logs schedules that cannot be planned.
        """
        owned.cluster_version = self._node.cluster_version
        query = build_query(owned, entries, estimate.now_ms, self._timing, budget)
        view = await self._node.read(lambda db: read_view(db, query, self._memory))
        if (view.head.epoch, view.head.revision) != (owned.epoch, owned.revision):
            raise Overtaken(f"the checkpoint is at revision {view.head.revision}, not {owned.revision}")
        drained = len(self._queue) == 0
        check_deadlines = owned.deadline_check_due(self._clock.mono_s(), queue_empty=drained)
        for schedule_id, error in update_epoch(owned, view, self._timing, check_deadlines=check_deadlines):
            _log.error("schedule cannot be planned", schedule_id=schedule_id, fault=error)
        context = TurnContext(
            now_ms=estimate.now_ms,
            halted=estimate.halted,
            queue_empty=drained,
            budget=query.budget,
            check_deadlines=check_deadlines,
            has_disk_space=self._check_disk_space(status),
            console_url=self._console_url,
        )
        return plan_turn(entries, view, owned, context, self._timing)

    def _check_disk_space(self, status: Status) -> bool:
        """Return whether there is disk space for new work, and log when that changes."""
        had, self._had_space = self._had_space, has_disk_space(status)
        if self._had_space is not had:
            low = [each.name for each in status.voters if each.low]
            _log.warning(
                "disk space recovered" if self._had_space else "disks nearly full: not starting new work", low=low
            )
        return self._had_space

    def _update_time(self, owned: OwnedEpoch) -> TimeEstimate:
        """Refresh the epoch's time estimate, and log any change in clock state."""
        before = owned.time_estimate
        owned.time_estimate = found = self._estimate_time(before, owned.now_ms)
        owned.rate_clock.advance(owned.first_head, found)
        if found.now_ms - owned.now_ms > MAX_TRUSTED_OUTAGE_MS and not self._trusts_any_outage:
            owned.hold_pruning(found.now_ms)
        state = clock_state_of(found)
        if state is not clock_state_of(before):
            _log.warning("clock", state=state.value, median_ms=found.median_ms, now_ms=found.now_ms)
        return found

    def _estimate_time(self, before: TimeEstimate | None, committed_ms: int) -> TimeEstimate:
        """Return a new estimate of cluster time from this voter's clock and its peers' recent readings."""
        mono_s = self._clock.mono_s()
        wall_ms, peers = self._clock.wall_ms(), self._node.clocks()
        max_age_s = self._timing.clock_seen_s
        # A busy window lets an owner outlast its peers' readings. Its own clock alone would then decide what is due.
        if mono_s < self._node.busy_until_mono_s + max_age_s:
            max_age_s += MAX_BUSY_S
        clocks = fresh_clocks(wall_ms, peers, mono_s=mono_s, max_age_s=max_age_s)
        return estimate_time(
            before,
            clocks,
            mono_s=mono_s,
            committed_ms=committed_ms,
            unstepped_ms=self._began_ms + round((mono_s - self._began_mono_s) * 1000),
            voters=self._voters,
            timing=self._timing,
            trusts_any_outage=self._trusts_any_outage,
        )

    async def _commit(self, owned: OwnedEpoch, batch: TurnBatch) -> bool:
        """Propose a batch, answer its callers, update the epoch and log events; return whether more may be ready.

        The commit's cost sets the size of the next batch.
        """
        now_ms = owned.time_estimate.now_ms if owned.time_estimate else owned.now_ms
        began_mono_s, began_cpu_s = self._clock.mono_s(), self._cpu_s()
        self._in_turn = False  # slow disks are no hang, and Raft has its own timeout for a silent majority
        done = await self._proposer.propose(owned, batch.items, now_ms) if batch.items else []
        self._in_turn = True
        took_s, cpu_s = self._clock.mono_s() - began_mono_s, self._cpu_s() - began_cpu_s
        owned.batch_limit = next_batch_size(owned.batch_limit, len(done), took_s, cpu_s)
        for op, result in done:
            owned.on_committed(op, result, batch.fire_times)
            for event in result.news:
                _log_event(event)
        owned.backlogs.record_turn(now_ms, batch.unplanned, batch.unclaimed)
        owned.record_claims(batch.claimed, batch.requesters)
        owned.turnover.stop_pacing(batch.unpaced)
        # The claim for a duplicate submission is denied, which leaves its slot to another run.
        # Undraining a worker frees slots too, without marking a row as changed.
        return any(
            result.changed or type(op) is SetDrained or (type(op) is SubmitJob and batch.claimed) for op, result in done
        )

    def _record_progress(self) -> None:
        """Increment the step counter that shows the owner loop is not stalled."""
        self._steps += 1


def _needs_disk_space(op: Op) -> bool:
    """Whether an operation adds data and can wait for disk space. The rest stop work, free space or record outcomes."""
    return type(op) in _NEEDS_DISK_SPACE or (type(op) is SetEnabled and op.enabled)


def _clock_error(estimate: TimeEstimate) -> NotApplied:
    """Build the error for an edit that cannot be dated. Clients retry it if the doubt ends without an operator."""
    if estimate.median_ms <= estimate.credible_ms:
        return NotApplied(NotAppliedReason.CLOCK_SETTLING, "the voters' clocks have jumped, and are not yet steady")
    return NotApplied(NotAppliedReason.CLOCK_STEPPED)


def _ownership_lost_error() -> OutcomeUnknown:
    """Build the error for an operation that was in flight when ownership ended."""
    return OutcomeUnknown("ownership ended while this was proposed")


def _log_event(event: NotificationEvent) -> None:
    """Log a notification event: recoveries as info, others as warnings."""
    details = {
        "run_id": event.run_id,
        "host": event.host,
        "reason": event.reason,
        "exit_code": event.exit_code,
        "http_status": event.http_status,
        "ending": event.detail and event.detail.ending,
    }
    fields = {name: value for name, value in details.items() if value is not None}
    log = _log.info if event.kind in {"recovered", "endpoint_recovered"} or event.is_over else _log.warning
    log(event.kind, of=event.subject, **fields)
