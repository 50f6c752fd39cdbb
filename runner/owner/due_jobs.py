"""Finds the one-off jobs that a turn starts and prunes."""

import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from fencepost.runner.checkpoint.ops.job_ops import PruneJobs, StartJobs
from fencepost.runner.checkpoint.tables import jobs

MAX_STARTED: Final = 100
MAX_PRUNED: Final = 50
"""Jobs per turn: about 10 ms on each voter."""


@dataclass(frozen=True, slots=True)
class DueJobs:
    """A turn's work on jobs.

    Attributes:
        next_ms: the earliest due time of a Scheduled job.
    """

    start: StartJobs | None = None
    prune: PruneJobs | None = None
    next_ms: int | None = None

    def ops(self, *, may_start: bool, may_prune: bool) -> Iterator[StartJobs | PruneJobs]:
        """Yield the prepared operations to start due one-off jobs and to prune expired ones, each only if allowed."""
        if may_start and self.start is not None:
            yield self.start
        if may_prune and self.prune is not None:
            yield self.prune


def find_due_jobs(db: sqlite3.Connection, now_ms: int, expired_ms: int) -> DueJobs:
    """Build the ops to start one-off jobs due by `now_ms` and prune those expired by `expired_ms`, where needed.

    They are capped at `MAX_STARTED` and `MAX_PRUNED` jobs. The result also has the earliest job's due time.
    This takes one query if none is due.
    """
    next_ms, check_ms = jobs.next_times(db)
    is_due = next_ms is not None and next_ms <= now_ms
    return DueJobs(
        StartJobs(tuple(jobs.due_fairly(db, now_ms, MAX_STARTED))) if is_due else None,
        PruneJobs(expired_ms, MAX_PRUNED) if check_ms is not None and check_ms <= expired_ms else None,
        next_ms,
    )
