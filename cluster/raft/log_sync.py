"""Syncs the log in each tick, and keeps a leader working while its own disk stalls (Raft thesis, 10.2.1).

A leader's messages promise nothing about its log, and it counts itself only up to its synced index. Its tick can
therefore end before a slow flush does: the flush is *detached*. Until the log catches up, neither database commits.
"""

import math
from collections.abc import Generator, Iterator
from typing import Final

import structlog

from fencepost.cluster.ports import Clock, Timing
from fencepost.cluster.raft.proposals import Proposals
from fencepost.cluster.raft.voter import Voter
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.log_flush import DiskJob
from fencepost.cluster.storage.raft_db import LogStore

PATIENCE_S: Final = 0.05
"""How long a leader's tick waits for its flush before detaching it."""
TRANSFER_AFTER_S: Final = 2.0
"""A leader transfers leadership once a single flush has taken this long."""
MAX_AHEAD_S: Final = 2.0
MAX_AHEAD_BYTES: Final = 4 << 20  # twice the size at which checkpoint.db is normally saved
"""A leader that has been ahead of its disk for this long, or has this much unsaved, appends nothing until it syncs."""

_log = structlog.get_logger("cluster.storage")


class LogSync:
    """The part of a tick that makes the log durable."""

    def __init__(
        self,
        log: LogStore,
        checkpoint: CheckpointStore,
        voter: Voter,
        proposals: Proposals,
        clock: Clock,
        timing: Timing,
    ) -> None:
        self._log, self._checkpoint, self._voter, self._proposals = log, checkpoint, voter, proposals
        self._now_s, self._transfer_s = clock.mono_s, 2 * timing.raft_max_s
        self._ahead_since_s = self._flush_began_s = self._resign_at_s = math.inf
        self._was_collected, self._patience_s = False, PATIENCE_S

    @property
    def patience_s(self) -> float:
        """How long the tick must wait for the flush that it has just yielded, if that does not finish sooner."""
        return self._patience_s if self.may_detach else math.inf

    @property
    def may_detach(self) -> bool:
        """Whether this voter can work without its disk for a while."""
        return self._voter.role == "leader" and not self._log.alone and not self._log.term_or_vote_unsynced

    @property
    def needs_tick(self) -> bool:
        """Whether a detached flush has finished or failed, or the leader has yet to count what it synced."""
        return self._was_collected or (self._log.detached is not None and self._log.detached.is_done)

    @property
    def is_ahead_of_disk(self) -> bool:
        """Whether the tables may hold entries that the log has not synced, so that they cannot be saved."""
        return not self._checkpoint.may_commit

    def deadlines(self) -> tuple[float, ...]:
        """Return when to begin a transfer of leadership, and when to give it up."""
        now_s = self._now_s()
        # A transfer can become due between ticks, when responses show that the followers can commit alone.
        is_due = self._resign_at_s == math.inf and self._should_transfer(now_s)
        return now_s if is_due else self._flush_began_s + TRANSFER_AFTER_S, self._resign_at_s

    def before_tick(self) -> None:
        """Bound how far a leader gets ahead of its disk, and give up leadership after a long stall."""
        now_s, voter, self._was_collected = self._now_s(), self._voter, False
        is_far_ahead = now_s >= self._ahead_since_s + MAX_AHEAD_S or self._checkpoint.unsaved_bytes >= MAX_AHEAD_BYTES
        self._proposals.paused = self._log.detached is not None and is_far_ahead
        if voter.role != "leader":
            self._resign_at_s = math.inf
        elif now_s >= self._resign_at_s:
            voter.resign()
        elif self._resign_at_s == math.inf and self._should_transfer(now_s):
            why = f"a sync has not finished after {TRANSFER_AFTER_S:g} s; if this recurs, check the disk"
            _log.warning("disk stalled; transferring leadership", why=why)
            voter.leader_transfer.begin()
            self._resign_at_s = now_s + self._transfer_s

    def _should_transfer(self, now_s: float) -> bool:
        """Whether the stall is long and the followers commit without this disk.

        Followers that cannot commit alone could not elect a successor either.
        """
        is_long = now_s >= self._flush_began_s + TRANSFER_AFTER_S and not self.needs_tick
        return is_long and self._log.commit_index > self._log.synced_index

    def run_job(self, job: DiskJob, patience_s: float = PATIENCE_S) -> Generator[DiskJob, None, bool]:
        """Yield a leader's job at the start of a tick; return whether it finished, or else detach it like a flush."""
        assert self._log.detached is None, "the flush thread is busy"
        began_s, self._patience_s = self._now_s(), patience_s
        yield job
        self._patience_s = PATIENCE_S
        if job.is_done:
            job.raise_if_failed()
            return True
        self._log.detached, self._checkpoint.may_commit = job, False
        self._flush_began_s = self._ahead_since_s = began_s
        return False

    def sync(self, *, is_full: bool) -> Iterator[DiskJob]:
        """Write the log's changes and yield their flush, after any detached one; see `Replica.step`.

        On a full disk, only entries that were held back by a detached flush are written, into the reserve.
        """
        log, detached = self._log, self._log.detached
        if detached is not None:
            if not detached.is_done:
                if self.may_detach:
                    return
                self._proposals.deliver_outcomes()  # a deposed leader's callers need not wait for its disk
                yield detached
            log.collect_detached()
            self._was_collected = True
        self._flush_began_s = math.inf
        if (not is_full or detached is not None) and log.write():
            flush, began_s = log.prepare_flush(), self._now_s()
            yield flush
            if flush.is_done:
                flush.raise_if_failed()
                log.mark_flushed()
            else:
                assert self.may_detach, "the tick was resumed before its flush had finished"
                log.detach(flush)
                self._flush_began_s, self._ahead_since_s = began_s, min(self._ahead_since_s, began_s)
        self._checkpoint.may_commit = log.detached is None
        if log.detached is None:
            self._ahead_since_s = math.inf
