"""Checks the invariants of tests/invariants.md in every state.

Checkpoint rows are treated as claims and verified against engine state and the permits that workers received.
"""

from collections.abc import Iterator
from itertools import chain

from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.worker.ledger.row import RowState
from tests import promises
from tests.explore.search import clock, offers, rollback
from tests.explore.search.bounds import Bounds
from tests.explore.search.checkpoint import CheckpointView
from tests.explore.search.invalid_requests import check_rejections
from tests.explore.search.ledgers import LedgerModel
from tests.explore.search.state import State, Task
from tests.explore.search.world import World

A, R = AttemptState, RunState
OVER = (A.SUCCEEDED, A.FAILED, A.CANCELLED, A.NOT_LAUNCHED, A.QUIESCED)
BUSY = (R.ACTIVE, R.UNKNOWN, R.CANCELLING)
WORK: dict[str, promises.Work] = {  # what the letters of `Task.engine` say
    "-": "none",
    "L": "none",
    "i": "alive",
    "a": "alive",
    "S": "succeeded",
    "F": "failed",
    "R": "refused",
    "X": "gone",
}

CheckedRows = tuple[str, list[tuple[Run, list[tuple[int, promises.Attempt]]]]]


def first_violation(world: World, s: State) -> str:
    """Return a state's first violation, or an empty string."""
    checks = (_check_ledgers, _check_period, rollback.violations, clock.violations, offers.violations)
    found = next((wrong for check in checks for wrong in check(world, s)), "")
    if found or s.reverted:
        return found
    found, runs = world.memoized(("judged", s.checkpoint), lambda: _check_rows(world, s))
    if found:
        return found
    alive, most = {}, world.bounds.concurrent
    for run, attempts in runs:
        seen = [_with_observations(world, s, one, at) for at, one in attempts]
        if found := next(chain(*map(promises.check_attempt, seen), promises.check_run_work(run.state.value, seen)), ""):
            return found
        if any(one.reason == "process_exited" and one.work == "alive" for one in seen):
            return "invariant 33: an exit is recorded for work that is running"
        if any(one.reason == "process_exited" and one.state != "Quiesced" for one in seen):
            return "invariant 6: an exit, which a subprocess may survive, confirms a cancellation"
        if count := sum(one.counts for one in seen):
            alive[run.run_id] = count
    return next(chain(promises.check_overlap(alive, most), _check_capacity(alive, world.bounds)), "")


def _check_ledgers(world: World, s: State) -> Iterator[str]:
    """Yield a violation if a ledger would show an attester that submitted work was never launched."""
    for task in s.tasks:
        row = world.ledgers.row(task)
        if task.submissions and (row is None or not (row.is_compact or row.consumed_ms is not None)):
            yield "promise 2: submitted, but its ledger shows no consumed permit"


def _check_period(world: World, s: State) -> Iterator[str]:
    """Yield a violation if the workers have received permits for two runs of the one day."""
    if world.bounds.once:
        permitted = [world.key(at)[0] for at, task in enumerate(s.tasks) if task.permits]
        yield from promises.check_single_run_per_period("the day", permitted)


def _check_rows(world: World, s: State) -> CheckedRows:
    """Return the first violation in the checkpoint alone, and the attempts to check against the engines."""
    view = world.view(s)
    claimed = {run_id: [_claimed(attempt) for attempt in view.attempts[run_id]] for run_id in view.runs}
    runs = (promises.check_run(_as_run(run, world.bounds), claimed[run_id]) for run_id, run in view.runs.items())
    found = next(
        chain(
            *runs,
            _check_slots(view),
            () if world.bounds.has_clock else _check_occurrences(view, world.instants),
            check_rejections(world.checkpoint, s.checkpoint),
        ),
        "",
    )
    return found, [
        (run, [(world.task_indexes[run_id, one.n], one) for one in claimed[run_id]])
        for run_id, run in view.runs.items()
    ]


def _as_run(run: Run, bounds: Bounds) -> promises.Run:
    """Convert a stored run to the shared checkers' form."""
    return promises.Run(
        run.state.value,
        run.cancelled,
        run.reopened_after,
        None if bounds.webhook else bounds.allowed,
        bounds.webhook,
        bounds.on_unknown == "release",
        bounds.idempotent,
    )


def _claimed(attempt: Attempt) -> promises.Attempt:
    """Convert a stored attempt to the shared checkers' form, without observations."""
    return promises.Attempt(attempt.n, attempt.state.value, attempt.reason, attempt.fenced, attempt.released)


def _with_observations(world: World, s: State, one: promises.Attempt, at: int) -> promises.Attempt:
    """Add the observed permits, submissions and job state to an attempt."""
    task = s.tasks[at]
    work = "alive" if _may_start(world.ledgers, task) else WORK[task.engine]
    if work == "gone" and len({s.tasks[each].stopping for each in world.holders(s, at) if s.tasks[each].row}) > 1:
        work = "failed"  # to the holder that never received the stop request (worker/engine/pods/PROTOCOL.md, Adoption)
    permits, n_submissions = len(set(task.permits)), task.submissions
    vouched = one.state == "Quiesced"  # `operators.py` checks each attestation when it is accepted
    return one._replace(permits=permits, submissions=n_submissions, work=work, vouched=vouched)


def _check_slots(view: CheckpointView) -> Iterator[str]:
    """Yield violations in schedule slot and pool accounting."""
    waiting = [run.run_id for run in view.runs.values() if run.state is R.PENDING and not run.concurrent]
    let_go = {run_id for run_id, attempts in view.attempts.items() if attempts and attempts[-1].released}
    busy = [
        run.run_id
        for run in view.runs.values()
        if run.state in BUSY and not run.concurrent and run.run_id not in let_go
    ]
    if view.slot is not None and view.slot not in waiting + busy:
        yield "invariant 11: the slot is held by a run that is over"
    if any(run_id != view.slot for run_id in busy):
        yield "invariant 7: a run that may be at work does not hold its schedule's slot"
    if view.slot is None and waiting:
        yield "invariant 11: the slot is free and a run waits in line"
    holding = [each for attempts in view.attempts.values() for each in attempts if each.state not in OVER]
    if view.held != sum(not each.released for each in holding):
        yield "invariant 7: what may be at work is not counted in its pool"


def _check_occurrences(view: CheckpointView, planned: list[int]) -> Iterator[str]:
    """Yield a violation unless each occurrence up to the watermark has exactly one run or skip."""
    past = [instant_ms for instant_ms in planned if instant_ms <= view.watermark_ms]
    runs = [run.scheduled_for_ms for run in view.runs.values() if run.scheduled_for_ms is not None]
    return promises.check_occurrences(past, runs, [(skip.first_ms, skip.last_ms, skip.count) for skip in view.skips])


def _may_start(ledgers: LedgerModel, task: Task) -> bool:
    """Return whether a submission may still come: consumed, not yet submitted, and by a process that lives."""
    waits = task.phase == "launching" and task.submissions == 0
    return waits and ledgers.row(task).state is RowState.CONSUMED


def _check_capacity(alive: dict[str, int], bounds: Bounds) -> Iterator[str]:
    """Yield a violation if more jobs are running than the pool allows."""
    if sum(alive.values()) > bounds.capacity:
        yield "invariant 7: more is alive than the pool allows"


def is_goal(world: World, s: State) -> bool:
    """Return whether this is a goal state, with no work left. Liveness requires one to be reachable."""
    if s.reverted:
        return True  # only a restore resumes work
    workers = any(each.alive and not each.closing for each in s.incarnations)
    done = world.memoized(("done", s.checkpoint, workers), lambda: (_done(world, world.view(s), workers),))[0]
    return done and clock.has_finished(world, s) and all(_answered(world, s, task) for task in s.tasks)


def _done(world: World, view: CheckpointView, workers: bool) -> bool:
    """Return whether all occurrences are planned and each run is settled or cannot proceed within the bounds."""
    if view.watermark_ms < world.instants[-1] and not world.bounds.has_clock:
        return False
    # The clock's timeline can end during the delay before a next attempt.
    delayed = (run.run_id for run in view.runs.values() if 0 < run.not_before_ms - view.head.now_ms <= 60_000)
    beyond = any(len(view.attempts[run_id]) == world.bounds.attempts for run_id in (*view.claimable, *delayed))
    # With a clock, a run that queues behind an Unknown one does not always expire: a backfill has no deadline.
    is_blocked = world.bounds.has_clock and view.slot is not None and view.runs[view.slot].state is R.UNKNOWN
    return all(
        _is_settled(run, view.attempts[run.run_id])
        # It waits for a worker, or for more attempts than this walk follows, or behind a run that does.
        or (run.state is R.PENDING and (beyond or is_blocked or not workers))
        for run in view.runs.values()
    )


def _is_settled(run: Run, attempts: list[Attempt]) -> bool:
    """Return whether a run is finished or awaits only attestation."""
    if run.state in TERMINAL:
        return True
    doubtful = [attempt for attempt in attempts if attempt.state not in OVER]
    if run.state is R.UNKNOWN:
        return any(attempt.state is A.UNKNOWN for attempt in doubtful)
    if run.state is R.CANCELLING:
        return bool(doubtful) and all(each.state is A.UNKNOWN or each.unresolved for each in doubtful)
    return False


def _answered(world: World, s: State, task: Task) -> bool:
    """Return whether a task has no unacknowledged row in a live worker's ledger."""
    row = world.ledgers.row(task)
    if row is None or row.answer is not None:
        return True
    whose = (row.binding.worker, row.binding.ledger)
    return not any(each.alive and (each.worker, each.ledger) == whose for each in s.incarnations)
