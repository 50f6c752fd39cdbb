"""What the caller hands to this package: clock, randomness, links and the state machine; and what it gets to read."""

import sqlite3
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol


class Clock(Protocol):
    """Two clocks that are never compared with each other."""

    def mono_s(self) -> float:
        """Return seconds that only grow while the host runs; not comparable between hosts."""
        ...

    def wall_ms(self) -> int:
        """Return milliseconds since the Unix epoch, UTC, as this host believes; may step either way."""
        ...


class Randomness(Protocol):
    """Where election timeouts and session ids come from; `random.Random` fits."""

    def random(self) -> float:
        """Return a float in [0, 1)."""
        ...

    def getrandbits(self, k: int, /) -> int:
        """Return an integer of k random bits."""
        ...


class Link(Protocol):
    """One live connection to one peer, both ends authenticated, frames in order.

    A link that ends may lose the last frames that were sent; it never drops a frame and goes on.
    """

    @property
    def peer(self) -> str:
        """Name of the voter at the other end."""
        ...

    @property
    def disk_id(self) -> str:
        """Identity of the disk at the other end, as its hello said."""
        ...

    @property
    def session(self) -> str:
        """Identity of this connection, the same at both ends, never used again."""
        ...

    def send(self, frame: bytes) -> None:
        """Queue one frame; never blocks and never raises. Overflow or a dead peer closes the link."""
        ...

    def close(self, why: str) -> None:
        """Say goodbye with a reason for the peer's log, and end. Idempotent."""
        ...


class StateMachine(Protocol):
    """Applies the replicated commands; the package above supplies it. Its tables are the truth, its memory is a cache.

    Attributes:
        version: the highest cluster version whose commands and meanings it knows.
    """

    version: int

    def create(self, db: sqlite3.Connection) -> None:
        """Create the tables in an empty database, inside the caller's transaction."""
        ...

    def complete(self, db: sqlite3.Connection) -> None:
        """Add to tables that an earlier program made what this one knows besides, inside the caller's transaction.

        Called at each start, while voters of the earlier program may go on. So it adds columns without a value, empty tables
        and indexes, and nothing else: that program can go on with the same file.
        """
        ...

    def apply(self, db: sqlite3.Connection, command: bytes) -> object:
        """Apply one committed command inside the caller's transaction.

        Deterministic and total: no clock, randomness, float or unordered query; a refused command is a result. Changed
        rows may be held back in memory until `flush()`.

        Returns:
            A msgpack-encodable value that names each changed row; it enters the running digest.

        Raises:
            FailStop: the command or an operation in it has a version that this program does not know.
        """
        ...

    def flush(self, db: sqlite3.Connection) -> None:
        """Write to the tables what `apply()` held back, inside the caller's transaction.

        Called before each commit, and after each command that could still be rolled back alone.
        """
        ...

    def committed(self) -> None:
        """Note that all flushed rows are committed by the cluster and to the file: others may learn of them now."""
        ...

    def forget(self) -> None:
        """Drop everything in memory: a transaction or a part of it was rolled back, or another file is open now."""
        ...


@dataclass(frozen=True, slots=True)
class Identity:
    """A disk's identity, written when the disk is made and never changed.

    Attributes:
        cluster_id: lower-case UUID of the cluster.
        generation: restore generation, from 1.
        name: this voter's name.
        disk_id: identity of this disk, 32 hex digits drawn when it was made.
        members: every voter's name, this one's included, with the identity of its disk. A disk that was made later, to
            replace another one, knows only its own; the others are empty.
    """

    cluster_id: str
    generation: int
    name: str
    disk_id: str
    members: Mapping[str, str]

    @property
    def at_genesis(self) -> bool:
        """Whether this disk took part in the genesis of the cluster."""
        return all(self.members.values())


@dataclass(frozen=True, slots=True)
class Timing:
    """Raft's lengths of time, all in seconds.

    Attributes:
        raft_min_s: the shortest election timeout.
        raft_max_s: the longest one.
        heartbeat_s: a leader sends at least this often.
        commit_delay_s: how long a leader holds a new commit index back, so that it travels with the next entries.
    """

    raft_min_s: float = 0.45
    raft_max_s: float = 0.9
    heartbeat_s: float = 0.15
    commit_delay_s: float = 0.01


@dataclass(frozen=True, slots=True)
class PeerClock:
    """Another voter's wall clock, as its newest frame told it.

    Attributes:
        name: the voter.
        wall_ms: its wall clock in the frame, milliseconds since the epoch, UTC.
        seen_mono_s: this process's monotonic clock when the frame came in, seconds.
    """

    name: str
    wall_ms: int
    seen_mono_s: float


@dataclass(frozen=True, slots=True)
class Leadership:
    """A hint about who leads; never a fence."""

    term: int
    role: str  # "leader", "follower" or "candidate"


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """What this voter knows of another one, or of itself.

    Attributes:
        disk_id: the disk behind its link, "" while it is not linked.
        suffrage: the voting rights of that disk. "voter" counts; "catching_up" is accepted and does not count yet; no entry
            names a "not_accepted" disk; a "retired" one was replaced; "" while it is not linked.
        full: its disk is full; of another voter, its last answer refused entries for that.
        low: its disk is full or nearly so.
        version: the highest cluster version that its program knows; 0 while it is not linked.
        tzdata: version of its time zone data; "" if it is not linked or does not report one.
    """

    name: str
    connected: bool
    applied_index: int
    disk_id: str = ""
    suffrage: str = ""
    full: bool = False
    low: bool = False
    version: int = 0
    tzdata: str = ""


@dataclass(frozen=True, slots=True)
class Status:
    """One voter's own view; nothing in it is linearizable.

    Attributes:
        cluster_version: what every voter can apply; commands of later versions are refused.
        trouble: why this voter is not ready, in words for a person; None while it is.
        no_tables: why its tables are not those of the cluster yet, in words for a person; None once they are.
    """

    name: str
    role: str
    term: int
    leader: str | None
    commit_index: int
    applied_index: int
    last_index: int
    digest: str
    voters: tuple[PeerStatus, ...]
    trouble: str | None = None
    cluster_version: int = 1
    no_tables: str | None = None
