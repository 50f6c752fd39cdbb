"""Log compaction policy, and limits for compaction and snapshots."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.cluster.entry import Entry
from fencepost.cluster.messages import MAX_PIECE_BYTES


@dataclass(frozen=True, slots=True)
class Bounds:
    """Compaction and snapshot limits.

    Attributes:
        wal_bytes: WAL size that triggers a WAL checkpoint.
        every_entries: number of applied entries that also triggers one for checkpoint.db.
        keep_entries: maximum compactable entries retained for lagging voters.
        keep_bytes: maximum total size of those entries.
        piece_bytes: snapshot chunk size.
        window_pieces: chunks in flight per voter.
        stall_s: a transfer aborts after this long without progress. It is also the initial backoff, which then doubles.
        resume_s: replaces `stall_s` while the link is down. Its copy and log entries are kept meanwhile.
        verify_bytes_per_s: the slowest rate at which a voter may verify, sync and install a received snapshot.
        spare_bytes: free pages that checkpoint.db always keeps for reuse.
    """

    wal_bytes: int = 8 << 20
    every_entries: int = 8192
    keep_entries: int = 8192
    keep_bytes: int = 16 << 20
    piece_bytes: int = MAX_PIECE_BYTES
    window_pieces: int = 4
    stall_s: float = 10.0
    resume_s: float = 60.0
    verify_bytes_per_s: int = 10 << 20
    spare_bytes: int = 4 << 20


DEFAULT_BOUNDS: Final = Bounds()


def has_excess_free_pages(file_bytes: int, free_bytes: int, bounds: Bounds) -> bool:
    """Return whether checkpoint.db should shrink. It keeps a tenth of its size, which ordinary churn soon reuses."""
    return free_bytes > max(bounds.spare_bytes, file_bytes // 10)


def first_index_to_keep(entries: Sequence[Entry], limit: int, bounds: Bounds) -> int:
    """Return the log's first index after compaction.

    Up to `bounds.keep_entries` entries and `bounds.keep_bytes` before `limit` also stay, for lagging followers.

    Args:
        limit: later entries must stay, because they are not durable in checkpoint.db or a snapshot transfer needs them.
    """
    first = entries[0].index
    kept_bytes = 0
    for index in range(limit, max(first, limit - bounds.keep_entries), -1):
        kept_bytes += len(entries[index - first].command)
        if kept_bytes > bounds.keep_bytes:
            return index
    return max(first, limit - bounds.keep_entries)
