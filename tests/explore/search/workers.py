"""Worker and engine steps: one durable write, call or message each, with a possible crash between any two.

Ledger transitions and reports come from the product. This module models only the order of calls in
`fencepost.worker.invocation`, `fencepost.worker.worker` and `fencepost.worker.admission.reporter`.
"""

from collections.abc import Iterator

from msgspec import json

from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.worker.admission.reports import RETRYABLE_DENIALS
from fencepost.worker.ledger.row import (
    Consume,
    Fence,
    LedgerRow,
    MarkLost,
    RecordStop,
    Reserve,
    StoreOutcome,
    StoreReceipt,
)
from fencepost.worker.outcome import Receipt
from fencepost.worker.protocol import Claim, PermitRequest, kind_of
from tests.explore.search import offers, retries, rollback
from tests.explore.search.ledgers import ENDS, REFUSED, refused
from tests.explore.search.state import NONE, State, Task
from tests.explore.search.world import FAULT, NOBODY, ONWARD, Step, World, host_of, incarnation_index

LIMIT_S = 60.0


def steps(world: World, s: State) -> Iterator[Step]:
    """Yield the steps of workers and engines."""
    yield from _reserves(world, s)
    yield from _stops(world, s)
    for at, task in enumerate(s.tasks):
        if task.row == NONE and task.sent == NONE:
            continue
        if task.phase == "asking":
            moves = _with_permit(world, s, at)
        elif task.phase == "launching":
            moves = _launches(world, task)
        elif task.phase == "watching":
            moves = _watches(world, s, task)
        else:
            moves = _rechecks(world, s, task)
        for description, kind, changed in moves:
            yield Step((description + " (%s)", world.name(at)), kind, s.with_task(at, changed))
        if at == world.original(at):
            yield from _engine_steps(world, s, at)
        if task.phase == "asking" and task.grant is not None:
            yield rollback.receive_grant(world, s, at)
        yield from _message_arrivals(world, s, at)


def _engine_steps(world: World, s: State, at: int) -> Iterator[Step]:
    """Yield the engine's moves. Every holder of the attempt observes the same work, and any of them can stop it."""
    if s.tasks[at].engine not in "ia":
        return
    holders = [each for each in world.holders(s, at) if each == at or s.tasks[each].row]
    work = s.tasks[at]._replace(stopping=any(s.tasks[each].stopping for each in holders))
    for description, kind, changed in _engine(work, world.bounds.ends):
        after = s
        for each in holders:
            after = after.with_task(each, s.tasks[each]._replace(engine=changed.engine))
        yield Step((description + " (%s)", world.name(at)), kind, after)


Move = tuple[str, str, Task]


def _reserves(world: World, s: State) -> Iterator[Step]:
    """Yield the durable reservation of each listed claim, which precedes the permit request."""
    for i, who in enumerate(s.incarnations):
        if not who.alive or who.closing:
            continue
        if world.bounds.witnesses and i not in s.in_contact:
            continue
        for claim in world.checkpoint.listing(s.checkpoint, who).claims:
            if claim.binding.generation == who.generation:
                yield from _receives_claim(world, s, i, claim, ONWARD)
                if s.delayed_claim is None and (left := s.spend("repeat_claim")) is not None:
                    yield Step(
                        ("a copy of the claim is delayed",), FAULT, left._replace(delayed_claim=json.encode(claim))
                    )
        delayed = s.delayed_claim and json.decode(s.delayed_claim, type=Claim)
        if delayed is not None and delayed.binding.incarnation == who.incarnation:
            yield from _receives_claim(world, s._replace(delayed_claim=None), i, delayed, FAULT)


def _receives_claim(world: World, s: State, i: int, claim: Claim, kind: str) -> Iterator[Step]:
    """Yield the reservation of a claim, or what the worker learns from a claim that it refuses."""
    at = world.task_indexes[claim.binding.run_id, claim.binding.attempt]
    if s.tasks[at].phase:
        return
    after, allowed = rollback.receive_reply(world, s, i, [claim]) if world.bounds.witnesses else (s, [claim])
    who, target = after.incarnations[i], kind_of(claim.target) if world.bounds.elsewhere else "command"
    reserve = Reserve(claim.binding, f"x-{who.incarnation}", target, world.ledgers.host(who))
    changed, decision = world.ledgers.step(s.tasks[at], reserve)
    if allowed and not refused(decision):
        changed = changed._replace(phase="asking", ledger=who.ledger, token_before=who.witnessed.token)
        yield Step(("%s reserves %s", who.incarnation, world.name(at)), kind, after.with_task(at, changed))
    elif after != s:
        yield Step(("%s refuses the claim of %s", who.incarnation, world.name(at)), kind, after)


def _stops(world: World, s: State) -> Iterator[Step]:
    """Yield the handling of each listed stop request, except between consume and receipt."""
    for i, who in enumerate(s.incarnations):
        if not who.alive or i not in s.in_contact:
            continue
        for stop in world.checkpoint.listing(s.checkpoint, who).stops:
            at = world.task_indexes[stop.run_id, stop.attempt]
            at = next((each for each in world.holders(s, at) if s.tasks[each].ledger == who.ledger), at)
            task = s.tasks[at]
            changed = _stopped(world, task, who.incarnation, who.ledger, at)
            if changed is not None and changed != task:
                yield Step(
                    ("%s hears of the stop of %s", who.incarnation, world.name(at)), ONWARD, s.with_task(at, changed)
                )


def _stopped(world: World, task: Task, incarnation: str, ledger: str, at: int) -> Task | None:
    """Return the task after its worker handles a stop request, or None while the launch lock is held."""
    row: LedgerRow | None = world.ledgers.row(task)
    if row is None or task.ledger != ledger:
        message_id = world.ledgers.missing_row_report(*world.key(at), incarnation, ledger)
        return task._replace(sent=world.ledgers.add(task.sent, (message_id,)))
    if task.phase == "launching":
        return None
    changed, decision = world.ledgers.step(task, RecordStop())
    if refused(decision):
        return task
    return changed._replace(phase="" if task.phase == "asking" else task.phase, stopping=task.phase == "watching")


def _with_permit(world: World, s: State, at: int) -> Iterator[Move]:
    """Yield the moves of an attempt awaiting its permit: consume or fence."""
    task = s.tasks[at]
    row: LedgerRow = world.ledgers.row(task)
    incarnation = row.binding.incarnation
    if (incarnation, row.reservation) in task.permits and not world.bounds.witnesses:
        yield "its grant is heard: consume", ONWARD, _consumed(world, task, incarnation, waited_s=0.0)
        if world.bounds.expiry:
            yield "its grant is heard too late", FAULT, _consumed(world, task, incarnation, waited_s=LIMIT_S + 1)
    closing = s.incarnations[incarnation_index(s, incarnation)].closing
    if world.bounds.expiry or closing:
        fenced = world.ledgers.step(task, Fence("no permit was seen in time"))[0]
        description = "the worker drains: fence locally" if closing else "no permit was seen in time: fence locally"
        yield description, ONWARD if closing else FAULT, fenced._replace(phase="")


def _consumed(world: World, task: Task, incarnation: str, *, waited_s: float) -> Task:
    """Return the task after consuming its permit, or after fencing it if the ledger refuses."""
    changed, decision = world.ledgers.step(task, Consume(incarnation, 1, waited_s, LIMIT_S))
    if not refused(decision):
        return changed._replace(phase="launching")
    return world.ledgers.step(task, Fence("its grant was dropped", permit_known=True))[0]._replace(phase="")


def _launches(world: World, task: Task) -> Iterator[Move]:
    """Yield the moves made under the launch lock: submit, then store the receipt."""
    ledgers = world.ledgers
    if task.submissions == 0 or task.engine == "-":
        count = task.submissions + 1
        if world.bounds.remote:
            yield "submit", ONWARD, task._replace(engine="i", submissions=count)
        else:
            yield "submit: the engine accepts", ONWARD, task._replace(engine="a", submissions=count)
        if "R" in world.bounds.ends and not world.bounds.remote:
            yield "submit: the engine refuses", ONWARD, task._replace(engine="R", submissions=count)
        return
    if task.engine in "aSFX":
        kept = ledgers.step(task, StoreReceipt(Receipt("e1", 0)))[0]
        yield "the engine has accepted: keep the receipt", ONWARD, kept._replace(phase="watching")
    if task.engine == "R":
        yield "the engine has refused: note it", ONWARD, ledgers.step(task, StoreOutcome(REFUSED))[0]._replace(phase="")
    if task.engine in "iL" or world.bounds.remote:
        kind = ONWARD if task.engine == "L" else FAULT
        lost = MarkLost("submission_unknown", alive=task.engine == "a")
        yield "no answer from the engine: lost", kind, ledgers.step(task, lost)[0]._replace(phase="")


def _watches(world: World, s: State, task: Task) -> Iterator[Move]:
    """Yield the moves of a worker observing a job: record its outcome, lose it, or try a fence while draining."""
    ledgers = world.ledgers
    row: LedgerRow = ledgers.row(task)
    if s.incarnations[host_of(s, row.binding.worker, row.binding.ledger)].closing:
        fenced, decision = ledgers.step(task, Fence("the worker is stopping"))
        if not refused(decision):
            yield "the worker drains: fence locally", ONWARD, fenced
    if task.engine in ENDS:
        yield (
            "its end is seen and noted",
            ONWARD,
            ledgers.step(task, StoreOutcome(ENDS[task.engine]))[0]._replace(phase=""),
        )
    elif task.engine == "a" and world.bounds.timeouts and not world.bounds.webhook:
        kind = ONWARD if task.stopping else FAULT
        yield (
            "its end cannot be proved: lost",
            kind,
            ledgers.step(task, MarkLost("outcome_unknown"))[0]._replace(phase=""),
        )


def _rechecks(world: World, s: State, task: Task) -> Iterator[Move]:
    """Yield a live worker's recheck of a lost attempt."""
    row: LedgerRow | None = world.ledgers.row(task)
    i = NOBODY if row is None else host_of(s, row.binding.worker, row.binding.ledger)
    news = None if i == NOBODY else world.ledgers.recheck_lost(task, s.incarnations[i])
    if news is not None and news != task:
        yield "something new comes to light of it", ONWARD, news


def _engine(task: Task, ends: str) -> Iterator[Move]:
    """Yield the engine's own moves: accept, refuse or lose a request, or finish a job as `ends` or a stop allows."""
    if task.engine == "i":
        yield "the engine accepts", ONWARD, task._replace(engine="a")
        if "R" in ends:
            yield "the engine refuses", ONWARD, task._replace(engine="R")
        yield "the request to the engine is lost", FAULT, task._replace(engine="L")
    if task.engine == "a":
        if "S" in ends:
            yield "the work succeeds", ONWARD, task._replace(engine="S")
        if "F" in ends:
            yield "the work fails", ONWARD, task._replace(engine="F")
        if task.stopping:
            yield "the work is stopped", ONWARD, task._replace(engine="X")


def _message_arrivals(world: World, s: State, at: int) -> Iterator[Step]:
    """Yield the arrival of any previously sent message, with its response delivered or lost."""
    ledgers, task = world.ledgers, s.tasks[at]
    current = ledgers.awaited_messages(task)
    for message_id in ledgers.sent_messages(task):
        envelope = ledgers.envelope(message_id)
        living = host_of(s, envelope.worker, envelope.ledger) != NOBODY
        is_current = message_id in current
        is_last = envelope.name == "HandOver"  # sent just before exit
        reports_missing_row = task.row == NONE and envelope.name == "CannotTell"
        if not (is_current or world.bounds.late_messages or task.row == NONE or is_last):
            continue
        after, change, wrong = retries.commit_message(world, s, at, envelope.op)
        if world.bounds.witnesses and change.result.kind == "granted" and task.phase == "asking":
            after = rollback.send_grant(world, after, at, change.result)
        if s.flight is not None and envelope.name == "ask":
            after = _note_permit_request(s, after, at)
        if after is s and not (living and is_current):
            continue
        kind = ONWARD if living and (is_current or reports_missing_row) else FAULT
        description = ("the %s of %s arrives: %s", envelope.name, world.name(at), _describe_result(change.result))
        if after is not s or wrong:
            yield Step(description, kind, after, wrong)
        if living and is_current:
            before = after.tasks[at]
            answered = _receive_answer(world, before, message_id, change.result)
            if answered != before:
                yield Step(
                    (description[0] + ", and it is told", *description[1:]), kind, after.with_task(at, answered), wrong
                )


def _note_permit_request(s: State, after: State, at: int) -> State:
    """Record that a permit request is newer than the in-flight poll that omits its attempt."""
    flight = s.flight
    if at in flight.asked or any(place == at for place, _, _ in flight.listed):
        return after
    return after._replace(flight=flight._replace(asked=(*flight.asked, at)))


def _receive_answer(world: World, task: Task, message_id: int, result: OpResult) -> Task:
    """Return the task after its worker receives an answer. A final permit denial fences the row."""
    ledgers = world.ledgers
    answer = ledgers.answer(message_id, result)
    if ledgers.row(task).offered:
        return offers.receive_answer(world, task, answer)
    if not isinstance(ledgers.messages[message_id], PermitRequest):
        return ledgers.receive_answer(task, message_id, answer)
    if task.phase != "asking" or answer.kind == "granted" or answer.reason in RETRYABLE_DENIALS:
        return task  # a grant may be heard at any later time: `_with_permit`
    return ledgers.step(task, Fence("its permit was refused"))[0]._replace(phase="")


def _describe_result(result: OpResult) -> str:
    return f"{result.kind}{' ' + result.reason if result.reason else ''}"
