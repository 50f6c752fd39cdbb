"""Compares what workers have witnessed with the cluster's history, and acts on a rollback."""

import asyncio
from collections.abc import Callable, Sequence

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.http.auth import Principal
from fencepost.log import get_logger
from fencepost.runner.admission.lineage import find_rollback, is_authentic, sign_mark
from fencepost.runner.checkpoint.ops.attempt_ops import RecordRollback
from fencepost.runner.checkpoint.ops.features import Feature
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
        self._runner, self._node, self._timing, self._keys = runner, node, timing, keys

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
        history, seen = owned.history, poll.witnessed or Witnessed(poll.epoch)  # all that a worker before 0.4 knows
        if poll.generation != history.inherited.generation:
            return None
        if self._find(owned, seen) is not None and seen.token > history.token:
            await self._read_token(owned)
        if (evidence := self._find(owned, seen)) is None:
            return None
        report = history.reports.get(principal.name)
        if report is None or report.evidence != evidence:
            await self._confirm_ownership(owned)
            if (evidence := self._find(owned, seen)) is None:
                return None
            if report is None:
                _log_report(owned, principal.name, seen, evidence)
            report = RollbackReport(evidence, owned.now_ms)
        is_trusted = evidence.is_signed or (principal.pools is None and principal.namespaces is None)
        if is_trusted and not history.is_halted and Feature.ROLLBACK_HALT.is_in(self._node.cluster_version):
            await self._runner.submit(RecordRollback(principal.name, evidence.kind))
            note_halt(owned)
        return report

    def _find(self, owned: OwnedEpoch, seen: Witnessed) -> RollbackEvidence | None:
        """Compare a worker's position with the one last known to this owner."""
        return find_rollback(owned.history, seen, lambda mark: is_authentic(self._keys(), owned.history, mark))

    async def _confirm_ownership(self, owned: OwnedEpoch) -> None:
        """Commit a barrier. The tables then contain everything that a worker saw before its poll, unless that is lost."""
        try:
            async with asyncio.timeout(self._timing.propose_s):
                await self._node.barrier()
        except TimeoutError:
            raise NotApplied(NotAppliedReason.NOT_LEADER, "this voter cannot confirm that it is the owner") from None
        await self._read_token(owned)

    async def _read_token(self, owned: OwnedEpoch) -> None:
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
