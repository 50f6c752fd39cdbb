"""Maintains one WebSocket link between each pair of voters.

The voter whose name sorts later dials and sends its hello. The listener responds with its own, or with a goodbye that
explains the rejection. While there is no link, the other voter *calls*: it connects only to send its hello, which
tells the dialer where to find it.

When a link closes, each side probes the other's address. Only a refused TCP connection shows that no process is
listening and triggers a fast failover. Silence, resets and timeouts may be network faults, and a proxy accepts
connections for a dead voter; those cases wait for the election timeout.
"""

import asyncio
import socket
import ssl
from dataclasses import dataclass
from typing import Final, Protocol
from urllib.parse import urlsplit

import aiohttp
import structlog
from aiohttp import web
from msgspec.structs import replace

from fencepost.backoff import Backoff
from fencepost.cluster import messages
from fencepost.cluster.http.aiohttp_server import redact_aiohttp_logs
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.client_certificates import certificate_subject
from fencepost.cluster.membership.addresses import AddressBook, Addresses
from fencepost.cluster.ports import Identity, Link, Randomness
from fencepost.cluster.transport.peer_link import CONNECTION_ERRORS, PeerLink, Socket, close_reason, close_socket
from fencepost.tls.faults import describe_tls_error
from fencepost.tls.system_trust import system_context

_PORTS: Final = {"http": 80, "https": 443}

PATH: Final = "/cluster/raft"
MAX_MESSAGE_BYTES: Final = messages.MAX_FRAME_BYTES + 1  # aiohttp refuses what *reaches* its limit
_CLOSE_WAIT_S: Final = 0.5
PROBE_DELAYS_S: Final = (0.0, 0.01, 0.03, 0.1)  # delay before each probe of a disconnected peer

_log = structlog.get_logger("cluster.websocket")


async def refuses_connections(url: str, within_s: float) -> bool:
    """Probe a URL's host for at most `within_s`; return whether all its addresses refused the connection."""
    parts = urlsplit(url)
    port = parts.port or _PORTS[parts.scheme]
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(within_s):
            found = await loop.getaddrinfo(parts.hostname, port, type=socket.SOCK_STREAM)
            return all([await _address_refuses(family, address) for family, _, _, _, address in found])
    except OSError:  # TimeoutError is one; neither proves a refusal
        return False


async def _address_refuses(family: int, address: tuple[object, ...]) -> bool:
    """Whether a new TCP connection to the address is refused."""
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        probe.settimeout(0)
        try:
            await asyncio.get_running_loop().sock_connect(probe, address)
        except ConnectionRefusedError:
            return True
        return False


class Voter(Protocol):
    """The voter behind the links, such as `fencepost.cluster.node.Node`. No method blocks."""

    @property
    def identity(self) -> Identity:
        """Identity of this voter's disk."""
        ...

    def hello(self, nonce: bytes, life: str) -> bytes:
        """Return this voter's first frame for a new link; `life` is the random ID of this process."""
        ...

    def hello_rejection(self, hello: messages.Hello) -> str | None:
        """Return why the sender of a hello is rejected, or None."""
        ...

    def connected(self, link: Link) -> None:
        """Register a new link, before its first frame."""
        ...

    def received(self, link: Link, frame: bytes) -> None:
        """Handle the next frame."""
        ...

    def disconnected(self, link: Link) -> None:
        """Remove a closed link. Called once, after its last frame."""
        ...

    def on_connection_refused(self, peer: str) -> None:
        """Report that a disconnected peer refused a new TCP connection."""
        ...

    def record_rejection(self, peer: str, why: str) -> None:
        """Report that a peer rejected this voter's handshake."""
        ...


@dataclass(frozen=True, slots=True)
class LinkTiming:
    """Link timeouts and limits.

    Attributes:
        handshake_s: timeout for connecting and exchanging hellos.
        heartbeat_s: idle time before a ping. The peer has half as long to respond.
        redial_min_s: initial reconnect backoff, which doubles up to `redial_max_s`.
        twin_s: idle time after which another process with the same disk may replace a link.
        queue_bytes: send queue limit.
    """

    handshake_s: float = 2.0
    heartbeat_s: float = 2.0
    redial_min_s: float = 0.05
    redial_max_s: float = 0.5
    twin_s: float = 3.0
    queue_bytes: int = messages.LINK_QUEUE_BYTES


class HandshakeRejected(Exception):
    """The handshake was rejected, by this side if `here` is set.

    `why` is the reason, and `peer` the other voter's name, or "?" if it is not yet known.
    """

    def __init__(self, why: str, *, here: bool, peer: str = "?") -> None:
        super().__init__(why)
        self.why = why
        self.here = here
        self.peer = peer


class PeerLinks:
    """The links of one voter to all others."""

    def __init__(
        self,
        *,
        node: Voter,
        addresses: AddressBook,
        token: bytes,
        randomness: Randomness,
        timing: LinkTiming | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """Configure the links and draw a random ID for this process; `run` connects them.

        Args:
            addresses: each voter's addresses, which handshakes update; may include this voter's.
            token: the cluster bearer token. Assign the attribute to rotate it.
            randomness: for nonces and reconnect jitter.
            tls: the context for https URLs. A peer's certificate must match its name.
        """
        self._node = node
        self._addresses, self._urls = addresses, addresses.cluster_urls
        self.token = token
        self._randomness = randomness
        self._timing = timing or LinkTiming()
        self._tls = tls
        self._links: dict[str, PeerLink] = {}
        self._link_closed = {peer: asyncio.Event() for peer in self._urls}
        self._tried_urls: dict[str, set[str]] = {peer: set() for peer in self._urls}
        self._last_errors: dict[str, str] = {}
        self._process_id = self._new_nonce().hex()
        self._open = False

    async def run(self) -> None:
        """Dial the peers whose names sort earlier and accept the others, until cancelled; then close every link.

        Also probes peers that disconnect, and enables redaction of aiohttp's logs.
        """
        redact_aiohttp_logs()
        own = self._node.identity.name
        self._open = True
        try:
            async with (
                aiohttp.ClientSession() as session,
                asyncio.TaskGroup() as group,
            ):
                for peer in sorted(self._urls):
                    if peer != own:
                        group.create_task(self._probe_on_disconnect(peer))
                    if peer < own:
                        group.create_task(self._reconnect_forever(session, peer))
                    if peer > own:
                        group.create_task(self._call_while_unlinked(session, peer))
                await asyncio.Event().wait()  # a voter without peers still accepts connections
        finally:
            self._open = False
            for link in list(self._links.values()):
                link.close("this voter is shutting down")

    def linked_host(self, peer: str) -> str | None:
        """Return the IP address at the other end of a peer's link, if it has one."""
        link = self._links.get(peer)
        return None if link is None else link.host

    async def accept(self, socket: web.WebSocketResponse, principal: Principal) -> None:
        """Handshake with a peer that connected to `PATH`, then carry its frames until it closes; log a rejection."""
        del principal  # all voters share the cluster bearer; the hello says which one this is
        try:
            async with asyncio.timeout(self._timing.handshake_s):
                link = await self._handshake_incoming(socket)
        except HandshakeRejected as refused:
            await self._abort_handshake(socket, refused)
            return
        except CONNECTION_ERRORS:  # TimeoutError is one
            await self._abort_handshake(socket, HandshakeRejected("no hello received", here=True))
            return
        await self._serve(link)

    async def _reconnect_forever(self, session: aiohttp.ClientSession, peer: str) -> None:
        """Keep a link to `peer` open, redialling with jittered exponential backoff that resets after a success."""
        backoff = Backoff(self._randomness.random, first_s=self._timing.redial_min_s, max_s=self._timing.redial_max_s)
        while True:
            if await self._dial(session, peer):
                backoff.reset()
            await asyncio.sleep(backoff.next_delay_s())

    async def _call_while_unlinked(self, session: aiohttp.ClientSession, peer: str) -> None:
        """Send our hello to a peer that should dial this voter but does not, since it may be dialling another address.

        A voter that announces nothing is normally dialled, so it first waits for `handshake_s`.
        """
        patience_s = self._timing.handshake_s if self._addresses.own is None else 0.0
        now_s = asyncio.get_running_loop().time
        linked_s = now_s()
        while True:
            if peer in self._links:
                linked_s = now_s()
            elif now_s() - linked_s >= patience_s:
                await self._dial(session, peer)
            await asyncio.sleep(self._timing.redial_max_s)

    def _next_url(self, peer: str) -> str:
        """Return the peer's most likely URL that has not been tried in this round."""
        urls, tried = self._addresses.urls_to_dial(peer), self._tried_urls[peer]
        if tried.issuperset(urls):
            tried.clear()
        url = next(each for each in urls if each not in tried)
        tried.add(url)
        return url

    async def _probe_on_disconnect(self, peer: str) -> None:
        """Each time a peer's link ends, probe whether its address refuses connections, and tell the voter.

        It probes more than once, since a dying process closes its sockets one after the other.
        """
        while True:
            await self._link_closed[peer].wait()
            self._link_closed[peer].clear()
            for delay_s in PROBE_DELAYS_S:
                await asyncio.sleep(delay_s)
                if peer in self._links:
                    break
                if await refuses_connections(self._urls[peer], self._timing.handshake_s):
                    self._node.on_connection_refused(peer)
                    break

    async def _dial(self, session: aiohttp.ClientSession, peer: str) -> bool:
        """Dial once and serve the link until it closes; log failures, and return whether a link was established."""
        url, linked, failure = self._next_url(peer), False, None
        try:
            async with (
                asyncio.timeout(self._timing.handshake_s) as limit,
                session.ws_connect(
                    url.rstrip("/") + PATH,
                    headers={"Authorization": f"Bearer {self.token.decode('ascii')}"},
                    heartbeat=self._timing.heartbeat_s,
                    max_msg_size=MAX_MESSAGE_BYTES,
                    timeout=aiohttp.ClientWSTimeout(ws_close=_CLOSE_WAIT_S),
                    ssl=self._tls or system_context(),
                    server_hostname=None if self._tls is None else peer,
                ) as socket,
            ):
                try:
                    link = await self._handshake_outgoing(socket, peer)
                except HandshakeRejected as refused:
                    await self._abort_handshake(socket, refused, report=url == self._urls[peer])
                    return False
                limit.reschedule(None)
                linked = True
                await self._serve(link)
        except TimeoutError:
            failure = f"no response within {self._timing.handshake_s:g} s"
        except aiohttp.WSServerHandshakeError as error:
            hint = "; check that both use the same cluster credential" if error.status in {401, 403} else ""
            failure = f"its listener returned HTTP {error.status}{hint}"
        except CONNECTION_ERRORS as error:
            failure = describe_tls_error(error) or f"cannot connect ({type(error).__name__})"
        if failure is not None and url == self._urls[peer]:  # the other URLs are expected to fail
            self._log_failure(peer, failure)
        return linked

    async def _handshake_outgoing(self, socket: Socket, peer: str) -> PeerLink:
        """Exchange hellos on an outgoing connection; raise `HandshakeRejected` if either side rejects the other.

        This side rejects an unacceptable hello, a copied disk, or a voter other than `peer`.
        """
        nonce = self._new_nonce()
        await socket.send_bytes(self._hello(nonce))
        hello = await _receive_hello(socket, peer)
        why = self._node.hello_rejection(hello) or self._duplicate_disk_error(hello)
        if why is None and hello.name != peer:
            why = f"found {hello.name} at the address of {peer}"
        if why is not None:
            raise HandshakeRejected(why, here=True, peer=peer)
        self._record_addresses(hello)
        return self._make_link(socket, hello, messages.derive_session_id(nonce, hello.nonce))

    async def _handshake_incoming(self, socket: Socket) -> PeerLink:
        """Exchange hellos on an incoming connection; raise `HandshakeRejected` if either side rejects the other.

        This side rejects an unacceptable hello, a copied disk, another holder's certificate, and any peer while `run`
        is not active. From a peer that should wait to be dialled, it takes only the addresses.
        """
        hello = await _receive_hello(socket, "?")
        own, why = self._node.identity, self._node.hello_rejection(hello) or self._duplicate_disk_error(hello)
        peer_cert = socket.get_extra_info("peercert")
        if why is None and peer_cert is not None and certificate_subject(peer_cert) != ("voter", hello.name):
            why = f"{hello.name} presented the certificate of {' '.join(certificate_subject(peer_cert))}"
        if why is None and not self._open:
            why = f"{own.name} is not accepting connections"
        if why is not None:
            raise HandshakeRejected(why, here=True, peer=hello.name)
        self._record_addresses(hello)
        if hello.name < own.name:
            if (older := self._links.get(hello.name)) is not None and older.life != hello.life:
                older.close("replaced by a newer connection")
            raise HandshakeRejected(_wait_to_be_dialled(hello.name, own.name), here=True, peer=hello.name)
        nonce = self._new_nonce()
        await socket.send_bytes(self._hello(nonce))
        return self._make_link(socket, hello, messages.derive_session_id(hello.nonce, nonce))

    def _hello(self, nonce: bytes) -> bytes:
        """Return the node's hello, with this voter's announcement and those that it has received."""
        hello = messages.decode_hello(self._node.hello(nonce, self._process_id))
        own = self._addresses.own or Addresses("")
        return messages.encode_hello(
            replace(hello, url=own.cluster, admission_url=own.admission, peer_urls=self._addresses.hints())
        )

    def _record_addresses(self, hello: messages.Hello) -> None:
        """Take the addresses from a hello that has passed every check, and dial the sender's current URL next."""
        peer, before = hello.name, self._urls.get(hello.name)
        self._addresses.record(peer, hello.disk_id, Addresses(hello.url, hello.admission_url) if hello.url else None)
        self._addresses.record_hints(hello.peer_urls)
        self._tried_urls.get(peer, set()).clear()
        if self._urls.get(peer) != before:
            _log.warning("voter address changed", peer=peer, old=before, new=self._urls[peer])

    def _duplicate_disk_error(self, hello: messages.Hello) -> str | None:
        """Return a rejection if another process with the same disk ID is connected, otherwise None.

        After a power loss, this delays the restarted voter until its old link has been idle for `twin_s`.
        """
        linked = self._links.get(hello.name)
        if linked is None or linked.disk_id != hello.disk_id or linked.life == hello.life:
            return None
        if asyncio.get_running_loop().time() - linked.last_received_s > self._timing.twin_s:
            return None
        return (
            f"another process is connected with the disk ID of {hello.name}, so one data directory is a copy; stop"
            " the copy and delete its directory"
        )

    def _make_link(self, socket: Socket, hello: messages.Hello, session: str) -> PeerLink:
        """Wrap a socket that completed its handshake, without registering or starting the link."""
        return PeerLink(socket, hello=hello, session=session, queue_bytes=self._timing.queue_bytes)

    async def _serve(self, link: PeerLink) -> None:
        """Close the peer's older link, register this one with the node, and carry its frames until it closes."""
        older = self._links.get(link.peer)
        if older is not None:
            older.close("replaced by a newer connection")
            self._unregister(older)
        self._links[link.peer] = link
        self._last_errors.pop(link.peer, None)
        _log.info("link up", peer=link.peer, session=link.session)
        self._node.connected(link)
        try:
            why = await link.run(self._node.received)
            _log.info("link down", peer=link.peer, session=link.session, why=why)
        finally:
            self._unregister(link)

    def _unregister(self, link: PeerLink) -> None:
        """If this is the peer's current link, remove it, notify the node and wake any task waiting for its close."""
        if self._links.get(link.peer) is link:
            del self._links[link.peer]
            self._node.disconnected(link)
            if link.peer in self._link_closed:
                self._link_closed[link.peer].set()

    async def _abort_handshake(self, socket: Socket, refused: HandshakeRejected, *, report: bool = True) -> None:
        """Close the socket, sending our own refusal to the peer. With `report`, log it and pass theirs to the node."""
        is_call = refused.why == _wait_to_be_dialled(*sorted((self._node.identity.name, refused.peer)))
        if report and not is_call:
            self._log_failure(refused.peer, f"{'refused' if refused.here else 'it refused'}: {refused.why}")
            if not refused.here and refused.peer in self._urls:
                self._node.record_rejection(refused.peer, refused.why)
        await close_socket(socket, messages.encode_goodbye("", refused.why) if refused.here else None, refused.why)

    def _log_failure(self, peer: str, why: str) -> None:
        """Log why there is no link, once until the reason changes: peers redial several times a second."""
        peer = peer if peer in self._urls else "?"  # untrusted names must not grow the dictionary
        if self._last_errors.get(peer) != why:
            self._last_errors[peer] = why
            _log.warning("no link", peer=peer, why=why)

    def _new_nonce(self) -> bytes:
        """Draw `NONCE_BYTES` random bytes."""
        return self._randomness.getrandbits(8 * messages.NONCE_BYTES).to_bytes(messages.NONCE_BYTES, "big")


def _wait_to_be_dialled(caller: str, dialer: str) -> str:
    """Return the response to a call. Callers recognize this text, which every release sends."""
    return f"{caller} must wait to be dialled by {dialer}, whose name sorts later"


async def _receive_hello(socket: Socket, peer: str) -> messages.Hello:
    """Receive the peer's hello. Any other frame raises `HandshakeRejected`, with the peer's reason if it sent one."""
    message = await socket.receive()
    if message.type is not aiohttp.WSMsgType.BINARY:
        raise HandshakeRejected(close_reason(message), here=False, peer=peer)
    try:
        return messages.decode_hello(message.data)
    except messages.Malformed as fault:
        peer_reason = _goodbye_reason(message.data)
        raise HandshakeRejected(peer_reason or str(fault), here=peer_reason is None, peer=peer) from None


def _goodbye_reason(frame: bytes) -> str | None:
    """Return the reason in a Goodbye frame, or None for any other frame, even a malformed one."""
    try:
        message = messages.decode_frame(frame).message
    except messages.Malformed:
        return None
    return message.why if isinstance(message, messages.Goodbye) else None
