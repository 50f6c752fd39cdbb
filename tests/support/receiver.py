"""A raw HTTP endpoint that records requests and sends arbitrary responses."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from ipaddress import ip_network
from pathlib import Path

from fencepost.cluster.http.accepting import stop_accepting
from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.http.webhook import Delivery, WebhookEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import Claim, Endpoint, Value, WebhookTarget
from tests.support.commands import HostClock
from tests.support.fake_owner import claim

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
LOOPBACK = (ip_network("127.0.0.0/8"), ip_network("::1"))


@dataclass(frozen=True)
class Received:
    """One request: its first line, its headers in order, its body."""

    line: str
    headers: Sequence[tuple[str, str]]
    body: bytes

    def __getitem__(self, name: str) -> str:
        """Return the value of a header that occurs exactly once, ignoring case."""
        (value,) = [value for each, value in self.headers if each.lower() == name.lower()]
        return value

    def names(self) -> list[str]:
        """Return the lowercased header names in order."""
        return [name.lower() for name, _ in self.headers]


Answer = bytes | Callable[[asyncio.StreamWriter], Awaitable[None]]


@dataclass
class Receiver:
    """An endpoint's state. `answer` is the raw response, or a coroutine function that writes it."""

    port: int = 0
    answer: Answer = OK
    received: list[Received] = field(default_factory=list)
    request_arrived: asyncio.Event = field(default_factory=asyncio.Event)
    hung_up: asyncio.Event = field(default_factory=asyncio.Event)
    serving: set[asyncio.Task[None]] = field(default_factory=set)

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Record one request, send `answer`, close the connection and set `hung_up`."""
        self.serving.add(asyncio.current_task())
        try:
            head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
            headers = [(name, value) for name, _, value in (line.partition(": ") for line in head[1:] if line)]
            length = next((int(value) for name, value in headers if name.lower() == "content-length"), 0)
            self.received.append(Received(head[0], headers, await reader.readexactly(length)))
            self.request_arrived.set()
            if callable(self.answer):
                await self.answer(writer)
            else:
                writer.write(self.answer)
                await writer.drain()
        except ConnectionError, asyncio.IncompleteReadError, asyncio.CancelledError:
            pass
        finally:
            writer.close()
            self.hung_up.set()


@asynccontextmanager
async def receiver(answer: Answer = OK) -> AsyncIterator[Receiver]:
    """Yield a `Receiver` that listens on a free loopback port."""
    made = Receiver(answer=answer)
    server = await asyncio.start_server(made.serve, "127.0.0.1", 0)
    made.port = server.sockets[0].getsockname()[1]
    try:
        yield made
    finally:
        await stop_accepting(server)
        for task in made.serving:
            task.cancel()
        await asyncio.gather(*made.serving, return_exceptions=True)


def delivery_claim(
    url: Value,
    body: str = "{}",
    *,
    attempt: int = 1,
    timeout_ms: int = 60_000,
    headers: Mapping[str, Value] | None = None,
    sign_with: tuple[str, ...] = (),
) -> Claim:
    """Return a claim for a webhook delivery of run `r1` to `url`."""
    endpoint = Endpoint(url=url, timeout_ms=timeout_ms, headers=dict(headers or {}), sign_with=sign_with)
    target = WebhookTarget(endpoint="hook", body=body)
    return claim(("r1", attempt), incarnation="i", ledger="l", target=target, endpoint=endpoint)


@asynccontextmanager
async def webhook_engine(
    folder: Path, *, allowed_networks: Sequence[object] = LOOPBACK
) -> AsyncIterator[WebhookEngine]:
    """Yield a real webhook engine that reads secrets from `folder/secrets`."""
    async with WebhookEngine(SecretFiles(folder / "secrets"), networks=allowed_networks, clock=HostClock()) as engine:
        yield engine


async def submit_delivery(engine: WebhookEngine, claimed: Claim) -> Delivery:
    """Start a delivery with fencing token 7, without waiting for its outcome."""
    binding = claimed.binding
    return await engine.submit(LaunchCapability(binding.run_id, binding.attempt, 7, mint=MINT), claimed)


async def run_delivery(engine: WebhookEngine, claimed: Claim) -> Outcome:
    """Start a delivery and wait for its outcome."""
    async with asyncio.timeout(90):
        return await (await submit_delivery(engine, claimed)).observe()


def write_secret(folder: Path, name: str, text: str, namespace: str = "demo") -> None:
    """Write the owner-only file `folder/secrets/NAMESPACE/NAME`."""
    path = folder / "secrets" / namespace / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text + "\n")
    path.chmod(0o600)
