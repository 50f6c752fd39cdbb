"""Offers: claims that a worker reserves before the owner has made them (worker/DESIGN.md, Offers).

The owner may offer any ready run. The claim, the permit and the replacement of a row are separate steps here, which
includes the orders in which the product commits them together.
"""

from collections.abc import Iterator

from fencepost.worker.admission.abandoned_offers import _command_for
from fencepost.worker.admission.reports import RETRYABLE_DENIALS, is_abandoned_offer
from fencepost.worker.ledger.row import DiscardOffer, Fence, Reserve
from fencepost.worker.protocol import Answer
from fencepost.worker.reserved_offers import _NOT_CLAIMED
from tests.explore.search.contact import contact
from tests.explore.search.state import NONE, State, Task
from tests.explore.search.world import FAULT, NOBODY, ONWARD, Step, World, incarnation_index


def steps(world: World, s: State) -> Iterator[Step]:
    """Yield the reservation of an offer, and the start or discarding of one that waits."""
    if "offer" not in world.bounds.budget:
        return
    yield from _reservations(world, s)
    for at, task in enumerate(s.tasks):
        if not world.ledgers.is_waiting_offer(task):
            continue
        row = world.ledgers.row(task)
        if not s.incarnations[incarnation_index(s, row.binding.incarnation)].alive:
            continue
        discarded = world.ledgers.step(task, DiscardOffer(row.reservation))[0]
        yield Step(("the offer of %s is discarded", world.name(at)), ONWARD, s.with_task(at, discarded))
        started = world.ledgers.send_pending(task._replace(phase="asking"))
        yield Step(("the offer of %s gets a slot", world.name(at)), ONWARD, s.with_task(at, started))


def _reservations(world: World, s: State) -> Iterator[Step]:
    """Yield each reservation of an offer. It counts as a fault, because no run may depend on one to finish."""
    left, view = s.spend("offer"), world.view(s)
    if left is None:
        return
    for i in s.in_contact:
        if i == NOBODY or not s.incarnations[i].alive:
            continue
        who = s.incarnations[i]
        for run_id in view.claimable:
            at = world.task_indexes[run_id, 1]
            task = s.tasks[at]
            if view.attempts[run_id] or task.row != NONE:
                continue
            claim = world.checkpoint.offer(s.checkpoint, contact(s, i, {}, complete=True, polled_s=0.0), run_id)
            reservation = f"offer-{left.remaining('offer')}"
            reserve = Reserve(claim.binding, reservation, host=world.ledgers.host(who), offered=True)
            # It requests no permit until it has a slot.
            reserved = world.ledgers.step(task, reserve)[0]._replace(ledger=who.ledger, sent=task.sent)
            description = ("%s reserves an offer of %s", who.incarnation, world.name(at))
            yield Step(description, FAULT, left.with_task(at, reserved))


def receive_answer(world: World, task: Task, answer: Answer) -> Task:
    """Return the task after the answer to its offer's permit request, or to a request that settles an abandoned one."""
    ledgers = world.ledgers
    row = ledgers.row(task)
    if is_abandoned_offer(row):
        if answer.kind == "permit_exists" and not task.asks_for_holder:
            return ledgers.send_pending(task._replace(asks_for_holder=True))
        command = _command_for(row, answer)
        task = task._replace(asks_for_holder=False)
        return task if command is None else ledgers.step(task, command)[0]
    if answer.kind == "granted" or answer.reason in RETRYABLE_DENIALS:
        return task
    command = DiscardOffer(row.reservation) if answer.reason in _NOT_CLAIMED else Fence("its permit was refused")
    return ledgers.step(task, command)[0]._replace(phase="")


def violations(world: World, s: State) -> Iterator[str]:
    """Yield a violation if the permit of an offer was forgotten, or was granted for another owner's claim."""
    if "offer" not in world.bounds.budget:
        return
    for at, task in enumerate(s.tasks):
        if task.forgot_permit:
            yield "rule: the row of an offer was deleted although it had a permit"
        row = world.ledgers.row(task)
        is_permitted = row is not None and (row.binding.incarnation, row.reservation) in task.permits
        if is_permitted and row.binding.epoch != world.attempt(s, at).epoch:
            yield "invariant 9: an offer of a replaced owner got the permit of a later claim"
