"""Adapts our clock, randomness, log and transport for PySyncObj, and disables its sockets, poller and thread.

This file uses only public names; `cluster/raft/pysyncobj_translator.py` uses the private ones.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final, NoReturn, override

from pysyncobj import SyncObjConf, syncobj
from pysyncobj.journal import Journal
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from fencepost.cluster.entry import Entry
from fencepost.cluster.errors import FailStop
from fencepost.cluster.messages import Message, RequestVote
from fencepost.cluster.ports import Clock, Randomness, Timing
from fencepost.cluster.storage.raft_db import LogStore

JournalEntry = tuple[bytes, int, int]  # command, index, term

Post = Callable[[str, int, Message], None]  # (peer, term, message), sent once the tick is committed


class JournalAdapter(Journal):  # type: ignore[misc]  # the library carries no types
    """The log as PySyncObj's journal. The library may read it, append its no-op, and set term, vote and commit index."""

    def __init__(self, log: LogStore) -> None:
        self._log: Final = log

    @override
    def add(self, command: bytes, idx: int, term: int) -> None:
        """Append an entry to the log, in memory until the next sync."""
        self._log.append(command, idx, term)

    def __getitem__(self, item: int | slice) -> JournalEntry | list[JournalEntry]:
        """Return (command, index, term) tuples by position in the retained log, not by Raft index."""
        entries = self._log.entries
        return [_as_tuple(entry) for entry in entries[item]] if isinstance(item, slice) else _as_tuple(entries[item])

    def __len__(self) -> int:
        """Return the number of retained log entries, excluding compacted ones."""
        return len(self._log.entries)

    @override
    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        """Set the term and vote, in memory until the next sync."""
        self._log.set_term(term, votedForNodeId)

    @override
    def getCurrentTerm(self) -> int:
        return self._log.term

    @override
    def getVotedForNodeId(self) -> str | None:
        return self._log.voted_for

    @override
    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Set the log's commit index in memory; raise `FailStop` if it decreases or is beyond the log."""
        self._log.set_commit(raftCommitIndex)

    @override
    def getRaftCommitIndex(self) -> int:
        return self._log.commit_index

    @override
    def clear(self) -> NoReturn:
        """Fail: the library must never drop entries."""
        raise FailStop("the library tried to clear the log")

    @override
    def deleteEntriesFrom(self, entryFrom: int) -> NoReturn:
        """Fail: only our append handler may truncate."""
        raise FailStop(f"the library tried to truncate the log at {entryFrom}")

    @override
    def deleteEntriesTo(self, entryTo: int) -> NoReturn:
        """Fail: only `cluster/raft/maintenance.py` may compact, and only entries durable in checkpoint.db."""
        raise FailStop(f"the library tried to compact the log to {entryTo}")

    @override
    def _destroy(self) -> None:
        """Leave the log open; the replica closes it."""


def _as_tuple(entry: Entry) -> JournalEntry:
    """Return an entry as PySyncObj's `(command, index, term)`."""
    return (entry.command, entry.index, entry.term)


class PeerNode(Node):  # type: ignore[misc]  # the library carries no types
    """A voter, as the library knows it; hashed by rank, so that a seed replays under any PYTHONHASHSEED."""

    id: str

    def __init__(self, name: str, rank: int) -> None:
        super().__init__(name, rank=rank)

    def __hash__(self) -> int:
        """Hash by rank, which does not depend on PYTHONHASHSEED."""
        return int(self.rank)

    def __eq__(self, other: object) -> bool:
        """Compare by name only."""
        return isinstance(other, PeerNode) and self.id == other.id


class TransportAdapter(Transport):  # type: ignore[misc]  # the library carries no types
    """Sends a candidate's request for votes, the one message that still comes from the library.

    Attributes:
        by_leader_transfer: whether the leader asked for the candidacy.
    """

    ready = True

    def __init__(self, post: Post) -> None:
        super().__init__(None, None, [])
        self._post = post
        self.by_leader_transfer = False

    @override
    def send(self, node: PeerNode, message: dict[str, Any]) -> bool:
        """Queue a vote request. Any other message means that a guard is missing, and raises `FailStop`."""
        if message["type"] != "request_vote":
            raise FailStop(f"the library tried to send {message['type']}")
        request = RequestVote(message["last_log_index"], message["last_log_term"], self.by_leader_transfer)
        self._post(node.id, message["term"], request)
        return True


class NoPoller:
    """A poller without sockets."""

    def poll(self, timeout: float) -> None:
        """Return at once."""


@contextmanager
def patched_library(clock: Clock, randomness: Randomness, journal: JournalAdapter | None = None) -> Iterator[None]:
    """Temporarily replace PySyncObj's module-level clock, randomness, journal factory and poller.

    Wrap every library call in this, so that voters in one process never share a clock.

    Args:
        clock: replaces CLOCK_MONOTONIC_RAW, which is not comparable with our clock.
        journal: needed only while the library object is constructed.
    """
    originals = (syncobj.monotonicTime, syncobj.random, syncobj.createJournal, syncobj.createPoller)
    syncobj.monotonicTime, syncobj.random = clock.mono_s, randomness
    syncobj.createJournal, syncobj.createPoller = (lambda _: journal), (lambda _: NoPoller())
    try:
        yield
    finally:
        syncobj.monotonicTime, syncobj.random, syncobj.createJournal, syncobj.createPoller = originals


def quorum_timeout_s(timing: Timing) -> float:
    """Return how long a leader waits for responses from a majority before it steps down."""
    return 2 * timing.raft_max_s - timing.raft_min_s / 2


def library_settings(timing: Timing) -> Any:  # noqa: ANN401 - the library carries no types
    """Return settings that switch off the library's own thread, fork, membership changes, snapshots and journal file.

    Its election and step-down timeouts are derived from `timing`.
    """
    return SyncObjConf(
        autoTick=False,
        useFork=False,
        dynamicMembershipChange=False,
        appendEntriesUseBatch=True,
        appendEntriesPeriod=timing.raft_min_s / 4,  # only checked against raftMinTimeout: the voter sends by itself
        raftMinTimeout=timing.raft_min_s,
        raftMaxTimeout=timing.raft_max_s,
        leaderFallbackTimeout=quorum_timeout_s(timing),
        connectionTimeout=2 * timing.raft_max_s,  # only checked against raftMaxTimeout, never used without its sockets
    )
