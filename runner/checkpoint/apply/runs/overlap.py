"""Overlap policies: whether a new run starts, queues, is skipped or cancels its predecessors.

A rerun is queued as a backfilled run, so what is said here of backfills applies to it too.
"""

from dataclasses import dataclass, replace
from typing import Final, Literal

from msgspec import Struct, structs

from fencepost.models.common import Overlap
from fencepost.models.facts import Fact
from fencepost.models.runs import QueuedRuns
from fencepost.runner.checkpoint.apply.runs.write_run import run_with_history, write_transition
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import BACKFILLED, Backlog, Run, RunState, Schedule
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.lateness import makes_next_wait
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs import slot_queue
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.schedule_spec import ScheduleSpec

QUEUE_ONE: Final = "queue_one"
QUEUE_ALL: Final = "queue_all"
CANCEL_PREVIOUS: Final = "cancel_previous"
ALLOW: Final = "allow"
DEFAULT_CONCURRENT: Final = 10
"""Default concurrency limit under `allow`."""
MAX_NAMED_RUNS: Final = 10
_UNCERTAIN: Final = (RunState.UNKNOWN, RunState.CANCELLING)


class Placement(Struct, frozen=True, gc=False):
    """The overlap decision for one occurrence: take the slot, queue, run concurrently or skip."""

    holds_slot: bool = False
    concurrent: bool = False
    overlap_exempt: bool = False
    skipped: Literal["overlap", "queue_full"] | None = None
    backlog: Backlog | None = None


@dataclass(slots=True)
class SlotState:
    """The state of a schedule's overlap slot while one batch is placed; `place_next` updates it.

    Attributes:
        policy: applies when a run of an earlier batch is unfinished.
        queue_limit: the queue limit.
        max_concurrent: the concurrency limit under `allow`, including the slot holder.
        taken: a run has the slot, of this batch or an earlier one.
        held: unfinished runs of an earlier batch block this one; never under `allow`.
        waiting: the number of queued runs.
        concurrent: the number of concurrent runs without the slot.
        is_webhook: the runs are webhook deliveries, which are exempt from overlap.
        backlog: how a run that joins the queue is marked.
        delayed: how many runs wait because of a backfill, while that overrides the policy; otherwise None.
    """

    policy: Overlap
    queue_limit: int
    max_concurrent: int
    taken: bool
    held: bool
    waiting: int
    concurrent: int
    is_webhook: bool = False
    backlog: Backlog | None = None
    delayed: int | None = None

    @property
    def cancels_previous(self) -> bool:
        """Whether earlier runs block the slot under the cancel-previous policy, other than because of a backfill."""
        return self.held and self.policy == CANCEL_PREVIOUS and self.delayed is None

    def after_displacing(self, displaced: Displaced) -> SlotState:
        """Return a copy for after `cancel_previous`: new runs queue behind any run that is still stopping."""
        return replace(self, taken=displaced.slot_run_id is not None, held=False)

    def place_next(self, *, caught_up: bool) -> Placement:
        """Decide whether the next occurrence takes the slot, queues, runs concurrently or is skipped; count it.

        Args:
            caught_up: catch-up runs queue behind each other under every policy.
        """
        if self.is_webhook:
            return Placement(concurrent=True, overlap_exempt=True)
        if self.policy == ALLOW and not caught_up:
            if self.concurrent + self.taken < self.max_concurrent:
                self.concurrent += 1
                return Placement(concurrent=True)
            if self.delayed is None or self.concurrent >= self.max_concurrent:
                return Placement(skipped="overlap")
        if self.delayed is not None:
            if self.delayed >= MAX_WAITING:
                return Placement(skipped="queue_full")
            self.delayed += 1
        elif self.held:
            if self.waiting >= self.queue_limit:
                return Placement(skipped="queue_full" if self.policy == QUEUE_ALL else "overlap")
            self.waiting += 1
        found_free, self.taken = not self.taken, True
        return Placement(holds_slot=found_free, backlog=self.backlog)

    def queue_next(self) -> Placement:
        """Queue the next occurrence under every policy, and without a deadline, because `shift` has moved it."""
        if self.is_webhook:
            return Placement(concurrent=True, overlap_exempt=True)
        if (self.delayed or 0) + self.waiting >= MAX_WAITING:
            return Placement(skipped="queue_full")
        found_free, self.taken = not self.taken, True
        self.waiting += 1
        return Placement(holds_slot=found_free, backlog="delayed")


def slot_state_of(
    commit: Commit, schedule: Schedule, at_ms: int, *, delayed: bool = False, is_manual: bool = False
) -> SlotState:
    """Return the overlap policy, limits and run counts with which new runs from `at_ms` on are placed.

    Args:
        delayed: the batch follows a run of another schedule that a backfill delayed.
        is_manual: the run is triggered, so it has no claim to wait behind a late run.
    """
    spec, slot_run_id = schedule.spec, schedule.slot_run_id
    if spec.is_delivery:
        return SlotState(ALLOW, 0, 0, taken=False, held=False, waiting=0, concurrent=0, is_webhook=True)
    queue = commit.cache.queue_counts(schedule.schedule_id)
    taken = slot_run_id is not None
    held = spec.overlap != ALLOW and (taken or queue.concurrent > 0)
    queue_limit = {QUEUE_ONE: 1, QUEUE_ALL: spec.queue_limit}.get(spec.overlap, 0)
    if spec.overlap == "skip" and not is_manual and _has_late_holder(commit, schedule):
        queue_limit = 1
    # A Pending slot holder counts as queued only while concurrent runs block it.
    is_next = slot_run_id is not None and not queue.concurrent and _is_pending(commit, slot_run_id)
    slot = SlotState(
        spec.overlap, queue_limit, concurrency_limit(spec), taken, held, queue.pending - is_next, queue.concurrent
    )
    may_be_delayed = delayed or queue.backfilled or queue.delayed
    if may_be_delayed and _has_uncertain_holder(commit, schedule):
        # The wait may now last until a person intervenes, who may meanwhile do the work by hand. Runs that were delayed
        # earlier keep their turn, because the holder may only be out of contact for a moment.
        slot.waiting = slot_queue.count_queued_runs(commit.tables, schedule.schedule_id)
    elif delayed or ((queue.backfilled or queue.delayed) and _is_behind_backfill(commit, schedule, at_ms)):
        slot.backlog, slot.delayed = "delayed", queue.delayed
    elif queue.backfilled:
        slot.backlog, slot.waiting = "delayed", slot.waiting - queue.backfilled
    return slot


def delay_live_runs(commit: Commit, schedule: Schedule) -> None:
    """Make way for a backfill or rerun: the queued runs that it overtakes become `delayed`, and no longer expire."""
    if commit.cache.queue_counts(schedule.schedule_id).backfilled:
        return  # an earlier one did this, and later runs were created as `delayed`
    for run_id in slot_queue.queued_runs(commit.tables, schedule.schedule_id):
        run = commit.cache.run(run_id)
        if run is not None and run.backlog is None and not run.holds_slot:
            expires_ms = None if run.expires_ms is None else MAX_TIMESTAMP_MS
            delayed = structs.replace(run, backlog="delayed", start_deadline_ms=MAX_TIMESTAMP_MS, expires_ms=expires_ms)
            commit.cache.put_run(structs.replace(delayed, revision=commit.revision))
            commit.mark_changed(f"run:{run_id}")


def _has_uncertain_holder(commit: Commit, schedule: Schedule) -> bool:
    """Return whether the slot's holder is Unknown or Cancelling, so that no backfill overrides the overlap policy."""
    if schedule.slot_run_id is None or not commit.has(Feature.UNCERTAIN_HOLDERS):
        return False
    holder = commit.cache.run(schedule.slot_run_id)
    return holder is not None and holder.state in _UNCERTAIN


def _has_late_holder(commit: Commit, schedule: Schedule) -> bool:
    if schedule.slot_run_id is None or not schedule.spec.excuses_waits:
        return False
    holder = commit.cache.run(schedule.slot_run_id)
    return holder is not None and makes_next_wait(schedule.spec, holder, commit.cache.attempts(holder.run_id))


def _is_behind_backfill(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    """Return whether an occurrence finds the slot taken only because of a backfill.

    That includes a holder which the backfill delayed, unless live runs take so long that the occurrence would have
    overlapped its predecessor anyway. Without that exception the queue of such a schedule would never drain.
    """
    holder = None if schedule.slot_run_id is None else commit.cache.run(schedule.slot_run_id)
    if holder is None or holder.backlog is None:
        return False
    if holder.backlog in BACKFILLED:
        return True
    attempts = commit.cache.attempts(holder.run_id)
    elapsed_ms = commit.now_ms - attempts[0].claimed_ms if attempts else 0
    duration_ms = max(elapsed_ms, slot_queue.previous_duration_ms(commit.tables, holder))
    return commit.cache.queue_counts(schedule.schedule_id).newest_ms + duration_ms < at_ms


def blocking_run(commit: Commit, schedule_id: str) -> str | None:
    """Return the run that blocks a new occurrence: the slot holder, or else the oldest concurrent run."""
    schedule = commit.cache.schedule(schedule_id)
    if schedule is not None and schedule.slot_run_id is not None:
        return schedule.slot_run_id
    return next(iter(slot_queue.concurrent_runs(commit.tables, schedule_id)), None)


def run_ahead_of(commit: Commit, run: Run) -> str | None:
    """Return the run that must finish before a Pending run can start, or None if the overlap slot lets it start now."""
    if run.concurrent:
        return None
    schedule = commit.cache.schedule_of(run)
    if schedule.slot_run_id != run.run_id:
        return schedule.slot_run_id
    if commit.cache.queue_counts(run.schedule_id).concurrent < concurrency_limit(schedule.spec):
        return None
    return slot_queue.concurrent_runs(commit.tables, run.schedule_id)[0]


def queued_behind(commit: Commit, run: Run) -> QueuedRuns | None:
    """Return the Pending runs that an Unknown or Cancelling run holds up, and that its attestation lets start."""
    is_released = run.ended_ms is not None
    if run.state not in _UNCERTAIN or is_released or run.overlap_exempt:
        return None
    count, first = slot_queue.first_pending_runs(commit.tables, run.schedule_id, MAX_NAMED_RUNS)
    if not count:
        return None
    if run.concurrent:
        limit = concurrency_limit(commit.cache.schedule_of(run).spec)
        if commit.cache.queue_counts(run.schedule_id).concurrent < limit:
            return None  # the queue moves beside it
    return QueuedRuns(f"{run.namespace}/{run.schedule}", count, first)


def concurrency_limit(spec: ScheduleSpec) -> int:
    """Return how many concurrent runs make the slot holder wait: `max_concurrent` under `allow`, otherwise 1."""
    return (spec.max_concurrent or DEFAULT_CONCURRENT) if spec.overlap == ALLOW else 1


def _is_pending(commit: Commit, run_id: str) -> bool:
    """Return whether the run exists and is Pending."""
    run = commit.cache.run(run_id)
    return run is not None and run.state is RunState.PENDING


@dataclass(frozen=True, slots=True)
class Displaced:
    """The effect of `cancel_previous` on earlier runs.

    Attributes:
        slot_run_id: the run that still holds the schedule's slot, since its stop is not confirmed yet; None if it is
            free.
        cancelled: running runs that were cancelled.
        displaced: runs that waited and will not run.
    """

    slot_run_id: str | None
    cancelled: tuple[str, ...] = ()
    displaced: tuple[str, ...] = ()

    @property
    def detail(self) -> dict[str, list[str]]:
        """Return the run IDs under `cancelled` and, for skipped Pending runs, `displaced`, omitting empty lists."""
        runs = {"cancelled": list(self.cancelled), "displaced": list(self.displaced)}
        return {key: run_ids for key, run_ids in runs.items() if run_ids}


def cancel_previous(commit: Commit, schedule: Schedule, actor: str, fact: Fact) -> Displaced:
    """Cancel a schedule's running runs and skip its queued ones.

    A cancelled run keeps the slot until its stop is confirmed or attested, so its successor cannot overlap it. One
    command handles a bounded number of runs; the rest stay queued until the next occurrence.

    Args:
        fact: identifies the occurrence that supersedes them.
    """
    holder = schedule.slot_run_id
    # Queue first; otherwise the slot would pass to a run that is about to be skipped.
    queue = [run_id for run_id in slot_queue.queued_runs(commit.tables, schedule.schedule_id) if run_id != holder]
    cost_per_run = 1 + len(commit.cache.dependants(schedule.spec.namespace, schedule.spec.name))
    limit = max(0, commit.displace_budget) // cost_per_run
    queue = queue[:limit]
    displaced = [run_id for run_id in queue if skip_if_pending(commit, run_id, Cause(actor, "displace", fact=fact))]
    cancelled: list[str] = []
    concurrent = slot_queue.cancellable_concurrent_runs(commit.tables, schedule.schedule_id)[: limit - len(queue)]
    for open_run in (*concurrent, *(() if holder is None else (holder,))):
        if skip_if_pending(commit, open_run, Cause(actor, "displace", fact=fact)):
            displaced.append(open_run)
        elif _cancel_if_open(commit, open_run, Cause(actor, "cancel", fact=fact)):
            cancelled.append(open_run)
    commit.displace_budget -= cost_per_run * (len(displaced) + len(cancelled))
    slot_run_id = queries.slot_holder_id(commit.tables, schedule.schedule_id)
    return Displaced(slot_run_id, tuple(cancelled), tuple(displaced))


def skip_if_pending(commit: Commit, run_id: str, cause: Cause) -> bool:
    """Store and audit a Pending run as superseded; return False if not Pending or an attempt is unconfirmed."""
    found = run_with_history(commit, run_id)
    assert found is not None, "a queued run has a row"
    run, history = found
    after, status = run_states.step(history, run_states.Displace(), now_ms=commit.now_ms)
    if run.state is not RunState.PENDING or status is None or status.state not in run_states.TERMINAL:
        return False
    write_transition(commit, run, history, after, cause)
    return True


def _cancel_if_open(commit: Commit, run_id: str, cause: Cause) -> bool:
    """Store and audit a run's cancellation and return True; False if it is already Cancelling or finished."""
    found = run_with_history(commit, run_id)
    assert found is not None, "the slot holder has a row"
    run, history = found
    after, status = run_states.step(history, run_states.Cancel(), now_ms=commit.now_ms)
    if status is None:
        return False
    write_transition(commit, run, history, after, cause)
    return True
