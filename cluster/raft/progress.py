"""A leader's replication state per follower: match index, next index and batches in flight."""

from collections import deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from fencepost.cluster.entry import Entry
from fencepost.cluster.membership.voting_rights import VotingRights
from fencepost.cluster.messages import MAX_BATCH_BYTES, MAX_WINDOW_BYTES, Alive, Append, Conflict, Matched
from fencepost.cluster.storage.raft_db import LogStore

MAX_BATCH_ENTRIES: Final = 4096
ENTRY_OVERHEAD_BYTES: Final = 16  # framing per entry


class InFlightWindow:
    """The batches in flight to one follower: sent over its current link, not acknowledged yet."""

    def __init__(self) -> None:
        self._batches: deque[tuple[int, int]] = deque()  # (index of its last entry, size), oldest first
        self._bytes = 0

    def batches(self, log: LogStore, next_index: int) -> Iterator[Append]:
        """Yield batches from `next_index` until the window is full, or else one empty heartbeat.

        Each yielded batch is counted as in flight.
        If that entry is compacted, the heartbeat refers to the log's start. A follower that has that entry continues
        from there; any other needs a snapshot.
        """
        if next_index <= log.first_index:
            start = log.entry(log.first_index)
            yield Append(log.commit_index, start.index, start.term, ())
            return
        heartbeat = True
        while True:
            previous = log.entry(next_index - 1)
            batch = self.next_batch(log.entries_after(previous.index, MAX_BATCH_ENTRIES))
            if batch or heartbeat:
                entries = tuple((entry.term, entry.command) for entry in batch)
                yield Append(log.commit_index, previous.index, previous.term, entries)
            if not batch:
                return
            self.record_sent(batch)
            next_index, heartbeat = batch[-1].index + 1, False

    def next_batch(self, waiting: Sequence[Entry]) -> Sequence[Entry]:
        """Return the waiting entries that fit into one batch: at least one, unless the window is full."""
        if self._bytes >= MAX_WINDOW_BYTES:
            return ()
        size = 0
        for count, entry in enumerate(waiting, start=1):
            size += len(entry.command) + ENTRY_OVERHEAD_BYTES
            if size >= MAX_BATCH_BYTES:
                return waiting[: count if count == 1 or size == MAX_BATCH_BYTES else count - 1]
        return waiting

    def record_sent(self, batch: Sequence[Entry]) -> None:
        """Count a batch as in flight."""
        if batch:
            size = sum(len(entry.command) + ENTRY_OVERHEAD_BYTES for entry in batch)
            self._batches.append((batch[-1].index, size))
            self._bytes += size

    def record_ack(self, index: int) -> None:
        """Release the batches up to `index` from the window."""
        while self._batches and self._batches[0][0] <= index:
            self._bytes -= self._batches.popleft()[1]

    def clear(self) -> None:
        """Empty the window, after a disconnect or a conflict."""
        self._batches.clear()
        self._bytes = 0


class Progress:
    """One follower's replication state in one term.

    A follower's storage may be rolled back without its knowledge. After a disconnect, it therefore counts toward
    commits only once it has matched its previous index again, usually after one round trip. It still counts for
    liveness, because deposing the leader that has the lost entries would put them at risk.

    Attributes:
        matched: the match index acknowledged over the current link; 0 if unknown.
        read_round: the round of reads that its last acknowledgement named. It is current only if `matched` is not 0.
    """

    def __init__(self) -> None:
        """Start with nothing matched or in flight, and `next_index` at 1."""
        self.matched, self.next_index, self._window = 0, 1, InFlightWindow()
        self._previous_match = 0
        self.read_round = 0

    @property
    def quorum_match_index(self) -> int:
        """The match index that counts toward commits: 0 until the index from before a disconnect is matched again."""
        return self.matched if self.matched >= self._previous_match else 0

    def reset(self, last_index: int) -> None:
        """Discard all acknowledgements and batches in flight, and resume sending after `last_index`."""
        self._window.clear()
        self.matched = self._previous_match = 0
        self.on_connect(last_index)

    def on_disconnect(self) -> None:
        """Discard the batches in flight and zero the match index, remembering its highest value for the next link."""
        self._window.clear()
        self._previous_match, self.matched = max(self._previous_match, self.matched), 0

    def on_connect(self, last_index: int) -> None:
        """Set `next_index` after the match index of the previous connection, or else after `last_index`."""
        self.next_index = (self._previous_match or last_index) + 1

    def record_ack(self, index: int) -> None:
        """Advance the match and next indices, never lowering them, and release the acknowledged batches."""
        self.matched = max(self.matched, index)
        self.next_index = max(self.next_index, self.matched + 1)
        self._window.record_ack(index)

    def handle_conflict(self, hint: int) -> None:
        """Discard the batches in flight and lower `next_index` to the hint, keeping it above the match index."""
        self.next_index = max(self.matched + 1, 2, min(self.next_index, hint))
        self._window.clear()

    def batches(self, log: LogStore) -> Iterator[Append]:
        """Yield the batches to send now, at least an empty one; count them in flight and advance `next_index`."""
        for batch in self._window.batches(log, self.next_index):
            yield batch
            self.next_index += len(batch.entries)


class Followers:
    """A leader's replication progress and link state per peer. Only peers with voting rights count for commit."""

    def __init__(self, peers: Collection[str], voting_rights: VotingRights) -> None:
        self._rights = voting_rights
        self._progress = {peer: Progress() for peer in peers}
        self._linked: set[str] = set()

    def __getitem__(self, peer: str) -> Progress:
        return self._progress[peer]

    def reset(self, last_index: int) -> None:
        """Reset every follower's progress on becoming leader."""
        for progress in self._progress.values():
            progress.reset(last_index)

    def link_up(self, peer: str, disk_id: str, last_index: int) -> None:
        """Record a connected peer and its disk, and set where sending resumes; a changed disk resets its progress."""
        progress = self._progress[peer]
        self._linked.add(peer)
        if self._rights.record_peer_disk(peer, disk_id):
            progress.reset(last_index)
        progress.on_connect(last_index)

    def link_down(self, peer: str) -> None:
        """Mark a follower as disconnected, in its replication progress too."""
        self._linked.discard(peer)
        self._progress[peer].on_disconnect()

    @property
    def positions(self) -> dict[str, tuple[int, int]]:
        """The match index and next index of each connected peer."""
        linked = ((peer, self._progress[peer]) for peer in sorted(self._linked))
        return {peer: (progress.matched, progress.next_index) for peer, progress in linked}

    @property
    def voting_peers(self) -> frozenset[str]:
        """The connected peers that have voting rights."""
        return frozenset(filter(self.counts_for_commit, self._linked))

    def record_response(self, peer: str, response: Matched | Conflict | Alive) -> bool:
        """Update a follower's progress from a current-term response; return whether it has voting rights."""
        progress = self._progress[peer]
        match response:
            case Matched(index=index):
                progress.record_ack(index)
                progress.read_round = response.read_round
            case Conflict(next_index=hint):
                progress.handle_conflict(hint)
            case Alive():
                pass
        return self.counts_for_commit(peer)

    def counts_for_commit(self, peer: str) -> bool:
        """Whether a peer has voting rights, so that its acknowledgements count toward a majority."""
        return self._rights.counts_for_commit(peer)

    def quorum_read_rounds(self) -> list[int]:
        """Return the latest round of reads that each peer has acknowledged; 0 if it would not count for a commit."""
        return [self._progress[peer].read_round if index else 0 for peer, index in self.quorum_match_indices().items()]

    def quorum_match_indices(self) -> Mapping[str, int]:
        """Return each peer's match index; 0 if it lacks voting rights or has not caught up after a reconnect."""
        return {
            peer: each.quorum_match_index if self.counts_for_commit(peer) else 0
            for peer, each in self._progress.items()
        }
