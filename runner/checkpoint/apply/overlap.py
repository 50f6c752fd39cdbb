"""Overlap: where a new run stands when its schedule has open runs, and what becomes of those."""

from dataclasses import dataclass, replace
from typing import Final, Literal

from msgspec import Struct

from fencepost.models.common import Overlap
from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.limits import MAX_WAITING
from fencepost.runner.checkpoint.apply.write_run import carry, run_with_history
from fencepost.runner.checkpoint.records import BACKFILLED, Backlog, RunState, Schedule
from fencepost.runner.checkpoint.states import run as runs_of
from fencepost.runner.checkpoint.tables import queries, slot_queue
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol import WebhookTarget

QUEUE_ONE: Final = "queue_one"
QUEUE_ALL: Final = "queue_all"
CANCEL_PREVIOUS: Final = "cancel_previous"
ALLOW: Final = "allow"
DEFAULT_CONCURRENT: Final = 10
"""Overlap `allow`: how many runs may be open at once where the schedule does not say."""


class Placement(Struct, frozen=True, gc=False):
    """Where one occurrence stands: it has the slot, waits in line for it, runs beside it, or is skipped for a reason."""

    holds_slot: bool = False
    beside: bool = False
    apart: bool = False
    skipped: Literal["overlap", "queue_full"] | None = None
    backlog: Backlog | None = None


@dataclass(slots=True)
class SlotState:
    """The state of a schedule's overlap slot while one batch is placed; `place` updates it.

    Attributes:
        policy: what becomes of one that meets a run of an earlier batch.
        room: how many may wait for a run of an earlier batch.
        most: for `allow`: how many may go on at once, the one with the slot among them.
        taken: a run has the slot, of this batch or an earlier one.
        held: runs of an earlier batch are in the way, with the slot or beside it; never under `allow`.
        waiting: runs that wait for those.
        beside: open runs beside the slot.
        delivers: its runs are deliveries of a webhook, which know no overlap.
        backlog: how a run that joins the line is marked.
        delayed: how many runs wait because of a backfill, while that overrides the policy; otherwise None.
    """

    policy: Overlap
    room: int
    most: int
    taken: bool
    held: bool
    waiting: int
    beside: int
    delivers: bool = False
    backlog: Backlog | None = None
    delayed: int | None = None

    @property
    def stops_others(self) -> bool:
        """Whether earlier runs have to make way."""
        return self.held and self.policy == CANCEL_PREVIOUS and self.delayed is None

    def cleared(self, displaced: "Displaced") -> "SlotState":
        """Return the state once earlier runs were displaced: the batch waits for the run that still holds the slot."""
        return replace(self, taken=displaced.slot_run_id is not None, held=False)

    def place(self, *, caught_up: bool) -> Placement:
        """Give the next occurrence its place.

        Args:
            caught_up: it is catch-up; such runs wait for each other whatever the policy.
        """
        if self.delivers:
            return Placement(beside=True, apart=True)
        if self.policy == ALLOW and not caught_up:
            if self.beside + self.taken < self.most:
                self.beside += 1
                return Placement(beside=True)
            if self.delayed is None or self.beside >= self.most:
                return Placement(skipped="overlap")
        if self.delayed is not None:
            if self.delayed >= MAX_WAITING:
                return Placement(skipped="queue_full")
            self.delayed += 1
        elif self.held:
            if self.waiting >= self.room:
                return Placement(skipped="queue_full" if self.policy == QUEUE_ALL else "overlap")
            self.waiting += 1
        found_free, self.taken = not self.taken, True
        return Placement(holds_slot=found_free, backlog=self.backlog)


def slot_state_of(commit: Commit, schedule: Schedule, at_ms: int, *, delayed: bool = False) -> SlotState:
    """Return the state of a schedule's overlap slot for a batch that starts at `at_ms`.

    Args:
        delayed: the batch follows a run of another schedule that a backfill delayed.
    """
    spec, slot_run_id = schedule.spec, schedule.slot_run_id
    if isinstance(spec.target, WebhookTarget):
        return SlotState(ALLOW, 0, 0, taken=False, held=False, waiting=0, beside=0, delivers=True)
    line = commit.cache.line(schedule.schedule_id)
    taken = slot_run_id is not None
    held = spec.overlap != ALLOW and (taken or line.beside > 0)
    room = {QUEUE_ONE: 1, QUEUE_ALL: spec.queue_limit}.get(spec.overlap, 0)
    # With the slot a Pending run is the next: it waits only where there are others beside it, like the rest of the line.
    is_next = slot_run_id is not None and not line.beside and _is_pending(commit, slot_run_id)
    slot = SlotState(spec.overlap, room, beside_limit(spec), taken, held, line.pending - is_next, line.beside)
    if delayed or ((line.backfilled or line.delayed) and _is_behind_backfill(commit, schedule, at_ms)):
        slot.backlog, slot.delayed = "delayed", line.delayed
    elif line.backfilled:
        slot.backlog, slot.waiting = "delayed", slot.waiting - line.backfilled
    return slot


def _is_behind_backfill(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    """Return whether an occurrence finds the slot taken only because of a backfill.

    That includes a holder which the backfill delayed, unless live runs take so long that the occurrence would have
    overlapped its predecessor anyway. Without that exception the line of such a schedule would never drain.
    """
    holder = None if schedule.slot_run_id is None else commit.cache.run(schedule.slot_run_id)
    if holder is None or holder.backlog is None:
        return False
    if holder.backlog in BACKFILLED:
        return True
    attempts = commit.cache.attempts(holder.run_id)
    elapsed_ms = commit.now_ms - attempts[0].claimed_ms if attempts else 0
    duration_ms = max(elapsed_ms, slot_queue.previous_duration_ms(commit.tables, holder))
    return commit.cache.line(schedule.schedule_id).newest_ms + duration_ms < at_ms


def in_the_way(commit: Commit, schedule_id: str) -> str | None:
    """Return the run that an occurrence of a schedule meets: the one with the slot, else the oldest beside it."""
    schedule = commit.cache.schedule(schedule_id)
    if schedule is not None and schedule.slot_run_id is not None:
        return schedule.slot_run_id
    return next(iter(slot_queue.open_beside(commit.tables, schedule_id)), None)


def beside_limit(spec: ScheduleSpec) -> int:
    """Return how many runs beside the slot are too many for the run with the slot to be launched."""
    return (spec.max_concurrent or DEFAULT_CONCURRENT) if spec.overlap == ALLOW else 1


def _is_pending(commit: Commit, run_id: str) -> bool:
    run = commit.cache.run(run_id)
    return run is not None and run.state is RunState.PENDING


@dataclass(frozen=True, slots=True)
class Displaced:
    """What was done to earlier runs.

    Attributes:
        slot_run_id: the run that still holds the schedule's slot, since its stop is not confirmed yet; None if it is free.
        cancelled: the run that held the slot, unless it was being stopped already.
        displaced: runs that waited and will not run.
    """

    slot_run_id: str | None
    cancelled: tuple[str, ...] = ()
    displaced: tuple[str, ...] = ()

    @property
    def detail(self) -> dict[str, list[str]]:
        """Return the part of a caller's answer that lists these runs; empty lists are left out."""
        runs = {"cancelled": list(self.cancelled), "displaced": list(self.displaced)}
        return {key: run_ids for key, run_ids in runs.items() if run_ids}


def make_way(commit: Commit, schedule: Schedule, actor: str, fact: Fact) -> Displaced:
    """Cancel the runs that go on, and displace those that wait in line, in the caller's commit.

    A run that an earlier policy let go on beside the slot is cancelled too. A run that goes on keeps the slot until its
    stop is confirmed or attested, so a later run never starts beside it. A waiting run gives its place up at once.
    One command ends only so many: what it leaves stays in line before the later run, and makes way for the next one.

    Args:
        actor: who is named in the trail.
        fact: identifies the occurrence that supersedes them.
    """
    holder = schedule.slot_run_id
    # The line first: else the holder's end would pass the slot to one that is displaced a moment later.
    line = [run_id for run_id in slot_queue.line(commit.tables, schedule.schedule_id) if run_id != holder]
    instants = 1 + len(commit.cache.dependants(schedule.spec.namespace, schedule.spec.name))
    most = max(0, commit.displaceable) // instants
    line = line[:most]
    displaced = [run_id for run_id in line if _displace(commit, run_id, Cause(actor, "displace", fact=fact))]
    cancelled: list[str] = []
    beside = slot_queue.to_stop_beside(commit.tables, schedule.schedule_id)[: most - len(line)]
    for open_run in (*beside, *(() if holder is None else (holder,))):
        if _displace(commit, open_run, Cause(actor, "displace", fact=fact)):
            displaced.append(open_run)
        elif _cancel(commit, open_run, Cause(actor, "cancel", fact=fact)):
            cancelled.append(open_run)
    commit.displaceable -= instants * (len(displaced) + len(cancelled))
    slot_run_id = queries.slot_of(commit.tables, schedule.schedule_id)
    return Displaced(slot_run_id, tuple(cancelled), tuple(displaced))


def _displace(commit: Commit, run_id: str, cause: Cause) -> bool:
    """Give a waiting run up for good; False for one that does not wait, or has an attempt whose end is not known."""
    found = run_with_history(commit, run_id)
    assert found is not None, "who holds the slot or waits for it has a row"
    run, history = found
    after, status = runs_of.step(history, runs_of.Displace(), now_ms=commit.now_ms)
    if run.state is not RunState.PENDING or status is None or status.state not in runs_of.TERMINAL:
        return False
    carry(commit, run, history, after, cause)
    return True


def _cancel(commit: Commit, run_id: str, cause: Cause) -> bool:
    """Cancel a run; False if that was done before."""
    found = run_with_history(commit, run_id)
    assert found is not None, "who holds the slot has a row"
    run, history = found
    after, status = runs_of.step(history, runs_of.Cancel(), now_ms=commit.now_ms)
    if status is None:
        return False
    carry(commit, run, history, after, cause)
    return True
