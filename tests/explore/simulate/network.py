"""The simulated network: Raft links and HTTP calls, with seeded delays and faults.

As with TCP, a caller sees a refused or timed-out connection (never sent) or a missing reply (outcome unknown). A link
loses frames only when it closes.
"""

import asyncio
import math
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from random import Random
from typing import Protocol

from fencepost.cluster.http.listener import Reply
from tests.explore.simulate.loop import Lifetime, Loop

DELAY_S = 0.004  # maximum latency, unless a link is slow
PING_S = 2.0  # half-open links are closed after 1 to 1.5 times this
REDIAL_S = 0.2
CONNECT_S = 1.0


class NoConnection(Exception):
    """The request was never sent."""


class ResponseLost(Exception):
    """The request may have been handled; no reply came."""


class Linked(Protocol):
    """A voter as its links see it."""

    def connected(self, link: LinkEnd) -> None: ...
    def received(self, link: LinkEnd, frame: bytes) -> None: ...
    def disconnected(self, link: LinkEnd) -> None: ...
    def on_connection_refused(self, peer: str) -> None: ...


@dataclass
class Host:
    """A machine, with its current process and request handler, if any."""

    name: str
    lifetime: Lifetime | None = None
    powered: bool = True
    node: Linked | None = None
    disk_id: str = ""
    serve: Callable[[Call], Awaitable[Reply]] | None = None


@dataclass(frozen=True)
class Call:
    """One request of a client."""

    source: str
    listener: str
    method: str
    path: str
    headers: dict[str, str]
    body: bytes


class LinkEnd:
    """One end of a link between two voters."""

    def __init__(self, network: Network, lifetime: Lifetime, host: Host, peer: Host, session: str) -> None:
        self._network, self.lifetime, self.host, self.peer_host, self.session = network, lifetime, host, peer, session
        self.peer, self.disk_id = peer.name, peer.disk_id
        self.open = True
        self.other: LinkEnd
        self.last_s = 0.0  # when the newest frame towards `other` comes in
        self.buffered: deque[bytes] = deque()  # sent during a partition

    def send(self, frame: bytes) -> None:
        if self.lifetime.alive and self.open:
            self._network.sent(self, frame)

    def close(self, why: str) -> None:
        del why
        if self.lifetime.alive:
            self._network.cut(self.host.name, self.peer)


class Network:
    """Carries all traffic between hosts."""

    def __init__(self, loop: Loop, random: Random) -> None:
        self._loop, self._random = loop, random
        self.hosts: dict[str, Host] = {}
        self.blocked: set[tuple[str, str]] = set()
        self.slow: dict[tuple[str, str], float] = {}
        self.loss = 0.0  # of a call's request or reply
        self._links: dict[frozenset[str], tuple[LinkEnd, LinkEnd]] = {}
        self._sessions = 0
        self.losing: dict[str, int] = {}  # replies still to drop, by path; only those that `matters` selects
        self.matters: Callable[[Reply], bool] = bool
        self.reply_lost: Callable[[Reply], object] = bool
        self._serving: dict[Lifetime, list[tuple[str, asyncio.Future[Reply]]]] = {}

    # ---- faults

    def block(self, source: str, target: str) -> None:
        """Block traffic in one direction. A link between the hosts closes if it is still blocked at its ping timeout."""
        self.blocked.add((source, target))
        ends = self._links.get(frozenset((source, target)))
        if ends:
            self._loop.after(PING_S * (1 + 0.5 * self._random.random()), None, self._cut_if_blocked, ends)

    def unblock(self, source: str, target: str) -> None:
        """Unblock one direction and deliver the buffered frames, as TCP retransmission would."""
        self.blocked.discard((source, target))
        for end in self._links.get(frozenset((source, target)), ()):
            if end.host.name == source:
                while end.buffered:
                    self._deliver_later(end, end.buffered.popleft())

    def heal(self) -> None:
        """Remove all partitions, added latency and message loss."""
        for pair in sorted(self.blocked):
            self.unblock(*pair)
        self.slow.clear()
        self.losing.clear()
        self.loss = 0.0

    def _cut_if_blocked(self, ends: tuple[LinkEnd, LinkEnd]) -> None:
        one, two = ends[0].host.name, ends[1].host.name
        if self._links.get(frozenset((one, two))) is ends and {(one, two), (two, one)} & self.blocked:
            self.cut(one, two)

    # ---- links

    def keep_linked(self) -> None:
        """Connect all unlinked pairs of voters, and reschedule this call."""
        names = [name for name, host in self.hosts.items() if host.node is not None]
        for rank, one in enumerate(names):
            for two in names[rank + 1 :]:
                self._dial(one, two)
        self._loop.after(REDIAL_S * (0.5 + 0.5 * self._random.random()), None, self.keep_linked)

    def _dial(self, one: str, two: str) -> None:
        """Link two voters, unless they are already linked, dead, stalled or partitioned."""
        key, hosts = frozenset((one, two)), (self.hosts[one], self.hosts[two])
        able = all(host.lifetime is not None and host.lifetime.alive and not self._paused(host) for host in hosts)
        if key in self._links or not able or {(one, two), (two, one)} & self.blocked:
            return
        self._sessions += 1
        session = f"s{self._sessions}"
        ends = tuple(LinkEnd(self, a.lifetime, a, b, session) for a, b in (hosts, hosts[::-1]))
        ends[0].other, ends[1].other = ends[1], ends[0]
        self._links[key] = ends
        for end in ends:
            self._loop.at(self._loop.now_s, end.lifetime, end.host.node.connected, end)

    def _paused(self, host: Host) -> bool:
        return host.lifetime.stalled_until_s > self._loop.now_s

    def cut(self, one: str, two: str) -> None:
        """Close a link and notify its live ends. Frames in flight may still arrive."""
        ends = self._links.pop(frozenset((one, two)), ())
        for end in ends:
            end.open = False
        for end in ends:
            if end.lifetime.alive:
                self._loop.after(0.001, end.lifetime, end.host.node.disconnected, end)

    def sent(self, end: LinkEnd, frame: bytes) -> None:
        """Schedule a frame's delivery, or buffer it during a partition."""
        if (end.host.name, end.peer) in self.blocked:
            end.buffered.append(frame)
        else:
            self._deliver_later(end, frame)

    def _deliver_later(self, end: LinkEnd, frame: bytes) -> None:
        """Schedule a frame strictly after the previous one, since timers with equal times are unordered."""
        earliest_s = math.nextafter(end.last_s, math.inf)
        end.last_s = max(earliest_s, self._loop.now_s + self._delay_s(end.host.name, end.peer))
        self._loop.at(end.last_s, end.other.lifetime, self._deliver, end, frame)

    def _deliver(self, end: LinkEnd, frame: bytes) -> None:
        """Pass a frame to the peer. If the link has closed, drop it half the time."""
        if end.open or self._random.random() < 0.5:
            end.peer_host.node.received(end.other, frame)
        else:
            end.buffered.clear()

    def _delay_s(self, source: str, target: str) -> float:
        """Draw the latency of one message."""
        return self.slow.get((source, target), DELAY_S) * self._random.random()

    # ---- death

    def died(self, host: Host, lifetime: Lifetime, *, power: bool) -> None:
        """Reset a dead process's connections, or after a `power` loss let them time out."""
        for (one, two), ends in [(tuple(sorted(key)), ends) for key, ends in self._links.items()]:
            if host.name not in {one, two}:
                continue
            peer = two if one == host.name else one
            if power:
                self._loop.after(PING_S * (1 + 0.5 * self._random.random()), None, self._cut_if_current, ends)
            else:
                self.cut(one, two)
                if (peer, host.name) not in self.blocked:
                    self._loop.after(0.05 * self._random.random(), None, self._refuse, peer, host.name)
        for source, reply in self._serving.pop(lifetime, ()):
            if not power and (host.name, source) not in self.blocked and not reply.done():
                reply.set_exception(ResponseLost(f"{host.name} reset the connection"))

    def _cut_if_current(self, ends: tuple[LinkEnd, LinkEnd]) -> None:
        """Close a link unless it has already been closed or replaced."""
        one, two = ends[0].host.name, ends[1].host.name
        if self._links.get(frozenset((one, two))) is ends:
            self.cut(one, two)

    def _refuse(self, name: str, peer: str) -> None:
        """Tell the voter `name`, if alive, that `peer` refuses connections, if it is still down."""
        host, other = self.hosts[name], self.hosts[peer]
        if host.lifetime is not None and host.lifetime.alive and (other.lifetime is None or not other.lifetime.alive):
            self._loop.at(self._loop.now_s, host.lifetime, host.node.on_connection_refused, peer)

    # ---- calls

    async def call(self, target: str, call: Call, within_s: float) -> Reply:
        """Send an HTTP request to the host `target` and return its reply.

        Raises:
            NoConnection: nothing was sent.
            Lost: it may have been handled.
        """
        host, source = self.hosts[target], call.source
        connected = self._random.random() < 0.5  # an earlier call left its connection open
        there, back = (source, target) in self.blocked, (target, source) in self.blocked
        if host.lifetime is None or not host.lifetime.alive:
            if not host.powered or there or back:
                await asyncio.sleep(CONNECT_S)
            else:
                await asyncio.sleep(self._delay_s(source, target))
            raise NoConnection(f"{target} refuses")
        if (there or back) and not connected:
            await asyncio.sleep(CONNECT_S)
            raise NoConnection(f"{target} cannot be connected to")
        reply: asyncio.Future[Reply] = self._loop.create_future()
        reply.add_done_callback(_retrieve_exception)
        if not there and not self._draw_loss():
            delay_s = self._delay_s(source, target)
            self._serving.setdefault(host.lifetime, []).append((source, reply))
            self._loop.after(delay_s, host.lifetime, self._serve, host, host.lifetime, call, reply)
        try:
            async with asyncio.timeout(within_s):
                return await reply
        except TimeoutError:
            raise ResponseLost(f"{target} did not answer within {within_s:g} s") from None

    def _serve(self, host: Host, lifetime: Lifetime, call: Call, reply: asyncio.Future[Reply]) -> None:
        """Start handling a request in the target's process."""
        self._loop.spawn(lifetime, self._answer(host, lifetime, call, reply))

    async def _answer(self, host: Host, lifetime: Lifetime, call: Call, reply: asyncio.Future[Reply]) -> None:
        """Run the host's handler, then drop its response or schedule its delivery."""
        answer = await host.serve(call)
        entry = (call.source, reply)
        if entry in self._serving.get(lifetime, ()):
            self._serving[lifetime].remove(entry)
        lost = self._draw_loss() or self._take_planned_loss(call.path, answer)
        if lost or (host.name, call.source) in self.blocked:
            self.reply_lost(answer)
        else:
            self._loop.after(self._delay_s(host.name, call.source), None, self._deliver_reply, reply, answer)

    def _deliver_reply(self, reply: asyncio.Future[Reply], answer: Reply) -> None:
        """Complete the caller's future, or record the reply as lost if the caller has given up."""
        if reply.done():
            self.reply_lost(answer)
        else:
            reply.set_result(answer)

    def _take_planned_loss(self, path: str, answer: Reply) -> bool:
        """Return whether the plan drops this reply, and if so count it."""
        if self.losing.get(path, 0) <= 0 or not self.matters(answer):
            return False
        self.losing[path] -= 1
        return True

    def _draw_loss(self) -> bool:
        """Draw whether a message is lost at the current loss rate."""
        return self.loss > 0 and self._random.random() < self.loss


def _retrieve_exception(reply: asyncio.Future[Reply]) -> None:
    """Mark a future's exception as retrieved, since its caller may be dead."""
    if not reply.cancelled():
        reply.exception()
