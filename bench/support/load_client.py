"""A closed-loop HTTP load generator for both systems: `python -m bench.support.load_client PORT TOKEN|etcd LOAD`.

Prints its results as one line of JSON.
"""

import asyncio
import sys
import time
from collections.abc import Iterator
from itertools import islice

import msgspec

from bench.support import ops, wire
from bench.support.cells import CompareAndSet
from bench.support.dialects import Dialect, Etcd, Fencepost
from bench.support.figures import Load, Measured, Window


class Client(asyncio.Protocol):
    """A keep-alive connection with one request in flight, until the window closes."""

    def __init__(self, dialect: Dialect, window: Window, fresh: Iterator[CompareAndSet], size: int) -> None:
        self._dialect, self._window, self._fresh, self._size = dialect, window, fresh, size
        self._buffer = b""
        self._sent_s = 0.0
        self.ended = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the first request."""
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._send_next()

    def data_received(self, data: bytes) -> None:
        """Record a complete response, then send the next request, or close after a refusal or the window's end."""
        self._buffer += data
        answer = wire.answer(self._buffer)
        if answer is None:
            return
        self._buffer = answer.rest
        accepted = self._dialect.accepted(answer, self._size)
        if self._window.answered(self._sent_s, accepted=accepted):
            self._send_next()
        else:
            self._transport.close()

    def connection_lost(self, exc: Exception | None) -> None:
        """Set `ended`, ignoring any error."""
        del exc
        self.ended.set()

    def _send_next(self) -> None:
        """Send a request for the next batch of operations and record the send time."""
        raw = self._dialect.request(list(islice(self._fresh, self._size)))
        self._sent_s = time.perf_counter()
        self._transport.write(raw)


async def measure(port: int, dialect: Dialect, load: Load) -> Measured:
    """Run the load's clients against a loopback port, and return their throughput and latency."""
    loop, fresh, window = asyncio.get_running_loop(), ops.fresh(), Window(load)
    clients = [Client(dialect, window, fresh, load.shape.ops) for _ in range(load.shape.clients)]
    for client in clients:
        await loop.create_connection(lambda client=client: client, "127.0.0.1", port)  # type: ignore[misc]  # mypy cannot infer a lambda's default
    async with asyncio.timeout(load.warm_s + load.counted_s + 30):
        for client in clients:
            await client.ended.wait()
    return window.measured()


def main(port: str, who: str, load: str) -> None:
    """Run a JSON `load` and print the results. `who` is "etcd" or a Fencepost token."""
    dialect = Etcd() if who == "etcd" else Fencepost(who)
    measured = asyncio.run(measure(int(port), dialect, msgspec.json.decode(load, type=Load)))
    print(msgspec.json.encode(measured).decode())


if __name__ == "__main__":
    main(*sys.argv[1:])
