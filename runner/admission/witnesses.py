"""Detects that the voters were rolled back to old data, such as a VM snapshot, and halts the cluster.

Such voters would permit finished work again, and cannot notice the loss themselves. So the workers are witnesses:

1. The owner's replies carry a mark: its epoch and fencing token, signed with a secret of the voters.
2. A worker keeps the latest position that it has seen, and presents it with every poll.
3. A position ahead of the owner's shows a rollback, unless the owner's own view is merely out of date.

`lineage.find_rollback` compares the positions. This module rules out an outdated view, and acts on the result.
"""

import asyncio
from collections.abc import Callable, Sequence

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.http.auth import Principal
from fencepost.log import get_logger
from fencepost.runner.admission.lineage import find_rollback, is_authentic, sign_mark
from fencepost.runner.checkpoint.ops.attempt_ops import RecordRollback
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import fencing_token
from fencepost.runner.owner.epoch_history import RollbackEvidence, RollbackReport
from fencepost.runner.owner.owned_epoch import OwnedEpoch
from fencepost.runner.ports import Node
from fencepost.runner.runner import Runner
from fencepost.runner.settings import Timing
from fencepost.worker.protocol import Poll
from fencepost.worker.protocol.history import ROLLBACK_RECOVERY, HistoryMark, Witnessed

_log = get_logger("runner.admission")


class Witnesses:
    """Signs positions in the history for workers to keep, and reviews the ones that they present."""

    def __init__(self, runner: Runner, node: Node, timing: Timing, keys: Callable[[], Sequence[bytes]]) -> None:
        """`keys` returns the current secrets of the voters. The first signs, and any verifies."""
        self._runner = runner
        self._node = node
        self._timing = timing
        self._keys = keys

    def sign(self, owned: OwnedEpoch, token: int) -> HistoryMark | None:
        """Return the mark for a token that was committed during or before this epoch; None without a key."""
        owned.history.token = max(owned.history.token, token)
        keys = self._keys()
        return sign_mark(keys[0], owned.history, token) if keys else None

    async def review(self, owned: OwnedEpoch, principal: Principal, poll: Poll) -> RollbackReport | None:
        """Return the rollback that a poll reveals, if any, after halting the cluster if the evidence is trusted.

        Raises:
            NotApplied, OutcomeUnknown: this voter may have been deposed, so its being behind proves nothing.
        """
        history = owned.history
        if poll.generation != history.inherited.generation:
            return None  # a restore drops history on purpose, and starts a new generation
        if poll.witnessed is None:
            return None
        report = await self._find_confirmed_rollback(owned, principal.name, poll.witnessed)
        if report is None:
            return None
        # A worker could invent unsigned evidence. One that serves only some work must not be able to halt the rest.
        is_unrestricted = principal.pools is None and principal.namespaces is None
        is_trusted = report.evidence.is_signed or is_unrestricted
        if is_trusted and not history.is_halted:
            await self._runner.submit(RecordRollback(principal.name, report.evidence.kind))
            note_halt(owned)
        return report

    async def _find_confirmed_rollback(self, owned: OwnedEpoch, worker: str, seen: Witnessed) -> RollbackReport | None:
        """Compare a worker's position with memory, then with the tables, and then with the tables after a barrier.

        Each step costs more, and is taken only while the worker still seems to be ahead.
        """
        evidence = self._find_evidence(owned, seen)
        if evidence is not None and seen.token > owned.history.token:
            await self._refresh_token(owned)  # the token in memory can lag behind the tables
            evidence = self._find_evidence(owned, seen)
        if evidence is None:
            return None

        earlier_report = owned.history.reports.get(worker)
        if earlier_report is not None and earlier_report.evidence == evidence:
            return earlier_report  # every poll repeats the evidence, and one barrier is enough

        await self._confirm_ownership(owned)  # a deposed owner is behind its workers too
        evidence = self._find_evidence(owned, seen)
        if evidence is None:
            return None
        if earlier_report is None:
            _log_report(owned, worker, seen, evidence)
        return RollbackReport(evidence, owned.now_ms)

    def _find_evidence(self, owned: OwnedEpoch, seen: Witnessed) -> RollbackEvidence | None:
        """Compare a worker's position with the one last known to this owner."""
        return find_rollback(owned.history, seen, lambda mark: is_authentic(self._keys(), owned.history, mark))

    async def _confirm_ownership(self, owned: OwnedEpoch) -> None:
        """Commit a barrier. If the tables then lack something that a worker saw before its poll, it was lost."""
        try:
            async with asyncio.timeout(self._timing.propose_s):
                await self._node.barrier()
        except TimeoutError:
            raise NotApplied(NotAppliedReason.NOT_LEADER, "this voter cannot confirm that it is the owner") from None
        await self._refresh_token(owned)

    async def _refresh_token(self, owned: OwnedEpoch) -> None:
        """Update the epoch's token from the tables; raise `NotApplied` if they show another epoch."""
        head = await self._node.read(queries.head)
        if head.epoch != owned.epoch:
            raise NotApplied(NotAppliedReason.NOT_LEADER, "another voter became the owner")
        owned.history.token = max(owned.history.token, fencing_token(head.generation, head.token_counter))


def note_halt(owned: OwnedEpoch) -> None:
    """Remember that a rollback has halted the cluster, log it once per epoch, and answer the held polls."""
    if not owned.history.is_halted:
        owned.history.is_halted = True
        _log.error("rollback detected: the voters have lost history, and no work starts", fix=ROLLBACK_RECOVERY)
        for contact in owned.workers:
            owned.workers.polls.wake(contact.worker, answer=True)


def _log_report(owned: OwnedEpoch, worker: str, seen: Witnessed, evidence: RollbackEvidence) -> None:
    _log.error(
        "a worker reports a rollback, and gets no more work",
        worker=worker,
        evidence=evidence.kind,
        authenticated=evidence.is_signed,
        worker_epoch=seen.epoch,
        epoch=owned.epoch,
        worker_token=seen.token,
        token=owned.history.token,
        run_id=None if seen.proof is None else seen.proof.run_id,
        fix=f"if a voter was reverted, {ROLLBACK_RECOVERY}",
    )
