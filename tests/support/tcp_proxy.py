"""An in-process TCP proxy between two voters that can delay either direction or reset connections."""

import asyncio
import contextlib

from fencepost.cluster.http.accepting import stop_accepting


class Proxy:
    """Forwards one voter's connections to another.

    Attributes:
        port: where it listens.
    """

    def __init__(self, dialer: str, target: str, address: tuple[str, int], port: int) -> None:
        self.port = port
        self._dialer, self._target, self._address = dialer, target, address
        self._flows = {dialer: asyncio.Event(), target: asyncio.Event()}
        self._cut = False
        self._writers: set[asyncio.StreamWriter] = set()
        self.heal()

    async def run(self) -> None:
        """Serve until cancelled."""
        async with await asyncio.start_server(self._serve, "127.0.0.1", self.port) as server:
            try:
                await asyncio.Event().wait()
            finally:
                await stop_accepting(server)
                self.cut()

    def hold(self, sender: str) -> None:
        """Buffer traffic from `sender` until the proxy is healed, then deliver it in order."""
        self._flows[sender].clear()

    def cut(self) -> None:
        """Reset existing connections and reject new ones."""
        self._cut = True
        for writer in self._writers:
            writer.transport.abort()

    def heal(self) -> None:
        """Accept connections again and resume both directions."""
        self._cut = False
        for flow in self._flows.values():
            flow.set()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Forward an accepted connection, tracking it for `cut`, and abort it afterwards."""
        self._writers.add(writer)
        try:
            await self._forward(reader, writer)
        finally:
            self._writers.discard(writer)
            writer.transport.abort()

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Unless cut, connect to the target and copy both ways until either side closes."""
        with contextlib.suppress(OSError):
            if self._cut:
                return
            far_reader, far_writer = await asyncio.open_connection(*self._address)
            self._writers.add(far_writer)
            try:
                both = (
                    asyncio.ensure_future(_pump(reader, far_writer, self._flows[self._dialer])),
                    asyncio.ensure_future(_pump(far_reader, writer, self._flows[self._target])),
                )
                try:
                    await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
                finally:
                    for pump in both:
                        pump.cancel()
                    await asyncio.gather(*both, return_exceptions=True)
            finally:
                self._writers.discard(far_writer)
                far_writer.transport.abort()


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, flow: asyncio.Event) -> None:
    """Copy bytes until EOF or a socket error, pausing while `flow` is clear."""
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            await flow.wait()
            writer.write(data)
            await writer.drain()
