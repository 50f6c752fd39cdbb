"""A harness for one Raft replica, with a manual clock and fake links."""

from pathlib import Path
from random import Random

from fencepost.cluster.entry import NO_OP
from fencepost.cluster.messages import (
    Append,
    Frame,
    Matched,
    Message,
    Vote,
    VoterStatus,
    WouldVote,
    decode_frame,
    encode_frame,
)
from fencepost.cluster.ports import Identity, StateMachine, Timing
from fencepost.cluster.raft.replica import Replica
from fencepost.cluster.snapshot.compaction import DEFAULT_BOUNDS, Bounds
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.disk_identity import create_disk
from fencepost.cluster.storage.disk_space import unlimited_space
from fencepost.cluster.storage.raft_db import LogStore
from tests.support.executor import ManualExecutor
from tests.support.state_machine import AppendMachine

CLUSTER = "11111111-2222-4333-8444-555555555555"
TIMING = Timing(raft_min_s=0.3, raft_max_s=0.6, heartbeat_s=0.1)
"""Fixed so that single-voter tests do not depend on the defaults."""


def identity(name: str = "node1", voters: int = 3, cluster_id: str = CLUSTER) -> Identity:
    """Return the identity of one of the voters node1 to nodeN, in generation 1."""
    members = {f"node{rank}": f"{rank:032x}" for rank in range(1, voters + 1)}
    return Identity(cluster_id, 1, name, members[name], members)


class ManualClock:
    """Set `per_reading_s` to let time pass within a tick, as it does on a real clock."""

    def __init__(self) -> None:
        self.mono, self.wall, self.per_reading_s = 100.0, 1_700_000_000_000, 0.0

    def mono_s(self) -> float:
        self.mono += self.per_reading_s
        return self.mono

    def wall_ms(self) -> int:
        return self.wall


class FakeLink:
    """Records sent frames; `peer_frame` encodes a frame from the peer."""

    def __init__(self, peer: str, session: str = "s1", disk_id: str | None = None) -> None:
        self._peer, self._session = peer, session
        self._disk_id = identity(voters=9).members.get(peer, "") if disk_id is None else disk_id
        self.frames: list[Frame] = []
        self.closed: list[str] = []
        self.life = "first process"

    @property
    def peer(self) -> str:
        return self._peer

    @property
    def disk_id(self) -> str:
        return self._disk_id

    @property
    def session(self) -> str:
        return self._session

    def send(self, frame: bytes) -> None:
        self.frames.append(decode_frame(frame))

    def close(self, why: str) -> None:
        self.closed.append(why)

    def sent(self, kind: type) -> list[Frame]:
        """Return the frames sent so far whose message has the type `kind`."""
        return [frame for frame in self.frames if isinstance(frame.message, kind)]

    def peer_frame(self, term: int, message: Message, session: str | None = None, applied_index: int = 1) -> bytes:
        """Return an encoded frame as the peer would send it, without delivering it."""
        return encode_frame(Frame(session or self._session, term, 5, applied_index, message))


class ReplicaHarness:
    """One replica with fake links to its peers."""

    def __init__(
        self,
        home: Path,
        *,
        voters: int = 3,
        machine: StateMachine | None = None,
        seed: int = 1,
        bounds: Bounds = DEFAULT_BOUNDS,
        held_version: int | None = None,
    ) -> None:
        self._held_version = held_version
        self.executor, self.bounds = ManualExecutor(), bounds
        self.clock, self.identity, self.home = ManualClock(), identity(voters=voters), home
        self.machine, self._seed = machine or AppendMachine(), seed
        self.free_bytes = unlimited_space()
        if not (home / "raft.db").exists():
            create_disk(home, self.identity)
        self.open()

    def open(self) -> None:
        """Open the stores and a new replica with no links, as after a restart. Does not close the old ones."""
        self.log = LogStore(self.home / "raft.db")
        path = self.home / "checkpoint.db"
        self.checkpoint = CheckpointStore(path, self.identity, self.machine, self.log.first_index)
        self.replica = Replica(
            self.identity,
            self.log,
            self.checkpoint,
            clock=self.clock,
            randomness=Random(self._seed),
            timing=TIMING,
            executor=self.executor,
            bounds=self.bounds,
            free_bytes=lambda: self.free_bytes,
            held_version=self._held_version,
        )
        self.links: dict[str, FakeLink] = {}

    def link(self, peer: str, session: str = "s1", disk_id: str | None = None) -> FakeLink:
        """Connect a new fake link from `peer`, store it in `links` and return it."""
        link = self.links[peer] = FakeLink(peer, session, disk_id)
        self.replica.connected(link)
        return link

    def receive(self, peer: str, term: int, message: Message, *, applied_index: int = 1, tick: bool = True) -> None:
        """Deliver a message from a linked peer to the replica, then tick unless `tick` is false."""
        link = self.links[peer]
        self.replica.received(link, link.peer_frame(term, message, applied_index=applied_index))
        if tick:
            self.replica.tick()

    def wait(self, seconds: float, step_s: float = 0.02) -> None:
        """Advance the manual clock by `seconds`, ticking the replica every `step_s`."""
        end_s = self.clock.mono + seconds
        while self.clock.mono < end_s:
            self.clock.mono += step_s
            self.replica.tick()

    def catch_up(self) -> None:
        """Apply all committed entries, as a follower does before a read."""
        index = self.replica.catch_up()
        while self.replica.read_must_wait(index):
            self.replica.tick()


def announce_peers(harness: ReplicaHarness) -> None:
    """Deliver a `VoterStatus` from every linked peer."""
    for peer in harness.links:
        harness.receive(peer, 0, VoterStatus(1))


def become_candidate(harness: ReplicaHarness) -> int:
    """Grant the voter a pre-vote majority so that it becomes a candidate; return its term."""
    announce_peers(harness)
    harness.wait(0.7)
    asked_term = harness.replica.leadership.term + 1
    for peer in sorted(harness.links)[: len(harness.links) // 2]:
        harness.receive(peer, 0, WouldVote(asked_term))
    assert (harness.replica.leadership.term, harness.replica.leadership.role) == (asked_term, "candidate")
    return asked_term


def elect(harness: ReplicaHarness) -> int:
    """Make the replica leader with node2's vote, leaving its no-op uncommitted; return its term."""
    term = become_candidate(harness)
    harness.receive("node2", term, Vote())
    assert harness.replica.leadership.role == "leader"
    return term


def become_leader(harness: ReplicaHarness) -> int:
    """Elect the replica and commit its no-op, so that it accepts proposals; return its term."""
    term = elect(harness)
    acknowledge_all(harness, term)
    return term


def acknowledge_all(harness: ReplicaHarness, term: int) -> None:
    """Deliver node2's acknowledgement of the whole log."""
    harness.receive("node2", term, Matched(harness.log.last_index))


def become_follower(harness: ReplicaHarness, term: int = 1) -> None:
    """Deliver a no-op from node2 as the leader of `term`."""
    harness.receive("node2", term, Append(1, harness.log.last_index, harness.log.last_term, ((term, NO_OP),)))
