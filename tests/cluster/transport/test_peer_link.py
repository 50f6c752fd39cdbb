"""A socket error at any point closes the link and affects nothing else."""

import asyncio
from typing import Any
from unittest.mock import create_autospec

import aiohttp
import pytest

from fencepost.cluster.transport.peer_link import PeerLink
from tests.support.peer_links import hello_of


def breaking_socket(fault: Exception) -> Any:
    """Raises when it is read, as aiohttp does when a ping waits before the peer's end of the connection."""
    socket = create_autospec(aiohttp.ClientWebSocketResponse, instance=True)
    socket.receive.side_effect = fault
    socket.get_extra_info.return_value = None
    return socket


FAULTS = [
    aiohttp.ClientConnectionResetError("Cannot write to closing transport"),
    aiohttp.ClientError("as a class"),
    ConnectionResetError(),
    BrokenPipeError(),
]


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: type(fault).__name__)
async def test_a_socket_read_error_closes_only_its_link(fault: Exception) -> None:
    link = PeerLink(breaking_socket(fault), hello=hello_of("node2"), session="s", queue_bytes=1000)
    async with asyncio.timeout(20):
        assert await link.run(lambda _link, _frame: None) == "the connection broke"
