"""Attempt numbers, which increase and leave a gap after a restore.

A backup lacks later attempts, so affected runs continue in a range that no earlier generation used. No number is ever
permitted twice.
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

    A run due before a restore continues in the current generation's block, so no lost attempt's number is reused.
    """
    at_ms = run.triggered_ms if run.scheduled_for_ms is None else run.scheduled_for_ms
    assert at_ms is not None, "a run has an instant or was triggered at one"
    predates_restore = head.restored_ms is not None and at_ms <= head.restored_ms
    first = (head.generation - 1) * PER_GENERATION + 1 if predates_restore else 1
    return max(first, last_attempt_number(attempts) + 1, run.reopened_after + 1)


def forced_backfill_base_number(head: Head, forced_backfills: int) -> int:
    """Return the offset for the attempt numbers of a pruned run that a forced backfill creates again.

    It has the id of the pruned run, whose attempts a worker's ledger or a remote engine may still remember.
    """
    block = 1 + forced_backfills % (PER_GENERATION // PER_FORCED_BACKFILL - 1)
    return (head.generation - 1) * PER_GENERATION + block * PER_FORCED_BACKFILL


def last_attempt_number(attempts: Sequence[Attempt]) -> int:
    """Return the number of the last of `attempts`, which must be oldest first, or 0."""
    return attempts[-1].n if attempts else 0


def find_attempt(attempts: Sequence[Attempt], n: int) -> Attempt | None:
    """Return the attempt with a number, or None."""
    for attempt in reversed(attempts):
        if attempt.n == n:
            return attempt
    return None


def with_attempt(attempts: tuple[Attempt, ...], attempt: Attempt) -> tuple[Attempt, ...]:
    """Return the ordered `attempts` with the one of the same number replaced, or with a newer one appended."""
    newest = last_attempt_number(attempts)
    if attempt.n >= newest:  # nearly always
        return (*(attempts if attempt.n > newest else attempts[:-1]), attempt)
    return tuple(attempt if each.n == attempt.n else each for each in attempts)
