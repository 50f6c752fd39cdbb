"""Builds the owner's worker registry from a search state and runs the real failure detector on it."""

from collections.abc import Callable, Mapping

from fencepost.runner.checkpoint.ops.attempt_ops import FenceOp, LoseOp
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.settings import Timing
from fencepost.runner.workers import liveness
from fencepost.runner.workers.contact import AttemptKey, Contact
from fencepost.runner.workers.failure_detector import overdue_attempt_ops, update_timers
from fencepost.runner.workers.registry import PermitRequestSeen, WorkerRegistry
from fencepost.worker.protocol import VERSION, Held, Poll
from fencepost.worker.protocol.targets import supported_extensions
from tests.explore.search.state import Incarnation, Listed, State
from tests.explore.search.world import NOBODY, World, is_handled_by
from tests.support.rows import by_worker, worker_capacities

TIMING = Timing()
POLL, LATER = 1, 2
"""Numbers of a worker's messages: of its poll, and of what it sent after that."""

ContactOf = Callable[[str], Contact | None]
NO_ASKS: Mapping[AttemptKey, PermitRequestSeen] = {}


def overdue_ops(
    attempts: list[Attempt],
    contact_of: ContactOf,
    served_s: float,
    *,
    epoch: int = 1,
    asks: Mapping[AttemptKey, PermitRequestSeen] = NO_ASKS,
    now_ms: int = 0,
) -> list[FenceOp | LoseOp]:
    """Return what `failure_detector.overdue_attempt_ops` proposes after so much served time."""
    watches = update_timers({}, attempts, 0.0)
    return overdue_attempt_ops(
        attempts, watches, asks, contact_of, epoch=epoch, served_s=served_s, now_ms=now_ms, timing=TIMING
    )


def listed(world: World, s: State, i: int) -> Listed:
    """Return the attempts in an incarnation's ledger, and whether it is handling each."""
    key = ("listed", s.incarnations[i], tuple((task.row, task.phase) for task in s.tasks))
    return world.memoized(key, lambda: _listed(world, s, s.incarnations[i]))


def _listed(world: World, s: State, who: Incarnation) -> Listed:
    """Compute `listed` without the cache."""
    found = []
    for at, task in enumerate(s.tasks):
        if task.row:
            row = world.ledgers.row(task)
            held = world.ledgers.held(task, who.incarnation)
            if held is not None and (row.binding.worker, row.binding.ledger) == (who.worker, who.ledger):
                found.append((at, held, is_handled_by(task, who)))
    return tuple(found)


def with_capacity(world: World, s: State) -> tuple[int, ...]:
    """Return the incarnations with free capacity, assuming that each has just polled."""
    polled = tuple((i, _without_offers(world, s, i)) for i in s.in_contact if i != NOBODY and s.incarnations[i].alive)
    return world.memoized(("room", s.checkpoint, s.incarnations, polled), lambda: _with_capacity(world, s, polled))


def _without_offers(world: World, s: State, i: int) -> Listed:
    """Return the listed attempts that use up capacity. An offer's request reports its own slot as free."""
    return tuple(each for each in listed(world, s, i) if not world.ledgers.row(s.tasks[each[0]]).offered)


def _with_capacity(world: World, s: State, polled: tuple[tuple[int, Listed], ...]) -> tuple[int, ...]:
    """Compute `with_capacity` with the product's capacity rules, without the cache."""
    view = world.view(s)
    known = []
    for i, lists in polled:
        held = {world.key(at): each for at, each, _ in lists}
        free = 0 if s.incarnations[i].closing else world.bounds.slots - sum(mine for _, _, mine in lists)
        known.append(contact(s, i, held, complete=True, polled_s=0.0, slots=max(free, 0)))
    serving = (each for each in known if (each.worker, each.incarnation) not in view.retired)
    found = worker_capacities(serving, by_worker(view.open), served_s=0.0, poll_s=TIMING.poll_s)
    names = {room.contact.incarnation for room in found}
    return tuple(i for i, _ in polled if s.incarnations[i].incarnation in names)


def contacts(s: State, polled_s: float) -> ContactOf:
    """Return contacts for workers that all last polled at `polled_s`, ignoring their held attempts."""

    def contact_of(worker: str) -> Contact | None:
        for i in s.in_contact:
            if i != NOBODY and s.incarnations[i].worker == worker:
                return contact(s, i, {}, complete=False, polled_s=polled_s)
        return None

    return contact_of


def polled_registry(world: World, s: State) -> WorkerRegistry:
    """Return the owner's registry after every connected incarnation has polled, at `TIMING.contact_s`."""
    known = WorkerRegistry()
    for i in s.in_contact:
        if i != NOBODY and s.incarnations[i].alive:
            held = [each for _, each, _ in listed(world, s, i)]
            record_poll(known, s, i, held, TIMING.contact_s)
    return known


def sign_of_life(world: World, s: State, run_id: str, n: int | None) -> str | None:
    """Return the sign of life that would contradict attesting attempt `n` (None: the whole run)."""
    known, attempts = polled_registry(world, s), world.view(s).attempts[run_id]
    doubtful = [each for each in attempts if each.n == n or (n is None and each.state is AttemptState.QUIESCED)]
    lost = liveness.why_lost_attempt_may_be_running(
        known, world.view(s).head, run_id, attempts, TIMING.contact_s, TIMING
    )
    return lost or liveness.why_any_may_be_running(known, doubtful, TIMING.contact_s, TIMING)


def last_contact(s: State, who: Incarnation) -> str | None:
    """Return the recent contact that would contradict attesting an incarnation."""
    known = WorkerRegistry()
    for i in s.in_contact:
        if i != NOBODY and s.incarnations[i].alive:
            record_poll(known, s, i, [])
    return liveness.describe_last_contact(known, who.worker, who.incarnation, 0.0, TIMING)


def record_poll(known: WorkerRegistry, s: State, i: int, held: list[Held], served_s: float = 0.0) -> None:
    """Record an incarnation's poll in a registry. May raise IncarnationRefused."""
    who = s.incarnations[i]
    poll = Poll(
        VERSION,
        who.incarnation,
        who.ledger,
        who.number,
        number=1,
        epoch=1,
        slots=1,
        held=held,
        extensions=sorted(supported_extensions()),
    )
    known.record_poll(who.worker, None, None, poll, served_s=served_s, mono_s=0.0, contact_s=TIMING.contact_s)


def contact(
    s: State,
    i: int,
    held: Mapping[AttemptKey, Held],
    *,
    complete: bool,
    polled_s: float,
    epoch: int = 1,
    slots: int = 1,
) -> Contact:
    """Return the owner's record of one poll."""
    who = s.incarnations[i]
    return Contact(
        worker=who.worker,
        pools=None,
        namespaces=None,
        incarnation=who.incarnation,
        ledger=who.ledger,
        start_count=who.number,
        number=POLL,
        epoch=epoch,
        slots=slots,
        held=held,
        complete=complete,
        served_s=polled_s,
        mono_s=0.0,
    )
