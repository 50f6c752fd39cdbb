"""A follower's AppendEntries logic as a pure function (Raft, figure 2, receiver steps 2 to 5).

PySyncObj truncates after `prev_index` even where the logs match, which drops acknowledged entries. Here a follower
truncates only on a term conflict above its commit index, and acknowledges only the matched prefix.
"""

from dataclasses import dataclass

from fencepost.cluster.entry import Entry
from fencepost.cluster.errors import FailStop
from fencepost.cluster.messages import Append, Conflict
from fencepost.cluster.storage.raft_db import LogStore


@dataclass(frozen=True, slots=True)
class Accepted:
    """How to update the log with a batch whose previous entry matches.

    Attributes:
        truncate_from: the first conflicting index, if any.
        new_entries: entries to append after truncating.
        matched: the log then equals the leader's up to this index.
        commit_index: never above `matched`, because later entries may differ from the leader's.
    """

    truncate_from: int | None
    new_entries: tuple[Entry, ...]
    matched: int
    commit_index: int


def check_append(append: Append, log: LogStore) -> Accepted | Conflict:
    """Return the truncation, new entries and commit index that a batch implies, or a conflict; change nothing.

    Raises:
        FailStop: the leader contradicts an entry that is committed here.
    """
    # Appending here would leave a gap. The leader continues from the end of this log.
    if append.prev_index > log.last_index:
        return Conflict(log.last_index + 1)
    append = _without_compacted(append, log)
    # Entries after the batch may be a deposed leader's. If they were acknowledged, this leader would count them as
    # copies of its own.
    matched = append.prev_index + len(append.entries)

    # The whole batch was compacted here. Compacted entries are committed, so they match.
    if append.prev_index < log.first_index:
        return Accepted(truncate_from=None, new_entries=(), matched=matched, commit_index=log.commit_index)

    # Two logs that agree on an entry's term agree on everything before it (Raft, 5.3). Appending after an entry of
    # another term would break that, and voters would apply different commands at one index.
    if log.entry(append.prev_index).term != append.prev_term:
        if append.prev_index <= log.commit_index:
            raise FailStop(f"the leader contradicts committed entry {append.prev_index}")
        return Conflict(_start_of_term(log, append.prev_index))

    # A batch may repeat entries and end before this log does. Truncating after it would drop entries that the leader
    # has already counted, so only an entry of another term is a conflict.
    present = _count_present(append, log)
    first_new = append.prev_index + 1 + present
    new_entries = tuple(
        Entry(command, index, term) for index, (term, command) in enumerate(append.entries[present:], start=first_new)
    )
    conflicts = bool(new_entries) and first_new <= log.last_index
    # Every leader has all committed entries, so the history has diverged. Overwriting the entry would hide that.
    if conflicts and first_new <= log.commit_index:
        raise FailStop(f"the leader contradicts committed entry {first_new}")

    return Accepted(
        truncate_from=first_new if conflicts else None,
        new_entries=new_entries,
        matched=matched,
        # The leader's commit index describes its own log. Beyond `matched`, it could commit a deposed leader's entries.
        commit_index=min(append.commit_index, matched),
    )


def _without_compacted(append: Append, log: LogStore) -> Append:
    """Drop the batch's entries before the log's start, unless the whole batch precedes it."""
    compacted = log.first_index - append.prev_index
    if not 0 < compacted <= len(append.entries):
        return append
    term, _ = append.entries[compacted - 1]
    return Append(append.commit_index, log.first_index, term, append.entries[compacted:])


def _count_present(append: Append, log: LogStore) -> int:
    """Count the batch's leading entries that the log already has, by index and term."""
    for count, (term, _) in enumerate(append.entries):
        index = append.prev_index + 1 + count
        if index > log.last_index or log.entry(index).term != term:
            return count
    return len(append.entries)


def _start_of_term(log: LogStore, index: int) -> int:
    """Return the first uncommitted index of the conflicting term, so that the leader can skip the whole term."""
    term = log.entry(index).term
    while index - 1 > log.commit_index and log.entry(index - 1).term == term:
        index -= 1
    return index
