"""The interface of a three-member cluster under test."""

import asyncio
import http.client
import json
from collections.abc import Mapping
from typing import Any, Protocol

from bench.support import wire
from bench.support.processes import Processes

TIMEOUT_S = 2.0


class Cluster(Protocol):
    """Three members on loopback."""

    title: str
    processes: Processes

    @property
    def ports(self) -> Mapping[str, int]:
        """Each member's HTTP port, by name."""
        ...

    def start(self, name: str) -> None:
        """Start one member."""
        ...

    def settled(self) -> str | None:
        """Return the leader if every member is up, connected and caught up; otherwise None."""
        ...

    def change(self) -> bytes:
        """Return an HTTP request for a new write, valid at any member."""
        ...

    def accepted(self, response: wire.Response) -> bool:
        """Whether the write succeeded."""
        ...


def leader_of(cluster: Cluster) -> str:
    """Wait for the cluster to settle and return its leader."""
    return cluster.processes.wait_for(f"{cluster.title} to settle", cluster.settled)


def request_json(port: int, raw: bytes) -> Any:  # noqa: ANN401 - JSON
    """Send a raw request and decode the JSON response; None on any failure."""
    try:
        response = asyncio.run(_send_with_timeout(port, raw))
    except OSError, wire.Truncated:  # includes TimeoutError
        return None
    return json.loads(response.body) if response.status == http.client.OK else None


async def _send_with_timeout(port: int, raw: bytes) -> wire.Response:
    """Send a raw request to a loopback port; raise `TimeoutError` after `TIMEOUT_S`."""
    async with asyncio.timeout(TIMEOUT_S):
        return await wire.send(port, raw)
