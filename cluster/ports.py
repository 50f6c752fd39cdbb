"""Injected interfaces (clock, randomness, links, state machine) and the status types returned to callers."""

import sqlite3
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, Protocol

MAX_BUSY_S: Final = 5.0
"""The longest time for which one announcement of long work postpones elections."""


class Clock(Protocol):
    """Two clocks that are never compared with each other."""

    def mono_s(self) -> float:
        """Return monotonic time, which is not comparable between hosts."""
        ...

    def wall_ms(self) -> int:
        """Return this host's Unix time, which can step in either direction."""
        ...


class Randomness(Protocol):
    """The source of election timeouts and session IDs. `random.Random` implements it."""

    def random(self) -> float:
        """Return a float in [0, 1)."""
        ...

    def getrandbits(self, k: int, /) -> int:
        """Return an integer of k random bits."""
        ...


class Link(Protocol):
    """An ordered, mutually authenticated connection to one peer.

    A closing link may lose its last frames, but a link never skips a frame and continues.
    """

    @property
    def peer(self) -> str:
        """Name of the voter at the other end."""
        ...

    @property
    def disk_id(self) -> str:
        """The disk ID from the peer's hello."""
        ...

    @property
    def life(self) -> str:
        """The ID of the peer's process, from its hello."""
        ...

    @property
    def session(self) -> str:
        """Identity of this connection, the same at both ends, never used again."""
        ...

    def send(self, frame: bytes) -> None:
        """Queue one frame; never blocks and never raises. Overflow or a dead peer closes the link."""
        ...

    def close(self, why: str) -> None:
        """Send a reason for the peer's log and close the link. Idempotent."""
        ...


class StateMachine(Protocol):
    """Applies replicated commands. Its tables are authoritative; its memory is only a cache.

    Attributes:
        version: the highest cluster version that it supports.
        lowest_version: the lowest at which it gets new commands. It still applies the stored commands of lower ones.
    """

    version: int
    lowest_version: int

    def create(self, db: sqlite3.Connection) -> None:
        """Create the tables in an empty database, inside the caller's transaction."""
        ...

    def upgrade_schema(self, db: sqlite3.Connection) -> None:
        """Upgrade an earlier release's schema at startup, in the caller's transaction.

        Other voters may still run that release, and it must still be able to open this file. Add only empty columns,
        empty tables and indexes.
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
        """Write rows cached by `apply()` to the tables, in the caller's transaction.

        Called before each commit, and after each command that could be rolled back individually.
        """
        ...

    def committed(self) -> None:
        """Publish the flushed rows, which the cluster has now committed."""
        ...

    def clear_caches(self) -> None:
        """Clear all caches, after a rollback or after the file was replaced."""
        ...


@dataclass(frozen=True, slots=True)
class Identity:
    """A disk's immutable identity.

    Attributes:
        cluster_id: a lower-case UUID.
        generation: restore generation, from 1.
        disk_id: 32 random hex digits.
        members: disk IDs by voter name, including this voter. On a replacement disk, the other IDs are empty.
    """

    cluster_id: str
    generation: int
    name: str
    disk_id: str
    members: Mapping[str, str]

    @property
    def is_original_disk(self) -> bool:
        """Whether this is one of the cluster's original disks, not a replacement."""
        return all(self.members.values())


@dataclass(frozen=True, slots=True)
class Timing:
    """Raft timeouts and intervals. docs/reference/timing.md is generated from these descriptions.

    Attributes:
        raft_min_s: minimum election timeout. Raise it if slow networks, disks or hosts cause needless elections.
        raft_max_s: maximum election timeout; twice `raft_min_s`.
        heartbeat_s: heartbeat interval; about a third of `raft_min_s`.
        commit_delay_s: how long the leader delays announcing a commit, in case it can go out with the next change.
    """

    raft_min_s: float = 0.45
    raft_max_s: float = 0.9
    heartbeat_s: float = 0.15
    commit_delay_s: float = 0.01


@dataclass(slots=True, eq=False)
class LongWork:
    """Work that a leader has announced. Whoever does the work updates it.

    Attributes:
        entry_index: the entry that it committed, which the followers take as long to apply; 0 if there is none.
        is_finished: the leader's own part is over.
    """

    entry_index: int = 0
    is_finished: bool = False


@dataclass(frozen=True, slots=True)
class PeerClock:
    """A peer's Unix time from its latest frame, and the local monotonic time at which that frame arrived."""

    name: str
    wall_ms: int
    seen_mono_s: float


@dataclass(frozen=True, slots=True)
class Leadership:
    """A hint about who leads; never a fence."""

    term: int
    role: str  # "leader", "follower" or "candidate"
    step_down_reason: str = field(default="", compare=False)  # for the log: why this voter last stopped leading


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """The local view of one voter. `disk_id`, `suffrage`, `version` and `tzdata` are empty while it is disconnected.

    Attributes:
        suffrage: "voter" (counts), "catching_up" (assigned, does not count yet), "not_accepted" (unassigned disk),
            "retired" (replaced disk) or "unknown" (the local disk is not accepted yet and lacks the assignments).
        full: its disk is full. For a peer, its last response was `Full`.
        low: its disk is full or nearly full.
        version: the highest cluster version that it supports.
        tzdata: its time zone data version, if it reports one.
        behind: its log lacks committed entries and is not catching up, so it cannot help to commit.
        disk_bytes: its free space, the size of its tables and of their free pages, if it reports them.
        held_version: it keeps the cluster version from rising above this; as last reported, if it is disconnected.
        slow_sync_ms: the duration of its latest sync, if that was slow and recent.
        is_outdated: it is running, but is refused, because it cannot run at the lowest cluster version.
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
    behind: bool = False
    disk_bytes: tuple[int, int, int] | None = None
    held_version: int | None = None
    slow_sync_ms: int | None = None
    is_outdated: bool = False


@dataclass(frozen=True, slots=True)
class Status:
    """One voter's local, non-linearizable view of the cluster.

    Attributes:
        cluster_version: commands that need a later version are rejected.
        trouble: why this voter is not ready, or None.
        no_tables: why this voter does not have the cluster's tables yet, or None.
        is_retired: this voter knows that its disk was replaced.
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
    is_retired: bool = False


class LeaderSource(Protocol):
    """A voter's view of who leads; implemented by `fencepost.cluster.node.Node`."""

    def status(self) -> Status: ...

    def on_leader_change(self, callback: Callable[[], None]) -> None: ...
