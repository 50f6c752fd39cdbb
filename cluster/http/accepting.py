"""Starts and stops the flow of connections from a listening socket to an HTTP server."""

import asyncio
import socket as sockets
import ssl
from typing import Final, cast

from fencepost.cluster.http.aiohttp_server import GuardedServer
from fencepost.cluster.http.pacing import PacedSocket
from fencepost.cluster.http.tls_protocol import TlsProtocolFactory

ACCEPT_BACKLOG: Final = 1024
"""The kernel's accept backlog. Beyond it, clients retry after 1 s."""
ACCEPTS_PER_ITERATION: Final = 16
"""Connections accepted per loop iteration. asyncio also uses this as the backlog, so `accept_connections` overrides that."""
SETUP_ITERATIONS: Final = 3
"""Loop iterations after an accept: one each to create the transport, to call `connection_made` and to start serving."""


async def accept_connections(http: GuardedServer, socket: sockets.socket, tls: ssl.SSLContext | None) -> asyncio.Server:
    """Start passing a bound socket's connections to `http`; with `tls`, they count from before their handshake."""
    loop = asyncio.get_running_loop()
    if tls is None:
        server = await loop.create_server(http, sock=socket, backlog=ACCEPTS_PER_ITERATION)
    else:
        factory = TlsProtocolFactory(http, tls)
        paced = cast("sockets.socket", PacedSocket(socket, factory.pacer, loop.time, http.record_long_backlog))
        server = await loop.create_server(factory, sock=paced, backlog=ACCEPTS_PER_ITERATION)
    socket.listen(ACCEPT_BACKLOG)
    return server


async def stop_accepting(server: asyncio.Server) -> None:
    """Close the listening socket, once every connection that it has accepted has reached its protocol.

    `server.close()` alone strands a connection that is still being set up. asyncio either abandons it unclosed, or
    passes it on after the caller has closed all the connections that it knows.
    """
    for socket in server.sockets:
        server.get_loop().remove_reader(socket)
    try:
        for _ in range(SETUP_ITERATIONS):
            await asyncio.sleep(0)
    finally:
        server.close()
