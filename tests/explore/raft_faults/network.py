"""Seeded links: delay, silence, cuts that lose a suffix, and frames of old connections that come back."""

from collections import deque
from collections.abc import Callable
from random import Random
from typing import Protocol

from tests.explore.raft_faults.recording import History, Sent


class Host(Protocol):
    """The process interface that the network uses."""

    disk_id: str

    def connected(self, link: End) -> None: ...
    def received(self, link: End, frame: bytes) -> None: ...
    def disconnected(self, link: End) -> None: ...


class End:
    """One end of one connection."""

    def __init__(self, network: Network, owner: str, peer: str, session: str, disk_id: str) -> None:
        self._network, self.owner, self._peer, self._session = network, owner, peer, session
        self._disk_id = disk_id
        self.closed = ""  # why the owner ended it
        self.other: End
        self.in_flight: deque[tuple[float, bytes]] = deque()  # towards `other`
        self.silent = False  # accepted, never delivered: half open
        self.point: Callable[[], None] = lambda: None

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
        self.point()
        self._network.send(self, frame)
        self.point()

    def close(self, why: str) -> None:
        self.closed = why
        self._network.close_reasons[self.owner, self._peer] = why
        self._network.disconnect(self.owner, self._peer)


class Network:
    """All connections between the processes that are alive."""

    def __init__(self, random: Random, hosts: dict[str, Host], history: History) -> None:
        self._random, self._hosts, self._history = random, hosts, history
        self._up: dict[frozenset[str], tuple[End, End]] = {}
        self._old_frames: deque[tuple[str, str, End, bytes]] = deque(maxlen=200)
        self._sessions = 0
        self.now_s = 0.0
        self.slow: dict[tuple[str, str], float] = {}
        self.replays = False
        self.close_reasons: dict[tuple[str, str], str] = {}  # last close reason by (closer, peer)

    def connect(self, one: str, two: str, points: dict[str, Callable[[], None]]) -> bool:
        """Link two live, unlinked processes, with `points` as their crash points; return whether a link was created."""
        key = frozenset((one, two))
        if key in self._up or one not in self._hosts or two not in self._hosts:
            return False
        self._sessions += 1
        session, disks = f"s{self._sessions}", [self._hosts[name].disk_id for name in (one, two)]
        ends = End(self, one, two, session, disks[1]), End(self, two, one, session, disks[0])
        for end, other in (ends, ends[::-1]):
            end.other, end.point = other, points[end.owner]
        self._up[key] = ends
        for end in ends:
            self._hosts[end.owner].connected(end)
        return True

    def disconnect(self, one: str, two: str) -> None:
        """Close a connection, delivering a random prefix of the in-flight frames."""
        ends = self._up.pop(frozenset((one, two)), ())
        for end in ends:
            if end.silent:
                end.in_flight.clear()
            for _ in range(self._random.randint(0, len(end.in_flight))):
                self._deliver(end)
            self._old_frames.extend((end.owner, end.peer, end.other, frame) for _, frame in end.in_flight)
            end.in_flight.clear()
        for end in ends:
            if end.owner in self._hosts:
                self._hosts[end.owner].disconnected(end)

    def silence(self, one: str, two: str) -> None:
        """Drop traffic in one direction until the connection closes."""
        for end in self._up.get(frozenset((one, two)), ()):
            end.silent = end.silent or end.owner == one

    def fast_again(self, one: str, two: str) -> None:
        """Remove the added latency from `one` to `two`."""
        self.slow.pop((one, two), None)

    def send(self, end: End, frame: bytes) -> None:
        """Record a frame and, if its link is open, queue it in order with a random delay."""
        self._history.record(Sent(end.owner, end.peer, frame))
        if self._up.get(frozenset((end.owner, end.peer)), (None, None)).count(end):
            delay_s = self.slow.get((end.owner, end.peer), 0.02) * self._random.random()
            earliest_s = end.in_flight[-1][0] if end.in_flight else 0.0
            end.in_flight.append((max(self.now_s + delay_s, earliest_s), frame))

    def deliver_due(self, name: str) -> None:
        """Deliver the frames that are due at a voter. With `replays`, sometimes also replay an old frame."""
        for ends in list(self._up.values()):
            for end in ends:
                while end.peer == name and not end.silent and end.in_flight and end.in_flight[0][0] <= self.now_s:
                    self._deliver(end)
        if self.replays and self._old_frames and self._random.random() < 0.05:
            self._replay()

    def links(self) -> list[tuple[str, str]]:
        return [(ends[0].owner, ends[1].owner) for ends in self._up.values()]

    def _deliver(self, end: End) -> None:
        """Dequeue the oldest frame from `end` and pass it to the peer, if alive."""
        _, frame = end.in_flight.popleft()
        if end.peer in self._hosts:
            self._hosts[end.peer].received(end.other, frame)

    def _replay(self) -> None:
        """Show a frame of a dead connection to its receiver again: over its old link, and over the current one."""
        sender, receiver, old_end, frame = self._old_frames.popleft()
        if receiver in self._hosts:
            self._hosts[receiver].received(old_end, frame)
            for end in self._up.get(frozenset((sender, receiver)), ()):
                if end.owner == receiver:
                    self._hosts[receiver].received(end, frame)
