"""How a draft becomes durable: one command, or ever smaller ones while an operation in it cannot be applied.

The leader tries a command before it appends it, and refuses it as a whole. Halving finds the operation that no voter
could bear; all others are applied, in their order. They would have seen the same rows in one command.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

import structlog
from msgspec import Struct

from fencepost.cluster.errors import NotApplied, Why
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.results import OpResult, result_of
from fencepost.runner.checkpoint.ops.versions import downgrade, version_of
from fencepost.runner.owner.op_queue import QueuedOp, answer_all
from fencepost.runner.owner.owned_epoch import Overtaken, OwnedEpoch
from fencepost.runner.owner.quarantine import ASIDE_S, subject_of
from fencepost.runner.ports import Node
from fencepost.runner.settings import Timing

MAX_REFUSED: Final = 100
"""Refused commands of one turn; what is not proposed by then waits, or is not done."""

CANNOT_BE_APPLIED: Final = "cannot_be_applied"
_UPGRADING: Final = "the cluster is being upgraded, and not every voter knows this yet: upgrade the others too"

_HALVED: Final = frozenset({Why.FAILED_TRIAL, Why.TOO_LARGE})

_log = structlog.get_logger("runner.proposing")


class Slot(Struct, frozen=True, gc=False):
    """An operation and its place in a command.

    Attributes:
        entry: of the caller that waits for its result; None for an own operation.
        needs: ids of the schedules whose past has to be on record before: it must not be applied otherwise.
    """

    op: Op
    entry: QueuedOp | None = None
    needs: frozenset[str] = frozenset()


class Proposer:
    """Proposes for one voter; each caller whose operation was proposed here gets its answer here."""

    def __init__(self, *, node: Node, name: str, timing: Timing, before_each: Callable[[], None]) -> None:
        """Wire it.

        Args:
            node: where commands become durable.
            name: this voter's name, the actor of its commands.
            timing: how long a command may wait.
            before_each: called before each command, since many small ones are no sign of being stuck.
        """
        self._node = node
        self._name = name
        self._timing = timing
        self._before_each = before_each

    async def propose(self, owned: OwnedEpoch, slots: Sequence[Slot], now_ms: int) -> list[tuple[Op, OpResult]]:
        """Commit operations in order and return the results of those that were applied.

        Raises:
            Overtaken: another owner's command came between.
            NotApplied: the node takes no command now; callers that are not answered yet were not proposed.
            OutcomeUnknown: of the command just proposed; the callers of later ones are told that theirs were not.
        """
        parts, done = [_known(slots, self._node.cluster_version)], list[tuple[Op, OpResult]]()
        refused, unrecorded = 0, set[str]()
        try:
            while parts:
                part = _bearable(parts.pop(), unrecorded)
                try:
                    done += await self._commit(owned, part, now_ms) if part else ()
                except NotApplied as why:
                    if why.why not in _HALVED:
                        raise
                    refused += 1
                    if len(part) == 1:
                        unrecorded |= _set_aside(part[0], owned, why)
                    elif refused < MAX_REFUSED:
                        parts += [part[len(part) // 2 :], part[: len(part) // 2]]
                    else:
                        parts.append(part)
                        return done
        finally:
            left = [slot for part in parts for slot in part]
            answer_all(_callers(left), NotApplied(Why.QUEUE_FULL, "the owner did not come to propose this"))
        return done

    async def _commit(self, owned: OwnedEpoch, slots: Sequence[Slot], now_ms: int) -> list[tuple[Op, OpResult]]:
        self._before_each()
        version = self._node.cluster_version
        command = ops.Command(
            version=version,
            expect_epoch=owned.epoch,
            expect_revision=owned.revision,
            now_ms=now_ms,
            actor=self._name,
            ops=tuple(slot.op for slot in slots),
        )
        applied = await self._node.propose(ops.encode(command), self._timing.propose_s, version)
        result = result_of(applied.result)
        if result.verdict != "applied":
            answer_all(_callers(slots), _overtaken())
            raise Overtaken(f"{result.verdict}: the checkpoint is at epoch {result.epoch}, revision {result.revision}")
        owned.revision, owned.now_ms = result.revision, result.now_ms
        for slot, answer in zip(slots, result.results, strict=True):
            if slot.entry is not None:
                slot.entry.answer(answer)
        return [(slot.op, answer) for slot, answer in zip(slots, result.results, strict=True)]


def _known(slots: Sequence[Slot], version: int) -> list[Slot]:
    """Leave out what a voter of the cluster's version could not apply; an own operation waits for the others' upgrade."""
    if version == ops.VERSION:
        return list(slots)
    slots = [Slot(downgrade(slot.op, version), slot.entry, slot.needs) for slot in slots]
    strange = [slot for slot in slots if version_of(slot.op) > version]
    for slot in strange:
        _refuse(slot, NotApplied(Why.NOT_YET, _UPGRADING))
    return [slot for slot in slots if slot not in strange]


def _bearable(slots: Sequence[Slot], unrecorded: set[str]) -> list[Slot]:
    """Leave out the edits of schedules whose past could not be put on record: they would lose it without a trace."""
    held = [slot for slot in slots if slot.needs & unrecorded]
    answer_all(_callers(held), NotApplied(Why.FAILED_TRIAL, "what is due of the schedule cannot be put on record"))
    return [slot for slot in slots if not slot.needs & unrecorded]


def _set_aside(slot: Slot, owned: OwnedEpoch, why: NotApplied) -> set[str]:
    """Tell the culprit's caller, or name an own one; returns the schedule whose past it would have recorded."""
    if slot.entry is not None:
        _refuse(slot, why)
        return set()
    subject = subject_of(slot.op)
    if owned.quarantine.put(subject, owned.served.served_s):
        _log.error("own operation set aside", op=subject[0], of=".".join(subject[1:]), for_s=ASIDE_S, fault=str(why))
    return {slot.op.schedule_id} if isinstance(slot.op, ops.Materialise) else set()


def _refuse(slot: Slot, why: NotApplied) -> None:
    """Tell its caller; a worker's word is answered like the others of its list, which would go unheard for it."""
    if slot.entry is not None:
        slot.entry.answer(why if isinstance(slot.op, ops.Change) else OpResult("denied", CANNOT_BE_APPLIED))


def _callers(slots: Iterable[Slot]) -> list[QueuedOp]:
    return [slot.entry for slot in slots if slot.entry is not None]


def _overtaken() -> NotApplied:
    return NotApplied(Why.NOT_LEADER, "another owner's command came between; nothing of this one was applied")
