"""Syncs the log in each tick, and keeps a leader working while its own disk stalls (Raft thesis, 10.2.1).

A leader's messages promise nothing about its log, and it counts itself only up to its synced index. Its tick can
therefore end before a slow flush does: the flush is *detached*. Until the log catches up, neither database commits.
"""

import math
from collections.abc import Callable, Generator, Iterator
from typing import Final

import structlog

from fencepost.cluster.ports import Clock, Timing
from fencepost.cluster.raft.proposals import Proposals
from fencepost.cluster.raft.voter import Voter
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.disk_space import DiskSpace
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
        *,
        clock: Clock,
        timing: Timing,
        disk_space: DiskSpace,
    ) -> None:
        self._disk_space = disk_space
        self._log = log
        self._checkpoint = checkpoint
        self._voter = voter
        self._proposals = proposals
        self._now_s = clock.mono_s
        self._transfer_timeout_s = 2 * timing.raft_max_s
        self._patience_s = PATIENCE_S
        self._was_collected = False  # the last tick collected a detached flush
        # Each of these times is infinite while it does not apply.
        self._flush_began_s = math.inf  # the start of the flush that is detached now
        self._ahead_since_s = math.inf  # the start of the first in a series of detached flushes
        self._resign_at_s = math.inf  # when to give up the transfer of leadership

    @property
    def patience_s(self) -> float:
        """How long the tick must wait for the flush that it has just yielded, if that does not finish sooner."""
        return self._patience_s if self.may_detach else math.inf

    @property
    def may_detach(self) -> bool:
        """Whether this voter can work without its disk for a while."""
        # A follower's acknowledgement would count toward a commit before the entries were on its disk.
        if self._voter.role != "leader":
            return False
        # A single voter has no other disk on which to commit.
        if self._log.alone:
            return False
        # Every message carries the term. A voter that forgot it in a crash could vote in it again.
        return not self._log.term_or_vote_unsynced

    @property
    def needs_tick(self) -> bool:
        """Whether a detached flush has finished or failed, or the leader has yet to count what it synced."""
        if self._was_collected:
            return True
        detached = self._log.detached
        return detached is not None and detached.is_done

    @property
    def is_catching_up(self) -> bool:
        """Whether the tables cannot be saved until the log has synced their entries, and it has the space to do so."""
        return not self._checkpoint.may_commit and not self._disk_space.full

    def deadlines(self) -> tuple[float, ...]:
        """Return when to begin a transfer of leadership, and when to give it up."""
        now_s = self._now_s()
        transfer_at_s = self._flush_began_s + TRANSFER_AFTER_S
        # A transfer can become due between ticks, when responses show that the followers can commit alone.
        if self._should_begin_transfer(now_s):
            transfer_at_s = now_s
        return transfer_at_s, self._resign_at_s

    def before_tick(self) -> None:
        """Bound how far a leader gets ahead of its disk, and give up leadership after a long stall."""
        now_s = self._now_s()
        self._was_collected = False

        # On a disk that is always slow, new entries would keep a flush detached, and the tables would never be saved.
        is_far_ahead = now_s >= self._ahead_since_s + MAX_AHEAD_S or self._checkpoint.unsaved_bytes >= MAX_AHEAD_BYTES
        self._proposals.paused = self._log.detached is not None and is_far_ahead

        if self._voter.role != "leader":
            self._resign_at_s = math.inf
        elif now_s >= self._resign_at_s:
            # A leader refuses proposals during a transfer, so one that never finished would stop the cluster.
            self._voter.resign()
        elif self._should_begin_transfer(now_s):
            why = f"a sync has not finished after {TRANSFER_AFTER_S:g} s; if this recurs, check the disk"
            _log.warning("disk stalled; transferring leadership", why=why)
            self._voter.leader_transfer.begin()
            self._resign_at_s = now_s + self._transfer_timeout_s

    def _should_begin_transfer(self, now_s: float) -> bool:
        """Whether the stall is long, the followers commit without this disk, and no transfer has begun."""
        if self._resign_at_s != math.inf:
            return False
        if now_s < self._flush_began_s + TRANSFER_AFTER_S:
            return False
        # A flush has just finished, so the stall may be over.
        if self.needs_tick:
            return False
        # Followers that cannot commit alone could not elect a successor either.
        return self._log.commit_index > self._log.synced_index

    def run_job(self, job: DiskJob, patience_s: float = PATIENCE_S) -> Generator[DiskJob, None, bool]:
        """Yield a leader's job at the start of a tick; return whether it finished, or else detach it like a flush."""
        assert self._log.detached is None, "the flush thread is busy"
        began_s = self._now_s()
        self._patience_s = patience_s
        yield job
        self._patience_s = PATIENCE_S
        if job.is_done:
            job.raise_if_failed()
            return True
        self._log.detached = job
        # The log is not written until the job finishes, so saved tables could get ahead of it.
        self._checkpoint.may_commit = False
        self._flush_began_s = began_s
        self._ahead_since_s = began_s
        return False

    def sync(self, may_write: Callable[[], bool]) -> Iterator[DiskJob]:
        """Write the log's changes and yield their flush, after any detached one; see `Replica.step`.

        If the disk fills during a detached flush, the changes made meanwhile stay in memory until `may_write`.
        """
        detached = self._log.detached
        if detached is not None:
            if not detached.is_done:
                if self.may_detach:
                    return
                # This voter was deposed, so its messages now promise durability and must wait. Its callers need not.
                self._proposals.deliver_outcomes()
                yield detached
                self._disk_space.recheck()  # the wait may have been long
            self._log.collect_detached()
            # The synced entries may complete a majority. Without another tick, they would wait for the next event.
            self._was_collected = True
        self._flush_began_s = math.inf

        if may_write() and self._log.write():
            yield from self._flush()

        # After a crash, tables that were saved ahead of the log would keep this voter from starting.
        has_caught_up = not self._log.is_ahead_of_disk
        self._checkpoint.may_commit = has_caught_up
        if has_caught_up:
            self._ahead_since_s = math.inf

    def _flush(self) -> Iterator[DiskJob]:
        """Yield the flush of what was just written, and detach it if the tick resumes before it has finished."""
        flush = self._log.prepare_flush()
        began_s = self._now_s()
        yield flush
        if flush.is_done:
            flush.raise_if_failed()
            self._log.mark_flushed()
            return
        assert self.may_detach, "the tick was resumed before its flush had finished"
        self._log.detach(flush)
        self._flush_began_s = began_s
        self._ahead_since_s = min(self._ahead_since_s, began_s)
