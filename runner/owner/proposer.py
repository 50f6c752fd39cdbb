"""Commits a batch, as one command unless it has bulk operations or one that cannot be applied.

The leader rejects a whole command if its trial fails. Bisection isolates the offending operation. The parts of a batch
are applied in order and see the same rows as they would in one command.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

from msgspec import Struct

from fencepost.cluster.errors import Applied, NotApplied, NotAppliedReason
from fencepost.log import get_logger
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp
from fencepost.runner.checkpoint.ops.results import OpResult, result_of
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.ops.versions import required_version
from fencepost.runner.owner.long_work import is_long_batch
from fencepost.runner.owner.op_queue import QueuedOp, answer_all
from fencepost.runner.owner.owned_epoch import Overtaken, OwnedEpoch
from fencepost.runner.owner.quarantine import QUARANTINE_S, quarantine_key
from fencepost.runner.ports import Node
from fencepost.runner.settings import Timing

MAX_REFUSED: Final = 100
"""Rejected commands per turn, after which the remaining operations are left unproposed."""

MAX_COMMAND_ROWS: Final = 400

CANNOT_BE_APPLIED: Final = "cannot_be_applied"
_UPGRADING: Final = "the cluster is being upgraded, and not all voters support this request yet; upgrade the others too"

_BISECT_ON: Final = frozenset({NotAppliedReason.FAILED_TRIAL, NotAppliedReason.TOO_LARGE})

_log = get_logger("runner.proposing")


class BatchItem(Struct, frozen=True):
    """An operation in a batch.

    The garbage collector must track it: a failed caller's future holds the error, whose traceback holds the batch.

    Attributes:
        entry: the waiting caller; None for the owner's own operation.
        needs: schedules whose due occurrences must be recorded before this operation may be applied.
    """

    op: Op
    entry: QueuedOp | None = None
    needs: frozenset[str] = frozenset()


class Proposer:
    """Proposes batches and delivers each result to its caller."""

    def __init__(self, *, node: Node, name: str, timing: Timing, before_each: Callable[[], None]) -> None:
        """`name` is the commands' actor. `before_each` runs before each command, to show the watchdog progress."""
        self._node = node
        self._name = name
        self._timing = timing
        self._before_each = before_each

    async def propose(self, owned: OwnedEpoch, items: Sequence[BatchItem], now_ms: int) -> list[tuple[Op, OpResult]]:
        """Commit ops in order, answer callers and return applied results; bisect to reject or quarantine bad ops.

        Unsupported ops are rejected first. Bisection stops after `MAX_REFUSED` failures, and the rest get `NotApplied`.

        Raises:
            Overtaken: another owner's command intervened.
            NotApplied: the node accepts no commands now; unanswered operations were not proposed.
            OutcomeUnknown: for the last command. Callers of later operations get `NotApplied`.
        """
        parts = _commands(_supported_ops(items, self._node.cluster_version))[::-1]
        done: list[tuple[Op, OpResult]] = []
        unrecorded: set[str] = set()
        refused = 0
        try:
            while parts:
                part = _without_blocked_edits(parts.pop(), unrecorded)
                try:
                    done += await self._commit(owned, part, now_ms) if part else ()
                except NotApplied as error:
                    if error.why not in _BISECT_ON:
                        raise
                    refused += 1
                    if len(part) == 1:
                        unrecorded |= _reject_or_quarantine(part[0], owned, error)
                    elif refused < MAX_REFUSED:
                        parts += [part[len(part) // 2 :], part[: len(part) // 2]]
                    else:
                        parts.append(part)
                        return done
        finally:
            if unproposed := [item for part in parts for item in part]:
                answer_all(
                    _caller_entries(unproposed),
                    NotApplied(NotAppliedReason.QUEUE_FULL, "the owner's turn finished before this was proposed"),
                )
        return done

    async def _commit(self, owned: OwnedEpoch, items: Sequence[BatchItem], now_ms: int) -> list[tuple[Op, OpResult]]:
        """Propose one compare-and-set and deliver its results; raise `Overtaken` if it is stale.

        Success advances `owned.revision` and `owned.now_ms`, and wakes the polls of workers with new claims.
        Callers of a stale command get `NotApplied`.
        """
        self._before_each()
        version = self._node.cluster_version
        command = ops.Command(
            version=version,
            expect_epoch=owned.epoch,
            expect_revision=owned.revision,
            now_ms=now_ms,
            actor=self._name,
            ops=tuple(item.op for item in items),
        )
        applied = await self._replicate(command, items)
        result = result_of(applied.result)
        if result.verdict != "applied":
            answer_all(_caller_entries(items), _overtaken_error())
            raise Overtaken(f"{result.verdict}: the checkpoint is at epoch {result.epoch}, revision {result.revision}")
        owned.revision, owned.now_ms = result.revision, result.now_ms
        done = [(item.op, op_result) for item, op_result in zip(items, result.results, strict=True)]
        for worker in _workers_awaiting_claims(done):  # first, because their launches need another round trip
            owned.workers.polls.wake(worker)
        for item, op_result in zip(items, result.results, strict=True):
            owned.invalidate_reads(item.op, op_result)  # here, because a later command of the turn may fail
            if item.entry is not None:
                item.entry.answer(op_result)
        return done

    async def _replicate(self, command: ops.Command, items: Sequence[BatchItem]) -> Applied:
        """Propose a command, and announce it first if it takes long to apply."""
        propose = partial(self._node.propose, ops.encode(command), self._timing.propose_s, command.version)
        if not await is_long_batch(self._node, _caller_entries(items), command.now_ms):
            return await propose()
        async with self._node.long_work() as work:
            applied = await propose()
            work.entry_index = applied.index
        return applied


def _workers_awaiting_claims(done: Sequence[tuple[Op, OpResult]]) -> list[str]:
    """Return the worker of each claim that a poll must deliver. One that has its permit already came as an offer."""
    permits = (op.binding for op, result in done if type(op) is AdmitOp and result.kind == "granted")
    permitted = {(binding.run_id, binding.attempt) for binding in permits}
    return [op.worker for op, _ in done if type(op) is ClaimOp and (op.run_id, op.attempt) not in permitted]


def _commands(items: list[BatchItem]) -> list[list[BatchItem]]:
    """Divide a batch that has bulk operations into commands of `MAX_COMMAND_ROWS`, or of one larger operation.

    Editing many due schedules brings a plan for each. Other batches were sized by time, and stay whole.
    """
    if not any(item.entry is not None and item.entry.rows > 1 for item in items):
        return [items]
    commands, total = list[list[BatchItem]](), 0
    for item in items:
        rows = 1 if item.entry is None else item.entry.rows
        if not commands or total + rows > MAX_COMMAND_ROWS:
            commands.append([])
            total = 0
        commands[-1].append(item)
        total += rows
    return commands


def _supported_ops(items: Sequence[BatchItem], version: int) -> list[BatchItem]:
    """Return the operations that the cluster version supports; reject callers' others and drop the owner's."""
    if version == ops.VERSION:
        return list(items)
    supported = []
    for item in items:
        if (error := version_error(item.op, version)) is None:
            supported.append(item)
        else:
            _refuse(item, error)
    return supported


def version_error(op: Op, version: int) -> NotApplied | None:
    """Return the error for an operation that needs a later cluster version, or None."""
    is_supported = version == ops.VERSION or required_version(op) <= version
    return None if is_supported else NotApplied(NotAppliedReason.NOT_YET, _UPGRADING)


def _without_blocked_edits(items: list[BatchItem], unrecorded: set[str]) -> list[BatchItem]:
    """Reject edits of schedules whose due occurrences could not be recorded, and would be lost; return the rest."""
    if not unrecorded:
        return items
    blocked = [item for item in items if item.needs & unrecorded]
    answer_all(
        _caller_entries(blocked),
        NotApplied(NotAppliedReason.FAILED_TRIAL, "the schedule's due occurrences could not be recorded"),
    )
    return [item for item in items if not item.needs & unrecorded]


def _reject_or_quarantine(item: BatchItem, owned: OwnedEpoch, error: NotApplied) -> set[str]:
    """Reject a caller's failing operation or quarantine the owner's; return any schedule left unrecorded."""
    if item.entry is not None:
        _refuse(item, error)
        return set()
    subject = quarantine_key(item.op)
    if owned.quarantine.put(subject, owned.served.served_s):
        _log.error(
            "operation quarantined", op=subject[0], of=".".join(subject[1:]), for_s=QUARANTINE_S, fault=str(error)
        )
    return {item.op.schedule_id} if isinstance(item.op, Materialise) else set()


def _refuse(item: BatchItem, error: NotApplied) -> None:
    """Fail an operation. A worker gets a denial instead of an error, so the rest of its batch keeps its results."""
    if item.entry is not None:
        item.entry.answer(error if isinstance(item.op, ops.Change) else OpResult("denied", CANNOT_BE_APPLIED))


def _caller_entries(items: Iterable[BatchItem]) -> list[QueuedOp]:
    """Return the queued ops in a batch, leaving out the ops that the owner generated itself."""
    return [item.entry for item in items if item.entry is not None]


def _overtaken_error() -> NotApplied:
    """Build the NOT_LEADER error for callers whose command lost to another owner's."""
    return NotApplied(NotAppliedReason.NOT_LEADER, "another voter became the owner; this command was not applied")
