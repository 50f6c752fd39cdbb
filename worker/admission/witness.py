"""Keeps the ledger's record of the cluster's history, and stops launches when a poll reply contradicts it."""

from collections.abc import Sequence
from typing import Final

from fencepost.log import LogThrottle, get_logger
from fencepost.worker.admission.client import Admission, RequestFailed
from fencepost.worker.ledger.compact import consumed_binding
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import contradicts, follows
from fencepost.worker.ledger.row import LedgerRow, RowState
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import MAX_ITEMS, VERSION, Claim, PermitRequest, Permits, PollReply
from fencepost.worker.protocol.history import ROLLBACK_RECOVERY, RollbackProof
from fencepost.worker.protocol.kinds import TARGET_KINDS

_log = get_logger("worker.polling")
REPEAT_S: Final = 60.0
"""The interval between log lines about a lasting problem."""
DEPOSED_S: Final = 15.0
"""A deposed owner stops answering well within this time."""
_STAYS_WITH_WORKER: Final = frozenset(kind for kind, row in TARGET_KINDS.items() if not row.runs_elsewhere)


class Witness:
    """Checks poll replies against the ledger."""

    def __init__(self, ledger: Ledger, admission: Admission, incarnation: Incarnation, clock: Clock) -> None:
        self._ledger, self._admission, self._incarnation, self._clock = ledger, admission, incarnation, clock
        self._behind_since_s: float | None = None
        self._log_throttle = LogThrottle(REPEAT_S)

    @property
    def is_stopped(self) -> bool:
        """Whether a rollback is known, so that only notifications may launch until a restore."""
        return self._ledger.witnessed.proof is not None

    def on_stale_reply(self, reply: PollReply) -> None:
        """Log owners that stay behind."""
        mono_s = self._clock.mono_s()
        if self._behind_since_s is None:
            self._behind_since_s = mono_s
        if mono_s - self._behind_since_s >= DEPOSED_S and self._log_throttle.allows(mono_s):
            _log.error(
                "the owner is behind this worker, which ignores its replies",
                owner=reply.owner,
                epoch=reply.epoch,
                worker_epoch=self._ledger.witnessed.epoch,
                fix=f"if a voter was reverted, {ROLLBACK_RECOVERY}",
            )

    async def admit_claims(self, reply: PollReply, claims: Sequence[Claim]) -> list[Claim]:
        """Record a current owner's reply, and return those of its `claims` that may be reserved."""
        self._behind_since_s = None
        if reply.rollback:
            self._ledger.record_rollback(RollbackProof("reported"))
        claimed = {} if self.is_stopped else {claim.binding.run_id: claim.binding for claim in claims}
        consumed = [row for row in self._ledger.rows_of_runs(claimed) if row.token is not None]
        for row in consumed:
            binding = claimed[row.binding.run_id]
            if contradicts(binding, consumed_binding(row, binding), reply.epoch):
                self._ledger.record_rollback(RollbackProof("claim", binding.run_id, binding.attempt))
        repeated = [row for row in consumed if follows(claimed[row.binding.run_id], row.binding) and _may_be_done(row)]
        unverified = await self._verify_permits(repeated) if repeated and not self.is_stopped else ()
        self._ledger.record_position(epoch=reply.epoch, mark=reply.mark)
        if not claims:  # otherwise it shares the commit of their reservations
            self._ledger.store_witnessed()
        allowed = (claim for claim in claims if claim.binding.is_notification or not self.is_stopped)
        return [claim for claim in allowed if claim.binding.run_id not in unverified]

    async def _verify_permits(self, rows: Sequence[LedgerRow]) -> set[str]:
        """Check that the cluster remembers these consumed permits, as it does after a deliberate rerun.

        Their attempts are closed, so repeating the requests changes nothing, and every release answers them.
        Returns the runs whose claims must wait for the next poll.
        """
        asked, lineage = rows[:MAX_ITEMS], self._incarnation.lineage
        requests = [PermitRequest(row.binding, row.reservation) for row in asked]
        message = Permits(VERSION, self._incarnation.next_number(), requests, lineage.cluster_id, lineage.generation)
        try:
            answers = await self._admission.permits(message)
        except RequestFailed:
            return {row.binding.run_id for row in rows}
        for row, answer in zip(asked, answers, strict=True):
            if answer.kind == "denied" and _proves_lost_permit(row, answer.reason):
                self._ledger.record_rollback(RollbackProof("claim", row.binding.run_id, row.binding.attempt))
        return set()

    def log_if_stopped(self) -> None:
        """Log a known rollback, at most every `REPEAT_S`."""
        if (proof := self._ledger.witnessed.proof) is not None and self._log_throttle.allows(self._clock.mono_s()):
            _log.error(
                "rollback detected: the voters have lost history, and this worker starts no work",
                evidence=proof.kind,
                run_id=proof.run_id or None,
                fix=ROLLBACK_RECOVERY,
            )


def _may_be_done(row: LedgerRow) -> bool:
    """Return whether a consumed attempt did anything but fail."""
    return row.state is not RowState.ENDED or row.outcome is None or row.outcome.succeeded


def _proves_lost_permit(row: LedgerRow, denial: str | None) -> bool:
    """Return whether the denial of a repeated request proves that the cluster has lost a permit that this row consumed.

    The cluster then has the attempt as fenced, or as another worker's although its kind cannot be adopted.
    """
    return denial == "fenced" or (denial == "worker_differs" and row.kind in _STAYS_WITH_WORKER)
