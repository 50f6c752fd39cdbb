"""Attempt numbers, which increase and are not reused, within the limit in `forced_backfill_base_number`.

Workers and remote engines identify a launch by its run ID and attempt number, so a reused number would give one
attempt two permits to launch. The stored attempts do not always show which numbers were used: a backup lacks later
attempts, and retention deletes (prunes) old runs. Such runs continue in a separate block of numbers.

The cluster's generation starts at 1, and grows with each restore from a backup.
"""

from collections.abc import Sequence
from typing import Final

from fencepost.runner.checkpoint.records import Attempt, Head, Run
from fencepost.worker.protocol import history

PER_GENERATION: Final = history.ATTEMPTS_PER_GENERATION
PER_FORCED_BACKFILL: Final = history.ATTEMPTS_PER_FORCED_BACKFILL
MAX_GENERATION: Final = (2**31 - 1) // PER_GENERATION
"""Attempt numbers must fit in 31 bits."""


def next_attempt_number(head: Head, run: Run, attempts: Sequence[Attempt]) -> int:
    """Return a run's next attempt number. A test keeps this equal to `tables.schema.NEXT_ATTEMPT`.

    That SQL proposes the number and this function checks it, so a difference would keep the run from starting.

    A run that is due after the last restore has lost no attempts, because none is claimed before its run is due. This
    rests on an assumption of the failure model: at a restore, the host's clock is not behind the lost cluster's time.
    A run that a wrong clock started early, and that the backup has, is finished or Unknown after the restore. Only a
    rerun starts it again, which skips the earlier generations' numbers through `reopened_after`.
    """
    due_ms = run.triggered_ms if run.scheduled_for_ms is None else run.scheduled_for_ms
    assert due_ms is not None, "a run is either scheduled or triggered"
    due_ms = min(due_ms, run.triggered_ms or due_ms)  # `shift` may have moved it earlier
    # A rerun or forced backfill skips numbers by setting `reopened_after`.
    highest_used = max(last_attempt_number(attempts), run.reopened_after)
    if head.restored_ms is not None and due_ms <= head.restored_ms:
        # The run may have had attempts that the backup lacks, under any number of an earlier generation.
        highest_used = max(highest_used, last_number_before(head.generation))
    return highest_used + 1


def forced_backfill_base_number(head: Head, forced_backfills: int) -> int:
    """Return the offset for the attempt numbers of a pruned run that a forced backfill creates again.

    It has the ID of the pruned run, whose attempts a worker's ledger or a remote engine may still remember.
    The numbers are new unless that run outgrew its block of 1,000 attempts, or the blocks have wrapped around.

    Args:
        forced_backfills: the schedule's count of such backfills, so that each gets another block.
    """
    # Block 0 belongs to the original run. The other 999 are used in rotation, because going beyond them would take
    # the next generation's numbers.
    spare_blocks = PER_GENERATION // PER_FORCED_BACKFILL - 1
    block = 1 + forced_backfills % spare_blocks
    return last_number_before(head.generation) + block * PER_FORCED_BACKFILL


def last_number_before(generation: int) -> int:
    """Return the highest number that earlier generations can have used. No run has `PER_GENERATION` attempts.

    The failure model assumes that a restore is given a higher generation than any earlier one, even one that the backup
    does not record. Otherwise two histories would share a block, and an attempt could get a second permit.
    """
    return (generation - 1) * PER_GENERATION


def last_attempt_number(attempts: Sequence[Attempt]) -> int:
    """Return the number of the last of `attempts`, which must be oldest first, or 0.

    Lost or pruned attempts may have had higher ones, so a new attempt needs `next_attempt_number`.
    """
    return attempts[-1].n if attempts else 0


def find_attempt(attempts: Sequence[Attempt], n: int) -> Attempt | None:
    """Return attempt `n`, or None. Numbers have gaps, so `n` is not an index."""
    for attempt in reversed(attempts):  # it is nearly always the newest
        if attempt.n == n:
            return attempt
    return None


def with_attempt(attempts: tuple[Attempt, ...], attempt: Attempt) -> tuple[Attempt, ...]:
    """Return `attempts` with a newer attempt appended, or with the one of the same number replaced.

    They stay oldest first, because the last one determines the run's state and its next number. A new attempt is always
    the newest, because its number comes from `next_attempt_number`.
    """
    newest = last_attempt_number(attempts)
    if attempt.n > newest:
        return (*attempts, attempt)
    if attempt.n == newest:  # the usual update, which needs no search
        return (*attempts[:-1], attempt)
    return tuple(attempt if stored.n == attempt.n else stored for stored in attempts)
