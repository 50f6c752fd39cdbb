"""The two ways in which an attempt is created: by a claim, or as a placeholder after a restore.

Neither has a permit, the right to launch. `attempt.step` grants one only to an attempt that is Claimed.
"""

from typing import Final

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt_commands import Claim, Restore

RESTORED: Final = "restored"
"""Reason of an attempt whose outcome is unknown because the cluster was restored from a backup."""


def claimed_attempt(claim: Claim, now_ms: int) -> Attempt:
    """Return a new attempt in state Claimed. The caller discards it if a guard denies the claim.

    It records the worker process, its ledger (the worker's durable record of attempts) and a digest of the work to
    launch. A permit request must match them all, so no other process can launch the attempt.
    """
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
        # Exempt from the pool's limit. Never False: queries test for NULL, and voters compare digests of their rows.
        exempt=True if claim.exempt else None,
        host=claim.host,
        worker_pod=claim.worker_pod,
    )


def restore_placeholder(restore: Restore, now_ms: int) -> Attempt:
    """Return an Unknown placeholder for a launch that may have happened after the backup.

    An Unknown attempt is never retried, so the run waits for an operator. The placeholder names no worker, because any
    worker may have launched the run.

    Each Pending run gets one, unless it sends a webhook. It has the generation from before the restore, so no report
    can finish it and no worker can adopt it. Its `kind` is always `command`, and its `namespace` is empty.
    """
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
