"""A fake voter that records link events, with a real listener and peer links."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

import msgspec

from fencepost.cluster import messages
from fencepost.cluster.http.access import VOTERS
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Listener, SocketRoute, bind_socket
from fencepost.cluster.membership.addresses import AddressBook
from fencepost.cluster.ports import Identity, Link
from fencepost.cluster.transport.websocket import MAX_MESSAGE_BYTES, PATH, LinkTiming, PeerLinks
from fencepost.tls.contexts import TlsContexts

TOKEN = b"cluster-SECRETSECRETSECRET"
MEMBERS = {"node1": "1" * 32, "node2": "2" * 32, "node3": "3" * 32}
QUICK = LinkTiming(redial_min_s=0.01, redial_max_s=0.02)


def identity(name: str) -> Identity:
    return Identity("c" * 36, 1, name, MEMBERS[name], MEMBERS)


def hello_of(name: str, nonce: bytes = bytes(16)) -> messages.Hello:
    """Return a valid handshake message from the named voter."""
    own = identity(name)
    return messages.Hello(messages.PROTOCOL_VERSION, own.cluster_id, own.generation, name, own.disk_id, 3, 7, nonce)


RETIRED = "9" * 32


class FakeVoter:
    """Queues (event, peer, session or frame) tuples; `expect_event` waits for the next one."""

    def __init__(self, name: str) -> None:
        self.identity = identity(name)
        self.hello_as = hello_of(name)
        self.notes: asyncio.Queue[tuple[str, str, bytes]] = asyncio.Queue()
        self.refusals: asyncio.Queue[str] = asyncio.Queue()
        self.links: list[Link] = []
        self.hellos = 0
        self.rejections: list[tuple[str, str]] = []
        self.close_on_frame = b""

    def hello(self, nonce: bytes, life: str) -> bytes:
        """Count the call and return the encoded `hello_as` with this nonce and process identity."""
        self.hellos += 1
        return messages.encode_hello(msgspec.structs.replace(self.hello_as, nonce=nonce, life=life))

    def hello_rejection(self, hello: messages.Hello) -> str | None:
        return "this disk was replaced" if hello.disk_id == RETIRED else messages.check_hello(self.identity, hello)

    def connected(self, link: Link) -> None:
        self.links.append(link)
        self.notes.put_nowait(("connected", link.peer, link.session.encode()))

    def received(self, link: Link, frame: bytes) -> None:
        """Queue a frame, and close the link if it equals `close_on_frame`."""
        self.notes.put_nowait(("received", link.peer, frame))
        if frame == self.close_on_frame:
            link.close("what came was wrong")

    def disconnected(self, link: Link) -> None:
        self.notes.put_nowait(("disconnected", link.peer, link.session.encode()))

    def on_connection_refused(self, peer: str) -> None:
        self.refusals.put_nowait(peer)

    def record_rejection(self, peer: str, why: str) -> None:
        self.rejections.append((peer, why))

    async def expect_event(self, event: str) -> bytes:
        """Wait for the next link event, assert its kind and return its session or frame."""
        async with asyncio.timeout(20):
            note = await self.notes.get()
        assert note[0] == event, note
        return note[2]


@asynccontextmanager
async def serving(
    voter: FakeVoter,
    *,
    urls: dict[str, str] | None = None,
    addresses: AddressBook | None = None,
    timing: LinkTiming = QUICK,
    token: bytes = TOKEN,
    running: bool = True,
    port: int = 0,
    tls: TlsContexts | None = None,
    seed: str = "",
) -> AsyncIterator[str]:
    """Run the peers and the cluster listener of one voter; yields the listener's base URL."""
    own = voter.identity.name
    peers = PeerLinks(
        node=voter,
        addresses=addresses or AddressBook(urls or {}),
        token=token,
        randomness=random.Random(own + seed),
        timing=timing,
        tls=None if tls is None else tls.client,
    )
    with bind_socket("cluster", "127.0.0.1", port) as socket:
        listener = Listener(
            name="cluster",
            socket=socket,
            bearers=Authenticator([(Principal("cluster", "cluster"), TOKEN)]),
            routes=[
                SocketRoute(
                    PATH,
                    peers.accept,
                    max_message_bytes=MAX_MESSAGE_BYTES,
                    heartbeat_s=timing.heartbeat_s,
                )
            ],
            access={("GET", PATH): VOTERS},
            max_body_bytes=1,
            tls=None if tls is None else tls.for_voters,
        )
        port = await listener.start()
        async with asyncio.TaskGroup() as group:
            dialling = group.create_task(peers.run()) if running else None
            await asyncio.sleep(0)
            try:
                yield f"{'http' if tls is None else 'https'}://127.0.0.1:{port}"
            finally:
                if dialling is not None:
                    dialling.cancel()
                    await asyncio.wait([dialling])
                await listener.close()


async def until(condition: Callable[[], object]) -> None:
    """Poll until a condition holds, typically that a log line has been captured."""
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110 - structlog's capture is a plain list
            await asyncio.sleep(0.005)


def quick_timing(**changes: float) -> LinkTiming:
    return replace(QUICK, **changes)  # type: ignore[arg-type] - queue_bytes is an int, and given as one
