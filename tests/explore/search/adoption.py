"""Adoption of remote jobs: the owner moves an attempt to another worker, which then stores a row for it.

Any worker may seem silent at any time, so the former holder may be alive, and keeps observing and reporting.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdoptOp
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.workers import orphans
from fencepost.worker.ledger.row import Adopt, RecordStop
from fencepost.worker.outcome import Receipt
from tests.explore.search.state import Incarnation, State
from tests.explore.search.world import FAULT, NOBODY, ONWARD, Step, World


def steps(world: World, s: State) -> Iterator[Step]:
    """Yield each adoption by a connected worker that can find the work, and the storing of its row."""
    if "adopt" not in world.bounds.budget:
        return
    for who in (s.incarnations[i] for i in s.in_contact if i != NOBODY and s.incarnations[i].alive):
        for at, attempt in world.attempts(s):
            if who.ledger != attempt.ledger:
                yield from _adopts(world, s, who, at, attempt)
            elif attempt.adopted_from is not None and orphans.is_adoptable(attempt):
                yield from _stores_row(world, s, who, at, attempt)


def _adopts(world: World, s: State, who: Incarnation, at: int, attempt: Attempt) -> Iterator[Step]:
    """Yield the owner's commit. The state has room for the rows of two ledgers."""
    left, has_room = s.spend("adopt"), any(s.tasks[each].ledger in {"", who.ledger} for each in world.holders(s, at))
    if left is None or not has_room or s.tasks[at].engine not in "aSFX":
        return
    op = AdoptOp(attempt.run_id, attempt.n, who.worker, who.incarnation, who.ledger, attempt.revision, "e1")
    after, change, wrong = world.commit(left, world.checkpoint.numbered.number(op))
    if change.checkpoint != s.checkpoint:
        yield Step(("%s adopts %s", who.incarnation, world.name(at)), FAULT, after, wrong)


def _stores_row(world: World, s: State, who: Incarnation, at: int, attempt: Attempt) -> Iterator[Step]:
    """Yield the adopter's commit of its row, unless the attempt has returned to a ledger that has one."""
    view, own = world.view(s), world.holders(s, at)[-1]
    if s.tasks[own].row or s.tasks[at].ledger == who.ledger:
        return
    binding = binding_of(view.head, view.runs[attempt.run_id], attempt)
    binding = replace(binding, incarnation=who.incarnation)
    task, _ = world.ledgers.step(s.tasks[own], Adopt(binding, attempt.kind, Receipt("e1", 0)))
    if attempt.state is AttemptState.CANCELLING:
        task = world.ledgers.step(task, RecordStop())[0]._replace(stopping=True)
    task = task._replace(ledger=who.ledger, phase="watching", engine=s.tasks[at].engine)
    yield Step(("%s stores the row of %s", who.incarnation, world.name(at)), ONWARD, s.with_task(own, task))
