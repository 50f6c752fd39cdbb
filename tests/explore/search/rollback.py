"""Voters that are reverted without a restore, and the workers that witness it.

The worker's side is the real `Witness` and `Invocation`, and the owner's is `find_rollback`. A revert voids the other
invariants, so these are checked instead (runner/FAILOVER.md, Rollback detection):

- A ledger never repeats a run that it launched and that did not fail.
- After a revert of the disks, the first poll of a ledger that consumed a lost permit halts the cluster, unless the
  owner has changed again.
- Without a revert, nobody reports one.
"""

from collections.abc import Coroutine, Iterable, Iterator
from random import Random
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.runner.admission.lineage import find_rollback, is_authentic, sign_mark
from fencepost.runner.admission.operations import permit_op, to_answers
from fencepost.runner.checkpoint.ops import Acquire
from fencepost.runner.checkpoint.ops.attempt_ops import RecordRollback
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.ids import fencing_token
from fencepost.runner.owner.epoch_history import EpochHistory, RollbackEvidence
from fencepost.worker.admission.witness import Witness
from fencepost.worker.invocation import Invocation, InvocationContext
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Lineage
from fencepost.worker.ledger.row import Command, Decision, Key, LedgerRow
from fencepost.worker.protocol import Answer, Claim, Permits
from fencepost.worker.protocol.history import RollbackProof
from fencepost.worker.timing import Timing
from tests.explore.search.checkpoint import CLUSTER
from tests.explore.search.state import NONE, State
from tests.explore.search.world import FAULT, NOBODY, ONWARD, Step, World, incarnation_index

KEY = b"cluster token"
_CLOCK = SimpleNamespace(mono_s=lambda: 0.0)


def steps(world: World, s: State) -> Iterator[Step]:
    """Yield a snapshot of the voters, a revert to it, and later permits that could hide the lost ones."""
    if s.reverted and not s.frozen and (left := s.spend("other_permit")) is not None:
        checkpoint = world.memoized(("permit", s.checkpoint), lambda: world.checkpoint.after_other_permit(s.checkpoint))
        yield Step(("another worker gets a permit",), FAULT, left._replace(checkpoint=checkpoint))
    if (left := s.spend("revert")) is None:
        return
    if s.image == NONE:
        yield Step(("a snapshot of the voters is taken",), FAULT, s._replace(image=s.checkpoint))
        return
    if s.image == s.checkpoint:
        return
    tasks = tuple(task._replace(grant=None) for task in s.tasks)  # no witness has seen a grant that is in transit
    reverted = left._replace(checkpoint=s.image, tasks=tasks, image=NONE, reverted=True)
    if world.view(reverted).head.epoch == world.view(s).head.epoch:
        yield Step(("the voters resume from the snapshot's memory, with their polls open",), FAULT, reverted)
    kept = {at for at, attempt in world.attempts(reverted) if attempt.token is not None}
    witnesses = frozenset(task.ledger for at, task in enumerate(s.tasks) if task.submissions and at not in kept)
    restarted = with_new_owner(world, world.commit(reverted, world.checkpoint.numbered.number(Acquire("n3")))[0])
    yield Step(("the voters restart from the snapshot's disks",), FAULT, restarted._replace(must_detect=witnesses))


def with_new_owner(world: World, s: State) -> State:
    """Return the state just after an `Acquire`, with an owner that no worker has polled."""
    inherited = world.view(s).head.token_counter if world.bounds.witnesses else 0
    return s._replace(in_contact=(NOBODY,) * len(s.in_contact), inherited=inherited, must_detect=frozenset())


def violations(world: World, s: State) -> Iterator[str]:
    """Yield a false alarm, or work that a revert made one ledger repeat."""
    if not s.reverted:
        if any(who.witnessed.proof for who in s.incarnations):
            yield "rule: a worker reports a rollback that did not happen"
        return
    done = [(world.key(at)[0], task.ledger) for at, task in enumerate(s.tasks) if task.engine in "aS"]
    if len(set(done)) < len(done):
        yield "invariant 21: a ledger repeated its own work after a rollback"


def evidence_of(world: World, s: State, i: int) -> RollbackEvidence | None:
    """Return the evidence of a rollback that the owner finds in an incarnation's poll."""
    history = _history(world, s)
    return find_rollback(history, s.incarnations[i].witnessed, lambda mark: is_authentic([KEY], history, mark))


def poll(world: World, s: State, i: int) -> Iterator[Step]:
    """Yield the owner's review of a poll, with its reply delivered or lost."""
    who, wrong = s.incarnations[i], ""
    if (evidence := evidence_of(world, s, i)) is not None:
        s = world.commit(s, world.checkpoint.numbered.number(RecordRollback(who.worker, evidence.kind)))[0]
        s = s._replace(frozen=True, must_detect=frozenset())
        wrong = "" if s.reverted else "rule: the owner finds a rollback that did not happen"
        yield Step(("the poll of %s halts the cluster", who.incarnation), ONWARD, s, wrong)
    elif who.ledger in s.must_detect:
        wrong = "rule: the poll of a worker that used a lost permit did not halt the cluster"
    yield Step(("%s polls, and stores the reply", who.incarnation), ONWARD, receive_reply(world, s, i, [])[0], wrong)


def receive_reply(world: World, s: State, i: int, claims: list[Claim]) -> tuple[State, list[Claim]]:
    """Pass a poll reply to the worker's `Witness`; return the new state and the claims that may be reserved."""
    history, listing = _history(world, s), world.checkpoint.listing(s.checkpoint, s.incarnations[i])
    mark = sign_mark(KEY, history, history.token)
    reply = replace(listing.reply(listing.head.owner, history.epoch), mark=mark, rollback=listing.is_halted)
    worker = _WorkerPorts(world, s, i)
    allowed = _run(Witness(worker, worker, worker, _CLOCK).admit_claims(reply, claims))
    return worker.state(), allowed


def send_grant(world: World, s: State, at: int, result: OpResult) -> State:
    """Put the answer to a granted permit request in flight, with the owner's mark."""
    (grant,) = to_answers([result], refused="denied", mark=sign_mark(KEY, _history(world, s), result.token)).items
    return s.with_task(at, s.tasks[at]._replace(grant=grant))


def receive_grant(world: World, s: State, at: int) -> Step:
    """Let an `Invocation` consume its permit, or fence its row."""
    task = s.tasks[at]
    binding = world.ledgers.row(task).binding
    worker = _WorkerPorts(world, s, incarnation_index(s, binding.incarnation))
    claim = SimpleNamespace(binding=binding, target=world.view(s).schedule.spec.target)
    context = InvocationContext(worker, worker, None, None, _CLOCK, Random(0), Timing(), lambda: None, None)
    invocation = Invocation(claim, context)
    invocation._token_before = task.token_before
    phase = "" if _run(invocation._consume(task.grant, 0.0, None)) is None else "launching"
    after = worker.state()
    after = after.with_task(at, after.tasks[at]._replace(phase=phase, grant=None, token_before=0))
    return Step(("its grant arrives: %s (%s)", "consume" if phase else "fence locally", world.name(at)), ONWARD, after)


def _history(world: World, s: State) -> EpochHistory:
    """Return what the owner knows after a barrier. Its number stands for the time at which it took over."""
    head = world.view(s).head
    history = EpochHistory(replace(head, token_counter=s.inherited), head.epoch, acquired_ms=int(head.owner[1:]))
    history.token = fencing_token(head.generation, head.token_counter)
    return history


class _WorkerPorts:
    """A search state as the ledger, admission client and incarnation of one worker."""

    consume, step, record_position = Ledger.consume, Ledger.step, Ledger.record_position

    def __init__(self, world: World, s: State, i: int) -> None:
        self._world, self._s, self._i, self._who = world, s, i, s.incarnations[i]
        self.id, self.witnessed = self._who.incarnation, self._who.witnessed
        self.lineage = Lineage(CLUSTER, self._who.generation)

    def state(self) -> State:
        return self._s.with_incarnation(self._i, self._who._replace(witnessed=self.witnessed))

    def rows_of_runs(self, run_ids: Iterable[str]) -> list[LedgerRow]:
        rows = (self._world.ledgers.row(task) for task in self._s.tasks if task.ledger == self._who.ledger)
        return [row for row in rows if row.binding.run_id in run_ids]

    async def steps(self, commands: list[tuple[Key, Command]]) -> list[Decision]:
        ((key, command),) = commands
        at = self._world.task_indexes[key]
        task, decision = self._world.ledgers.step(self._s.tasks[at], command)
        self._s = self._s.with_task(at, task)
        return [decision]

    def record_rollback(self, proof: RollbackProof) -> None:
        self.witnessed = replace(self.witnessed, proof=self.witnessed.proof or proof)

    def store_witnessed(self) -> None:
        """Do nothing: `state` stores it."""

    def next_number(self) -> int:
        return 1

    async def permits(self, message: Permits) -> list[Answer]:
        results = []
        for request in message.items:
            op = self._world.checkpoint.numbered.number(permit_op(Principal(self._who.worker, "worker"), request))
            self._s, change, _ = self._world.commit(self._s, op)
            results.append(change.result)
        return to_answers(results, refused="denied").items


def _run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as finished:
        return finished.value
    raise AssertionError("the coroutine suspended")
