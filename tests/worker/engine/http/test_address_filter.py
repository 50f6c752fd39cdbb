"""Webhook destinations are checked by the dialled address, regardless of the name in the URL (C68)."""

import asyncio
import socket
import threading
from ipaddress import ip_network
from pathlib import Path

import pytest

from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.http import address_filter
from fencepost.worker.engine.http.address_filter import AddressBlocked, check_address
from tests.support.receiver import LOOPBACK, delivery_claim, receiver, run_delivery, webhook_engine

INSIDE = [
    "http://[::ffff:127.0.0.1]/",
    "http://[::ffff:7f00:1]/",
    "http://[::1]/",
    "http://[::]/",
    "http://0.0.0.0/",
    "http://127.0.0.1/",
    "http://localhost/",
    "http://2130706433/",
    "http://0x7f000001/",
    "http://0177.0.0.1/",
    "http://127.1/",
    "http://①27.0.0.1/",
    "http://[64:ff9b::a9fe:a9fe]/",
    "http://[2002:7f00:1::]/",
    "http://[2001:0:7f00:1::]/",
    "http://[::127.0.0.1]/",
    "http://10.0.0.1/",
    "http://172.16.0.1/",
    "http://192.168.0.1/",
    "http://100.64.0.1/",
    "http://169.254.169.254/",
    "http://[fd00:ec2::254]/",
    "http://[fe80::1%25lo]/",
    "http://224.0.0.1/",
    "http://[ff02::1]/",
    "http://255.255.255.255/",
    "http://user:pw@10.0.0.1/",
    "file:///etc/passwd",
]


@pytest.mark.parametrize("url", INSIDE)
async def test_c68_no_spelling_of_a_private_address_is_dialled(
    tmp_path: Path, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def connects(*_: object) -> None:
        raise AssertionError("it was dialled")

    monkeypatch.setattr(asyncio.get_running_loop(), "sock_connect", connects)
    async with webhook_engine(tmp_path, allowed_networks=()) as engine:
        try:
            outcome = await run_delivery(engine, delivery_claim(url))
        except Refused:
            return
    assert (outcome.succeeded, outcome.reason) == (False, "refused")
    assert "pw" not in outcome.tail


def answers(monkeypatch: pytest.MonkeyPatch, *addresses: str) -> list[str]:
    """Have every name lead to these addresses; returns the names that are asked for."""
    asked = []

    def getaddrinfo(host: str, port: int, *_: object, **__: object) -> list[object]:
        asked.append(host)
        found = [(socket.AF_INET6 if ":" in each else socket.AF_INET, each) for each in addresses]
        return [(family, socket.SOCK_STREAM, 6, "", (each, port)) for family, each in found]

    monkeypatch.setattr(address_filter.socket, "getaddrinfo", getaddrinfo)
    return asked


async def test_c68_a_name_with_any_private_address_is_rejected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    asked = answers(monkeypatch, "93.184.215.14", "127.0.0.1")
    async with receiver() as at, webhook_engine(tmp_path, allowed_networks=()) as engine:
        outcome = await run_delivery(engine, delivery_claim(f"http://mixed.example:{at.port}/"))
    assert (outcome.reason, at.received, asked) == ("refused", [], ["mixed.example"])
    assert "127.0.0.1 is blocked" in outcome.tail
    assert "networks" in outcome.tail


async def test_c68_an_address_is_checked_again_at_connect_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The name was public when it was looked up: only the socket's own judge is left."""
    answers(monkeypatch, "127.0.0.1")
    real = address_filter.check_address
    seen = []

    def once_public(text: str, allowed: object) -> None:
        seen.append(text)
        if len(seen) > 1:
            real(text, allowed)

    monkeypatch.setattr(address_filter, "check_address", once_public)
    async with receiver() as at, webhook_engine(tmp_path, allowed_networks=()) as engine:
        outcome = await run_delivery(engine, delivery_claim(f"http://rebinding.example:{at.port}/"))
    assert (outcome.reason, at.received) == ("refused", [])


async def test_allowed_networks_are_reached_by_name_and_number(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    answers(monkeypatch, "127.0.0.1")
    async with receiver() as at, webhook_engine(tmp_path, allowed_networks=LOOPBACK) as engine:
        for host in ("ledger.example", "127.0.0.1", "[::ffff:127.0.0.1]"):
            outcome = await run_delivery(engine, delivery_claim(f"http://{host}:{at.port}/"))
            assert outcome.succeeded, outcome


@pytest.mark.parametrize(
    "public", ["93.184.215.14", "2606:2800:21f:cb07::1", "::ffff:93.184.215.14", "64:ff9b::5db8:d70e"]
)
def test_public_addresses_are_always_allowed(public: str) -> None:
    check_address(public, ())


def test_an_allowed_network_does_not_allow_other_private_addresses() -> None:
    check_address("10.1.2.3", [ip_network("10.1.0.0/16")])
    check_address("::ffff:10.1.2.3", [ip_network("10.1.0.0/16")])
    for other in ("10.2.0.1", "fd00::1", "127.0.0.1"):
        with pytest.raises(AddressBlocked, match="networks"):
            check_address(other, [ip_network("10.1.0.0/16")])


async def test_a_hung_dns_lookup_does_not_block_others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    release = threading.Event()

    def getaddrinfo(host: str, port: int, *_: object, **__: object) -> list[object]:
        if host.startswith("silent"):
            release.wait()
            raise OSError("no answer")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", port))]

    monkeypatch.setattr(address_filter.socket, "getaddrinfo", getaddrinfo)
    async with receiver() as at, webhook_engine(tmp_path) as engine, asyncio.TaskGroup() as group:
        silent = [
            group.create_task(run_delivery(engine, delivery_claim(f"http://silent{n}.example/"))) for n in range(50)
        ]
        await asyncio.sleep(0)
        try:
            assert (await run_delivery(engine, delivery_claim(f"http://well.example:{at.port}/"))).succeeded
            assert not any(each.done() for each in silent)
        finally:
            release.set()
    assert {each.result().reason for each in silent} == {"no_connection"}
