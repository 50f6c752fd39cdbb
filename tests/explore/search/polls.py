"""Poll steps: worker contact and the owner's reaction to prompt or delayed polls."""

from collections.abc import Iterator

from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp, ResumeOp
from fencepost.runner.workers.registry import IncarnationRefused, PermitRequestSeen, WorkerRegistry
from fencepost.worker.ledger.row import Fence, RowState
from tests.explore.search import rollback
from tests.explore.search.contact import LATER, TIMING, ContactOf, contact, contacts, listed, overdue_ops, record_poll
from tests.explore.search.state import DelayedPoll, State
from tests.explore.search.world import FAULT, NOBODY, ONWARD, Step, World

NEEDLESS = "section 4: lost although the incarnation that polled has it in hand"


def steps(world: World, s: State) -> Iterator[Step]:
    """Yield immediate polls, and the sending, loss or arrival of a delayed poll."""
    for i, who in enumerate(s.incarnations):
        if not who.alive:
            continue
        now = DelayedPoll(i, listed(world, s, i), world.view(s).head.epoch)
        yield from _arrives(world, s, now, "%s polls", ONWARD)
        if world.bounds.late_polls and s.flight is None:
            yield Step(("%s sends a poll, which is long on its way", who.incarnation), FAULT, s._replace(flight=now))
    if s.flight is not None:
        yield Step(("the poll is lost",), FAULT, s._replace(flight=None))
        yield from _arrives(world, s._replace(flight=None), s.flight, "the poll of %s arrives late", FAULT)


def _arrives(world: World, s: State, flight: DelayedPoll, description: str, kind: str) -> Iterator[Step]:
    """Yield the steps that a poll's arrival can cause, or none if its incarnation is refused."""
    i, who = flight.polled_by, s.incarnations[flight.polled_by]
    in_contact = world.memoized(("in_contact", s.in_contact, s.incarnations, i), lambda: (_in_contact_after(s, i),))[0]
    if in_contact is None:
        return
    polled = s if in_contact == s.in_contact else s._replace(in_contact=in_contact)
    if who.alive and not who.closing and world.checkpoint.listing(s.checkpoint, who).retired:
        polled = polled.with_incarnation(i, who._replace(closing=True))
    if world.bounds.witnesses and who.alive:
        yield from rollback.poll(world, polled, i)
        if rollback.evidence_of(world, s, i) is not None:
            return
    generation = world.view(s).head.generation
    if who.alive and generation > who.generation:
        polled = _adopt_generation(world, polled, i, generation)
    # Judge a loss by the attempts it handles now, not those at the time of the poll.
    in_hand = tuple(world.original(at) for at, _, mine in listed(world, s, i) if mine)
    key = ("polled", s.checkpoint, in_contact, s.incarnations, flight, in_hand)
    found = world.memoized(key, lambda: _owner_reactions(world, s, flight, in_hand))
    if not found and (polled is not s or kind == FAULT):
        yield Step((description, who.incarnation), kind, polled)
    for effect, checkpoint, wrong in found:
        yield Step(
            (description + effect[0], who.incarnation, *effect[1:]), kind, polled._replace(checkpoint=checkpoint), wrong
        )


def _adopt_generation(world: World, s: State, i: int, generation: int) -> State:
    """Store a newer generation and fence older reservations, in one commit."""
    tasks = list(s.tasks)
    for at, _, _ in listed(world, s, i):
        row = world.ledgers.row(tasks[at])
        if row.state is RowState.RESERVED and row.binding.generation < generation:
            tasks[at] = world.ledgers.step(tasks[at], Fence("the checkpoint was restored"))[0]._replace(phase="")
    return s.with_incarnation(i, s.incarnations[i]._replace(generation=generation))._replace(tasks=tuple(tasks))


def _owner_reactions(
    world: World, s: State, flight: DelayedPoll, in_hand: tuple[int, ...]
) -> list[tuple[tuple, int, str]]:
    """Return the attempts that the owner resumes, fences or marks lost after a poll."""
    view = world.view(s)
    asks = {
        world.key(at): PermitRequestSeen(s.incarnations[flight.polled_by].incarnation, LATER, 0.0)
        for at in flight.asked
    }
    found = []
    who, held = s.incarnations[flight.polled_by], {world.key(at): each for at, each, _ in flight.listed}
    for run_id, n in world.checkpoint.resumed(s.checkpoint, who, held):
        op = ResumeOp(run_id, n, who.worker, who.incarnation, who.ledger)
        _, change, wrong = world.commit(s, world.checkpoint.numbered.number(op))
        if change.checkpoint != s.checkpoint:
            found.append(
                (("; %s is watched again", world.name(world.task_indexes[run_id, n])), change.checkpoint, wrong)
            )
    for op in overdue_ops(view.open, _contacts(world, s, flight), 0.0, epoch=view.head.epoch, asks=asks):
        _, change, wrong = world.commit(s, world.checkpoint.numbered.number(op))
        at = world.task_indexes[op.run_id, op.attempt]
        needless = NEEDLESS if isinstance(op, LoseOp) and at in in_hand else ""
        if change.checkpoint != s.checkpoint:
            found.append((("; %s is given up: %s", world.name(at), op.why), change.checkpoint, wrong or needless))
    return found


def _contacts(world: World, s: State, flight: DelayedPoll) -> ContactOf:
    """Return the owner's contacts immediately after this poll."""
    held = {world.key(at): each for at, each, _ in flight.listed}
    this = contact(s, flight.polled_by, held, complete=True, polled_s=0.0, epoch=flight.epoch)
    others = contacts(s, 0.0)
    return lambda worker: this if worker == this.worker else others(worker)


def _in_contact_after(s: State, i: int) -> tuple[int, ...] | None:
    """Return the incarnations in contact after a poll, or None if it is refused."""
    who = s.incarnations[i]
    slot = sorted({each.worker for each in s.incarnations}).index(who.worker)
    before = s.in_contact[slot]
    if before == i:
        return s.in_contact
    known = WorkerRegistry()
    if before != NOBODY:
        record_poll(known, s, before, [])
    # A live incarnation stays in contact; a dead one times out.
    served_s = 0.0 if before != NOBODY and s.incarnations[before].alive else TIMING.contact_s
    try:
        record_poll(known, s, i, [], served_s)
    except IncarnationRefused:
        return None
    return (*s.in_contact[:slot], i, *s.in_contact[slot + 1 :])
