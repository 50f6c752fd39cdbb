"""Redialling a peer shows whether its process is still there."""

import asyncio
import socket

import pytest

from fencepost.cluster.transport import websocket
from tests.support.peer_links import FakeVoter, serving
from tests.support.processes import free_base_port


def free_port() -> int:
    return free_base_port(1) + 1


async def test_a_closed_port_counts_as_refusing() -> None:
    assert await websocket.refuses_connections(f"http://127.0.0.1:{free_port()}/any/path", 5.0)


async def test_a_silent_listener_does_not_count_as_refusing() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        assert not await websocket.refuses_connections(f"http://127.0.0.1:{silent.getsockname()[1]}", 5.0)


async def test_a_host_name_refuses_only_if_all_its_addresses_do(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", free_port()))]

        async def two(*_: object, **__: object) -> object:
            return [*found, (socket.AF_INET, socket.SOCK_STREAM, 6, "", silent.getsockname())]

        monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", two)
        assert not await websocket.refuses_connections("http://voter.example:9", 5.0)


async def test_a_timeout_does_not_count_as_refusing(monkeypatch: pytest.MonkeyPatch) -> None:
    async def hangs(*_: object) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(asyncio.get_running_loop(), "sock_connect", hangs)
    assert not await websocket.refuses_connections("http://127.0.0.1:9", 0.02)


async def test_either_side_of_a_pair_learns_that_the_other_is_gone() -> None:
    for gone, left in (("node1", "node2"), ("node2", "node1")):
        ports = {name: free_port() for name in (gone, left)}
        urls = {name: f"http://127.0.0.1:{port}" for name, port in ports.items()}
        survivor, victim = FakeVoter(left), FakeVoter(gone)
        async with serving(survivor, urls=urls, port=ports[left]):
            async with serving(victim, urls=urls, port=ports[gone]):
                await survivor.expect_event("connected")
            async with asyncio.timeout(20):
                assert await survivor.refusals.get() == gone


async def test_a_broken_link_between_live_voters_reports_no_refusal() -> None:
    ports = {name: free_port() for name in ("node1", "node2")}
    urls = {name: f"http://127.0.0.1:{port}" for name, port in ports.items()}
    one, two = FakeVoter("node1"), FakeVoter("node2")
    async with (
        serving(one, urls=urls, port=ports["node1"]),
        serving(two, urls=urls, port=ports["node2"]),
    ):
        for _ in range(3):
            await one.expect_event("connected")
            await two.expect_event("connected")
            one.links[-1].close("a test")
            await two.expect_event("received")
            await one.expect_event("disconnected")
            await two.expect_event("disconnected")
        await one.expect_event("connected")
        assert one.refusals.empty()
        assert two.refusals.empty()
