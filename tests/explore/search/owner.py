"""Owner steps: planning, claims, expiry and timeouts, in any order and with any delay."""

from collections.abc import Iterator

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp, CloseOp, FenceOp, LoseOp
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.records import Attempt, RunState
from fencepost.runner.checkpoint.states.attempt_guards import NO_ANSWER, in_flight_until_ms
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.planning.due_schedules import plan_catch_up
from fencepost.runner.workers.failure_detector import HANDOVER_TIMEOUT_MS
from tests.explore.search.canonical import NOW_MS
from tests.explore.search.checkpoint import SCHEDULE
from tests.explore.search.contact import TIMING, contacts, overdue_ops, with_capacity
from tests.explore.search.state import State
from tests.explore.search.world import FAULT, NOBODY, ONWARD, Step, World, host_of

Proposal = tuple[tuple[object, ...], str, ops.Op]
Effect = tuple[tuple[object, ...], str, int, tuple[int, ...], str]
"""A step's description, kind, resulting checkpoint, incarnations in contact, and violation."""
SILENT = "worker_out_of_contact"


def steps(world: World, s: State) -> Iterator[Step]:
    """Yield the owner's possible commits and the passing of deadlines."""
    for description, kind, checkpoint, in_contact, wrong in world.memoized(
        (s.checkpoint, s.in_contact, s.incarnations, s.frozen, with_capacity(world, s)), lambda: _effects(world, s)
    ):
        yield Step(description, kind, s._replace(checkpoint=checkpoint, in_contact=in_contact), wrong)


def _effects(world: World, s: State) -> list[Effect]:
    """Return the effects of the proposals that change the checkpoint, and of deadlines passing."""
    found = []
    for description, kind, op in proposals(world, s):
        after, change, wrong = world.commit(s, world.checkpoint.numbered.number(op))
        if change.checkpoint != s.checkpoint:
            found.append((description, kind, after.checkpoint, _in_contact_after(s, op), wrong))
    return found if world.bounds.has_clock else [*found, *_time_passes(world, s)]


def _in_contact_after(s: State, op: ops.Op) -> tuple[int, ...]:
    """Return the workers in contact after an operation; a contact timeout clears them."""
    if not isinstance(op, LoseOp) or op.why != SILENT:
        return s.in_contact
    return tuple(NOBODY for _ in s.in_contact)


def proposals(world: World, s: State) -> Iterator[Proposal]:
    """Yield the operations that an owner may propose by itself in a state."""
    yield from _calendar(world, s)
    view = world.view(s)
    for run_id in view.closing:
        yield ("run %s is closed", _run_number(world, run_id)), ONWARD, CloseOp(run_id)
    yield from _claims(world, s)
    if view.open and world.bounds.timeouts:
        yield from _deadlines(world, s, view.open)
        yield from _delivery_timeouts(world, s, view.open)


def _calendar(world: World, s: State) -> Iterator[Proposal]:
    """Yield the planning of the next occurrence or batch, skipping it if it precedes a restore."""
    view = world.view(s)
    if world.bounds.has_clock:
        for op in plan_catch_up(view.schedule, view.head.now_ms)[0][:1]:
            yield ("the calendar: %s due, %s missed", len(op.due), sum(each.count for each in op.missed)), ONWARD, op
        return
    due = [ms for ms in world.instants if ms > view.watermark_ms]
    if not due:
        return
    batch = tuple(due) if world.bounds.batch else (due[0],)
    lost = view.head.restored_ms is not None and batch[-1] <= view.head.restored_ms
    gap = schedule_spec.Missed(batch[0], batch[-1], len(batch), "restored")
    op = Materialise(
        schedule_id=SCHEDULE,
        schedule_revision=view.definition_revision,
        after_ms=view.watermark_ms,
        until_ms=batch[-1],
        missed=(gap,) if lost else (),
        due=() if lost else batch,
    )
    yield ("the calendar: %s due", "both are" if len(batch) > 1 else "one instant is"), ONWARD, op


def _claims(world: World, s: State) -> Iterator[Proposal]:
    """Yield a claim for each claimable run and eligible incarnation, within the attempt bound."""
    view = world.view(s)
    for run_id in view.claimable:
        n = len(view.attempts[run_id]) + 1
        if n > world.bounds.attempts:
            continue
        for i in _claimers(world, s, view.attempts):
            who = s.incarnations[i]
            description = ("%s is claimed for %s", world.name(world.task_indexes[run_id, n]), who.incarnation)
            # Under `once`, a permit takes the short path only if the claim has fixed the run's local date.
            local_time = {"utc_offset_s": 0} if world.bounds.once else {}
            claim = ClaimOp(run_id, n, who.worker, who.incarnation, who.ledger, ("default",), **local_time)
            yield description, ONWARD, claim


def _claimers(world: World, s: State, attempts: dict[str, list[Attempt]]) -> list[int]:
    """Return eligible incarnations, keeping only one unused worker since they are symmetric."""
    used = {attempt.worker for each in attempts.values() for attempt in each}
    found, fresh = [], False
    for i in with_capacity(world, s):
        is_fresh = s.incarnations[i].worker not in used and s.incarnations[i].number == 1
        if not (is_fresh and fresh):
            found.append(i)
        fresh = fresh or is_fresh
    return found


def _delivery_timeouts(world: World, s: State, attempts: list[Attempt]) -> Iterator[Proposal]:
    """Yield timeouts for delivery attempts that are not running and can no longer start."""
    for attempt in attempts:
        at = world.task_indexes[attempt.run_id, attempt.n]
        task = s.tasks[at]
        is_over = task.engine not in "ia" and task.phase not in {"asking", "launching"}
        if is_over and in_flight_until_ms(attempt) is not None:
            yield (
                ("%s is given up: no answer", world.name(at)),
                ONWARD,
                LoseOp(attempt.run_id, attempt.n, NO_ANSWER),
            )


def _deadlines(world: World, s: State, attempts: list[Attempt]) -> Iterator[Proposal]:
    """Yield what `failure_detector.overdue_attempt_ops` proposes once each of its waits is over."""
    seen = set()
    waits = (
        (TIMING.claim_s, 0.0, 0),
        (TIMING.contact_s, 0.0, 0),
        (_STOP_S, _STOP_S, 0),
        (TIMING.contact_s, 0.0, HANDOVER_TIMEOUT_MS + 1),
    )
    for waited_s, polled_s, now_ms in waits:
        contact_of = contacts(s, polled_s)
        awaited = [each for each in attempts if each.handed_over_by is not None] if now_ms else attempts
        for op in overdue_ops(awaited, contact_of, waited_s, now_ms=now_ms):
            if op in seen:
                continue
            seen.add(op)
            at = world.task_indexes[op.run_id, op.attempt]
            attempt = world.attempt(s, at)
            host = host_of(s, attempt.worker, attempt.ledger) != NOBODY
            unfair = isinstance(op, LoseOp) and host and waited_s == TIMING.contact_s
            doing = "fenced" if isinstance(op, FenceOp) else "given up"
            yield ("%s is %s: %s", world.name(at), doing, op.why), FAULT if unfair else ONWARD, op


_STOP_S = TIMING.stop_grace_s + TIMING.stop_deadline_s


def _time_passes(world: World, s: State) -> Iterator[Effect]:
    """Yield, for each unfinished run with a future deadline, the effect of that deadline passing."""
    for run_id, run in world.view(s).runs.items():
        expires_ms = world.checkpoint.expires_ms(s.checkpoint, run_id)
        if run.state in TERMINAL or expires_ms is None or expires_ms <= NOW_MS:
            continue
        kind = ONWARD if run.state is RunState.PENDING else FAULT
        description = ("the closing instant of run %s passes", _run_number(world, run_id))
        yield description, kind, world.checkpoint.past_closing(s.checkpoint, run_id), s.in_contact, ""


def _run_number(world: World, run_id: str) -> int:
    """Return a run's number in traces, counted from 1."""
    return world.run_ids.index(run_id) + 1
