"""Schedules applying committed entries: immediately on the leader, deferred and batched on followers.

No caller waits for a follower's tables, and batches are cheaper. A follower catches up immediately when it serves a
read or may have to lead.
"""

from collections.abc import Callable, Iterable
from typing import Final

from fencepost.cluster.entry import NO_OP, REGULAR, Entry
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.raft_db import LogStore

MAX_ENTRIES_PER_TICK: Final = 256
MAX_BYTES_PER_TICK: Final = 32 << 10
"""About 10 ms of work, since a tick delays heartbeats. The entry that reaches the limit is still applied."""
MAX_TICK_S: Final = 0.02
"""A tick also stops applying after this long, because a short entry can write many rows."""

MAX_DEFERRED_S: Final = 2.0
MAX_DEFERRED_ENTRIES: Final = 2000
MAX_DEFERRED_BYTES: Final = MAX_BYTES_PER_TICK
"""A follower defers at most one tick's work.

Under load it therefore applies each command while the leader prepares the next, and is idle when that one arrives.
Working off a larger backlog would delay its acknowledgements, and with them every commit.
"""


class ApplyScheduler:
    """Decides which committed entries to apply in each tick."""

    def __init__(
        self,
        log: LogStore,
        checkpoint: CheckpointStore,
        now_s: Callable[[], float],
        deferral_factor: float = 1.0,
        *,
        alone: bool = False,
    ) -> None:
        """Set this voter's deferral limits.

        Args:
            now_s: monotonic clock.
            deferral_factor: the fraction of `MAX_DEFERRED_S` and `MAX_DEFERRED_BYTES` to use. It differs between voters, so that
                they rarely apply at the same time and one can always acknowledge promptly.
            alone: this is a single-voter cluster.
        """
        self._log, self._checkpoint, self._now_s = log, checkpoint, now_s
        self._max_deferred_s, self._max_deferred_bytes = (
            deferral_factor * MAX_DEFERRED_S,
            deferral_factor * MAX_DEFERRED_BYTES,
        )
        self._counted_index, self._backlog_bytes, self._since_s = 0, 0, 0.0
        self._read_index, self._alone = 0, alone
        self._yielded = False

    def entries_to_apply(self, *, follows: bool) -> Iterable[Entry]:
        """Return this tick's committed entries to apply; a follower may defer them.

        Rolls back a speculatively applied batch if only part of it is committed.
        """
        committed = self._apply_limit
        applied, tried = self._checkpoint.applied_index, self._checkpoint.entries_in_trial
        if tried and applied < committed < applied + tried:
            self._checkpoint.roll_back_trial()  # apply the committed prefix alone; committing the rest may depend on it
        elif tried:
            return self._log.entries_after(applied, committed - applied)  # the batch and any trailing no-ops, or none
        if self._checkpoint.idle_requested:
            return ()
        if not self.must_apply_now(follows=follows) or self._yields_to_ack(follows=follows):
            return ()
        return self._next_batch(applied, committed)

    def _yields_to_ack(self, *, follows: bool) -> bool:
        """Decide and record whether a follower skips applying to acknowledge entries first; never twice in a row."""
        self._yielded = follows and not self._yielded and self._log.last_index > self._log.synced_index
        return self._yielded

    def must_apply_now(self, *, follows: bool) -> bool:
        """Return whether a committed entry must be applied now, updating a follower's backlog counters.

        Only a follower may defer: a small, recent backlog of commands and no-ops that no read is waiting for.
        """
        applied, committed = self._checkpoint.applied_index, self._apply_limit
        if committed <= applied:
            return False
        return not follows or applied < self._read_index or not self._may_defer(applied, committed)

    @property
    def due_mono_s(self) -> float:
        """When deferred entries must be applied; infinity if there are none."""
        waits = self._checkpoint.applied_index < self._apply_limit
        return self._since_s + self._max_deferred_s if waits else float("inf")

    def catch_up(self) -> int:
        """Stop deferring the entries committed so far, for a reader; return the last one's index."""
        self._read_index = self._apply_limit
        return self._read_index

    @property
    def _apply_limit(self) -> int:
        """The last committed, synced index; the applied index while corrupt tables await a peer's snapshot.

        A leader with a detached flush also applies what only its followers have synced.
        """
        if self._log.corruption is not None and not self._alone:
            return self._checkpoint.applied_index
        if self._log.detached is not None:
            return self._log.commit_index
        return min(self._log.commit_index, self._log.synced_index)

    def _may_defer(self, applied: int, committed: int) -> bool:
        """Add newly committed entries to the backlog counters; return whether it is within all deferral limits.

        Cluster entries other than no-ops are never deferred, because voting rights depend on them.
        """
        if self._counted_index <= applied:
            self._counted_index, self._backlog_bytes, self._since_s = applied, 0, self._now_s()
        for entry in self._log.entries_after(self._counted_index, committed - self._counted_index):
            is_deferrable = entry.command[:1] == REGULAR or entry.command == NO_OP
            self._backlog_bytes += len(entry.command) if is_deferrable else MAX_DEFERRED_BYTES
            self._counted_index = entry.index
        is_small = committed - applied < MAX_DEFERRED_ENTRIES and self._backlog_bytes < self._max_deferred_bytes
        return is_small and self._now_s() < self._since_s + self._max_deferred_s

    def _next_batch(self, applied: int, committed: int) -> Iterable[Entry]:
        """Yield entries after `applied` up to `committed`, capped by count, bytes and time to keep the tick short."""
        size, until_s = 0, self._now_s() + MAX_TICK_S
        for entry in self._log.entries_after(applied, min(MAX_ENTRIES_PER_TICK, committed - applied)):
            yield entry
            size += len(entry.command)
            if size >= MAX_BYTES_PER_TICK or self._now_s() >= until_s:
                return
