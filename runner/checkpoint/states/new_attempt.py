"""Creates attempts from claims, and placeholders after a restore."""

from typing import Final

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt_commands import Claim, Restore

RESTORED: Final = "restored"


def claimed_attempt(claim: Claim, now_ms: int) -> Attempt:
    """Return a new attempt in state Claimed."""
    return Attempt(
        run_id=claim.run_id,
        n=claim.n,
        state=AttemptState.CLAIMED,
        authority=claim.pool,
        digest=claim.digest,
        generation=claim.generation,
        claimed_ms=now_ms,
        namespace=claim.namespace,
        worker=claim.worker,
        incarnation=claim.incarnation,
        ledger=claim.ledger,
        owner=claim.owner,
        epoch=claim.epoch,
        timeout_ms=claim.timeout_ms,
        kind=claim.kind,
        exempt=claim.exempt or None,
        host=claim.host,
    )


def restore_placeholder(restore: Restore, now_ms: int) -> Attempt:
    """Return an Unknown placeholder for a launch that may have happened after the backup."""
    return Attempt(
        run_id=restore.run_id,
        n=restore.n,
        state=AttemptState.UNKNOWN,
        authority=restore.pool,
        digest=restore.digest,
        generation=restore.generation,
        claimed_ms=now_ms,
        reason=RESTORED,
    )
