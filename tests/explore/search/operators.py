"""Operator actions, attestations and faults, each limited by its budget."""

from collections.abc import Iterator
from itertools import product

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.management_ops import (
    AttestedRow,
    AttestIncarnationOp,
    AttestOp,
    CancelOp,
    Redeliver,
    Rerun,
    SetFrozen,
)
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from tests import promises
from tests.explore.search import rollback
from tests.explore.search.checkpoint import OPERATOR, RECOVERY
from tests.explore.search.contact import last_contact, sign_of_life
from tests.explore.search.owner import proposals
from tests.explore.search.state import NONE, Incarnation, State, Task
from tests.explore.search.world import (
    FAULT,
    NOBODY,
    PERSON,
    Step,
    World,
    incarnation_index,
    is_handled_by,
    new_incarnation,
)


def steps(world: World, s: State) -> Iterator[Step]:
    """Yield every operator action and fault that the remaining budgets allow."""
    yield from _cancels(world, s)
    yield from _reruns(world, s)
    yield from _attests(world, s)
    yield from _freezes(world, s)
    yield from _worker_faults(world, s)
    yield from _compactions(world, s)
    yield from _failovers(world, s)
    yield from _restores(world, s)


def _cancels(world: World, s: State) -> Iterator[Step]:
    """Yield each cancellation and redelivery that would change the checkpoint."""
    left = s.spend("cancel")
    for n, run_id in enumerate(world.view(s).runs if left else (), 1):
        after, change, wrong = world.commit(left, world.checkpoint.numbered.number(CancelOp(OPERATOR, run_id)))
        if change.checkpoint != s.checkpoint:
            yield Step(("an operator cancels run %s", n), FAULT, after, wrong)
    again = s.spend("redeliver")
    for n, run_id in enumerate(world.view(s).runs if again else (), 1):
        after, change, wrong = world.commit(
            again, world.checkpoint.numbered.number(Redeliver(OPERATOR, (run_id,), succeeded=True))
        )
        if change.checkpoint != s.checkpoint:
            yield Step(("an operator redelivers run %s", n), FAULT, after, wrong)


def _reruns(world: World, s: State) -> Iterator[Step]:
    """Yield an operator's rerun of each run, regardless of its outcome."""
    left = s.spend("rerun")
    for n, run_id in enumerate(world.view(s).runs if left else (), 1):
        op = Rerun(OPERATOR, run_id, succeeded=True, sign_of_life=sign_of_life(world, s, run_id, None))
        after, change, wrong = world.commit(left, world.checkpoint.numbered.number(op))
        if change.checkpoint != s.checkpoint:
            stated = [at for at, each in world.attempts(s) if each.run_id == run_id]
            wrong = wrong or _attestation_violation(world, s, stated, whole=False)
            yield Step(("an operator runs run %s once more", n), FAULT, after, wrong)


def _attests(world: World, s: State) -> Iterator[Step]:
    """Yield each accepted attestation of an attempt or an incarnation, checked against the real job state."""
    left = s.spend("attest")
    if left is None:
        return
    for at, attempt in world.attempts(s):
        if attempt.state not in {AttemptState.UNKNOWN, AttemptState.CANCELLING}:
            continue
        evidence = sign_of_life(world, s, attempt.run_id, attempt.n)
        op = AttestOp(
            RECOVERY, attempt.run_id, attempt.n, "Rita", "gone", "ticket 7", attempt.revision, sign_of_life=evidence
        )
        after, change, wrong = world.commit(left, world.checkpoint.numbered.number(op))
        if change.checkpoint != s.checkpoint:
            wrong = wrong or _attestation_violation(world, s, [at], whole=False)
            yield Step(("recovery staff attest %s", world.name(at)), PERSON, after, wrong)
    for i, who in enumerate(s.incarnations):
        of_it = [each for _, each in world.attempts(s) if each.incarnation == who.incarnation and is_attestable(each)]
        rows = tuple(AttestedRow(each.run_id, each.n, each.revision) for each in of_it)
        evidence = last_contact(s, who)
        whole = AttestIncarnationOp(
            RECOVERY, who.worker, who.incarnation, "Rita", "gone", "ticket 7", rows, sign_of_life=evidence
        )
        after, change, wrong = world.commit(left, world.checkpoint.numbered.number(whole)) if rows else (s, None, "")
        if change is not None and change.checkpoint != s.checkpoint:
            after = after.with_incarnation(i, after.incarnations[i]._replace(attested=True))
            wrong = wrong or _attestation_violation(
                world, s, [world.task_indexes[each.run_id, each.n] for each in of_it], whole=True
            )
            yield Step(("recovery staff attest all of %s", who.incarnation), PERSON, after, wrong)


def _attestation_violation(world: World, s: State, stated: list[int], *, whole: bool) -> str:
    """Return a violation if an attestation was accepted while a connected worker was running the job.

    Args:
        stated: task indexes of the attested attempts.
        whole: the entire incarnation was attested.
    """
    for at in stated:
        attempt, task = world.attempt(s, at), s.tasks[at]
        # Any connected incarnation may be observing an adopted attempt, or running a restore's placeholder.
        has_one_holder = attempt.incarnation and (whole or attempt.adopted_from is None)
        holders = [incarnation_index(s, attempt.incarnation)] if has_one_holder else s.in_contact
        connected = [
            s.incarnations[i] for i in holders if i != NOBODY and i in s.in_contact and s.incarnations[i].alive
        ]
        reported_alive = any(
            whole or is_handled_by(s.tasks[each], who) for who in connected for each in world.holders(s, at)
        )
        work: promises.Work = "alive" if whole or task.engine == "a" else "none"
        for found in promises.check_attestation(work, reported_alive=reported_alive, insists=False):
            return found
    return ""


def is_attestable(attempt: Attempt) -> bool:
    """Return whether an attempt is Unknown, or Cancelling and unresolved."""
    return attempt.state is AttemptState.UNKNOWN or (attempt.state is AttemptState.CANCELLING and attempt.unresolved)


def _freezes(world: World, s: State) -> Iterator[Step]:
    """Yield a freeze, or an unfreeze if the cluster is frozen."""
    changed = s if s.frozen else s.spend("freeze")
    if changed is None:
        return
    after, change, wrong = world.commit(changed, world.checkpoint.numbered.number(SetFrozen(OPERATOR, not s.frozen)))
    if change.result.kind == "done":
        wrong = wrong or ("rule: an unfreeze lifted the halt after a rollback" if s.reverted else "")
        description = "an operator ends the freeze" if s.frozen else "an operator freezes"
        yield Step((description,), PERSON if s.frozen else FAULT, after._replace(frozen=not s.frozen), wrong)


def _worker_faults(world: World, s: State) -> Iterator[Step]:
    """Yield worker crashes, handovers, drains, exits and starts."""
    for i, who in enumerate(s.incarnations):
        if who.alive and (left := s.spend("crash")) is not None:
            yield Step(("%s is killed", who.incarnation), FAULT, _dead(world, left, i))
        if who.alive and (left := s.spend("power_loss")) is not None:
            yield from _power_losses(world, left, i)
        if who.alive and (left := s.spend("hand_over")) is not None:
            yield from _hands_over(world, left, i)
        if who.alive and who.closing and not _busy(s, i):
            yield Step(("%s ends", who.incarnation), FAULT, _dead(world, s, i))
        if who.alive and not who.closing and (left := s.spend("drain")) is not None:
            yield Step(
                ("%s is told to drain", who.incarnation), FAULT, left.with_incarnation(i, who._replace(closing=True))
            )
    if len(s.incarnations) >= world.bounds.incarnations + world.bounds.workers - 1:
        return
    for worker in sorted({each.worker for each in s.incarnations}):
        yield from _starts(world, s, worker)


def _power_losses(world: World, s: State, i: int) -> Iterator[Step]:
    """Yield a host's power loss, for each choice of unsynced writes that it undoes. Work on the host ends with it."""
    s = _dead(world, s, i)
    who = s.incarnations[i]
    s = s.with_incarnation(i, who._replace(boot=who.boot + 1))
    outcomes = (_after_power_loss(world, task) if task.ledger == who.ledger else [task] for task in s.tasks)
    for tasks in product(*outcomes):
        undone = sum(after.row != before.row for before, after in zip(s.tasks, tasks, strict=True))
        description = ("the host of %s loses power, which undoes writes to %s rows", who.incarnation, undone)
        yield Step(description, FAULT, s._replace(tasks=tasks))


def _after_power_loss(world: World, task: Task) -> list[Task]:
    engine = "X" if task.engine == "a" and not world.bounds.elsewhere else task.engine
    return [task._replace(row=row, unsynced_from=(), engine=engine) for row in (*task.unsynced_from, task.row)]


def _compactions(world: World, s: State) -> Iterator[Step]:
    """Yield the compaction of each settled ledger row."""
    left = s.spend("compact")
    for at, task in enumerate(s.tasks if left else ()):
        if (compacted := world.ledgers.compacted(task)) is not None:
            yield Step(("the row of %s is compacted", world.name(at)), FAULT, left.with_task(at, compacted))


def _hands_over(world: World, s: State, i: int) -> Iterator[Step]:
    """Yield a graceful exit with handover. The handover report may arrive late or never."""
    mine = [at for at, task in enumerate(s.tasks) if is_handled_by(task, s.incarnations[i])]
    if mine and all(s.tasks[at].phase == "watching" for at in mine):
        who = s.incarnations[i].incarnation
        for at in mine:
            s = s.with_task(at, world.ledgers.hands_over(s.tasks[at], who))
        yield Step(("%s hands over and ends", who), FAULT, _dead(world, s, i))


def _starts(world: World, s: State, worker: str) -> Iterator[Step]:
    """Yield the cloning of a live worker, a dead one's restart with its own or a wiped ledger, or its adoption."""
    mine = [each for each in s.incarnations if each.worker == worker]
    fresh = f"{worker}-disk{len({each.ledger for each in mine}) + 1}"
    if any(each.alive for each in mine):
        if (left := s.spend("clone")) is not None:
            new = new_incarnation(worker, fresh, 1, s.incarnations)
            description = ("a second host runs under the name %s as %s", worker, new.incarnation)
            yield Step(description, FAULT, left._replace(incarnations=(*s.incarnations, new)))
        return
    new = new_incarnation(worker, mine[-1].ledger, mine[-1].number + 1, s.incarnations)
    yield Step(("%s starts again as %s", worker, new.incarnation), FAULT, _opens_ledger(world, s, new))
    if (left := s.spend("adopt_ledger")) is not None:
        for container, where in enumerate(("the same", "another")):
            adopter = new._replace(closing=True, container=container)
            description = ("an instance in %s container adopts the ledger as %s", where, new.incarnation)
            yield Step(description, FAULT, _opens_ledger(world, left, adopter))
    if (left := s.spend("wipe")) is not None:
        new = new_incarnation(worker, fresh, 1, s.incarnations)
        description = ("%s starts with a wiped ledger as %s", worker, new.incarnation)
        yield Step(description, FAULT, left._replace(incarnations=(*s.incarnations, new)))


def _opens_ledger(world: World, s: State, new: Incarnation) -> State:
    """Start an incarnation on an existing ledger, and recover its rows."""
    tasks = (world.ledgers.recovered(task, new) if task.row and task.ledger == new.ledger else task for task in s.tasks)
    return s._replace(incarnations=(*s.incarnations, new), tasks=tuple(tasks))


def _dead(world: World, s: State, i: int) -> State:
    """Kill an incarnation, discarding its in-memory state. Its jobs may survive."""
    who = s.incarnations[i]
    tasks = tuple(_orphaned(world, task) if is_handled_by(task, who) else task for task in s.tasks)
    return s.with_incarnation(i, who._replace(alive=False))._replace(tasks=tasks)


def _orphaned(world: World, task: Task) -> Task:
    """Detach a task from its dead worker, aborting any webhook in flight."""
    is_cut_off = world.bounds.webhook and task.engine in "ia"
    return task._replace(phase="", engine="X" if is_cut_off else task.engine)


def _busy(s: State, i: int) -> bool:
    """Return whether incarnation `i` is handling any task."""
    return any(is_handled_by(task, s.incarnations[i]) for task in s.tasks)


def _failovers(world: World, s: State) -> Iterator[Step]:
    """Yield failovers, with and without an old proposal in flight, and the arrival of such a proposal."""
    left = s.spend("takeover")
    if left is not None:
        after, _, wrong = world.commit(left, world.checkpoint.numbered.number(ops.Acquire("n2")))
        after = rollback.with_new_owner(world, after)._replace(flight=s.flight and s.flight._replace(asked=()))
        yield Step(("another voter takes over",), FAULT, after, wrong)
        if (flying := after.spend("stale")) is not None:
            for proposal, _, op in proposals(world, s):
                number = world.checkpoint.numbered.number(op)
                if world.checkpoint.apply(s.checkpoint, number).checkpoint != s.checkpoint:
                    description = (
                        "another voter takes over; the old owner has in flight: " + str(proposal[0]),
                        *proposal[1:],
                    )
                    yield Step(description, FAULT, flying._replace(stale=number), wrong)
    if s.stale != NONE:
        changed = world.checkpoint.stale_op_has_effect(s.checkpoint, s.stale)
        wrong = "invariant 9: a proposal of a replaced owner changed something" if changed else ""
        yield Step(("the old owner's proposal arrives",), FAULT, s._replace(stale=NONE), wrong)


def _restores(world: World, s: State) -> Iterator[Step]:
    """Yield the taking of a backup or, if there is one, its restore as the next generation."""
    left = s.spend("restore")
    if left is None:
        return
    if s.image == NONE:
        yield Step(("a backup is taken",), FAULT, s._replace(image=s.checkpoint))
        return
    change = world.memoized(("restore", s.image), lambda: world.checkpoint.restore(s.image))
    view = world.checkpoint.view(change.checkpoint)
    incarnations = tuple(
        each._replace(attested=(each.worker, each.incarnation) in view.retired) for each in s.incarnations
    )
    after = left._replace(checkpoint=change.checkpoint, incarnations=incarnations, frozen=view.head.frozen, image=NONE)
    after = after._replace(in_contact=(NOBODY,) * len(s.in_contact), stale=NONE, flight=None)
    later = view.head.generation > world.checkpoint.view(s.image).head.generation
    wrong = change.wrong or ("" if later else "rule: a restore begins no later generation")
    launched = {world.key(at)[0] for at, task in enumerate(s.tasks) if task.submissions}
    if launched.intersection(view.claimable):
        wrong = wrong or "promise 5: a run that was launched can be claimed after a restore"
    yield Step(("the backup is restored",), FAULT, after, wrong)
