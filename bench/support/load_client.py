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
from bench.support.codecs import Codec, Etcd, Fencepost
from bench.support.figures import Load, Measurement, Window


class Client(asyncio.Protocol):
    """A keep-alive connection with one request in flight, until the window closes.

    Each request creates the next `size` cells of `creations`. Latencies go to `window`; `closed` is set at the end.
    """

    def __init__(self, codec: Codec, window: Window, creations: Iterator[CompareAndSet], size: int) -> None:
        self._codec, self._window, self._creations, self._size = codec, window, creations, size
        self._buffer = b""
        self._sent_s = 0.0
        self.closed = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the first request."""
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._send_next()

    def data_received(self, data: bytes) -> None:
        """Record a complete response, then send the next request, or close after a refusal or the window's end."""
        self._buffer += data
        response = wire.parse_response(self._buffer)
        if response is None:
            return
        self._buffer = response.rest
        accepted = self._codec.accepted(response, self._size)
        if self._window.record_response(self._sent_s, accepted=accepted):
            self._send_next()
        else:
            self._transport.close()

    def connection_lost(self, exc: Exception | None) -> None:
        """Set `closed`, ignoring any error."""
        del exc
        self.closed.set()

    def _send_next(self) -> None:
        """Send a request for the next batch of operations and record the send time."""
        raw = self._codec.request(list(islice(self._creations, self._size)))
        self._sent_s = time.perf_counter()
        self._transport.write(raw)


async def measure(port: int, codec: Codec, load: Load) -> Measurement:
    """Run the load's clients against a loopback port, and return their throughput and latency."""
    loop, creations, window = asyncio.get_running_loop(), ops.creations(), Window(load)
    clients = [Client(codec, window, creations, load.shape.ops) for _ in range(load.shape.clients)]
    for client in clients:
        await loop.create_connection(lambda client=client: client, "127.0.0.1", port)  # type: ignore[misc]  # mypy cannot infer a lambda's default
    async with asyncio.timeout(load.warm_s + load.window_s + 30):
        for client in clients:
            await client.closed.wait()
    return window.summarize()


def main(port: str, credential: str, load: str) -> None:
    """Run a JSON `load` and print the results. `credential` is "etcd" or a Fencepost token."""
    codec = Etcd() if credential == "etcd" else Fencepost(credential)
    measurement = asyncio.run(measure(int(port), codec, msgspec.json.decode(load, type=Load)))
    print(msgspec.json.encode(measurement).decode())


if __name__ == "__main__":
    main(*sys.argv[1:])
