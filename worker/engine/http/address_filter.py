"""SSRF protection: checks the resolved address of every outbound connection."""

import asyncio
import socket
import threading
from collections.abc import Sequence
from concurrent.futures import Future
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import Any, Final, override

from aiohttp import TCPConnector
from aiohttp.abc import AbstractResolver, ResolveResult

from fencepost.tls.system_trust import system_context

Network = IPv4Network | IPv6Network

_IPV4_INSIDE: Final = (ip_network("::ffff:0:0/96"), ip_network("64:ff9b::/96"))
"""IPv4-mapped and NAT64 addresses, which reach the IPv4 address in their last four bytes."""
_PUBLIC_IPV6: Final = ip_network("2000::/3")
_TUNNELS: Final = (ip_network("2002::/16"), ip_network("2001::/32"))  # 6to4 and Teredo can reach any IPv4 address


class AddressBlocked(OSError):
    """The address is blocked. The message names it and the setting that would allow it."""


def filtering_connector(allowed: Sequence[Network]) -> TCPConnector:
    """Return an aiohttp connector restricted to public addresses and the allowed networks.

    Connections are not reused, so a response cannot be attributed to the wrong request. The session closes it.
    """

    def checked_socket(info: tuple[Any, ...]) -> socket.socket:
        """Create an unconnected socket for a `getaddrinfo` entry; raise if its address is not allowed."""
        family, kind, proto, _, address = info
        check_address(address[0], allowed)
        return socket.socket(family, kind, proto)

    return TCPConnector(
        ssl=system_context(), limit=0, force_close=True, resolver=_Resolver(allowed), socket_factory=checked_socket
    )


def proxy_connector() -> TCPConnector:
    """Return a connector for the configured proxy, which may have any address. The caller checks destinations."""
    return TCPConnector(ssl=system_context(), limit=0, resolver=unfiltered_resolver(), force_close=True)


def unfiltered_resolver() -> AbstractResolver:
    """Return a resolver that allows any address and does not use the default executor, which an application can fill."""
    return _Resolver((ip_network("0.0.0.0/0"), ip_network("::/0")))


async def resolve_allowed(host: str, allowed: Sequence[Network]) -> list[ResolveResult]:
    """Return a host's addresses. Raises AddressBlocked if any is not allowed, and OSError if the lookup fails."""
    return await _Resolver(allowed).resolve(host)


def check_address(text: str, allowed: Sequence[Network]) -> None:
    """Raise AddressBlocked unless an IP address is public or in an allowed network."""
    address = _unwrap_ipv4(ip_address(text.partition("%")[0]))
    if any(address in network for network in allowed) or _is_public(address):
        return
    raise AddressBlocked(f"private address {address} is blocked; add it to `networks` in worker.toml")


def _unwrap_ipv4(address: IPv4Address | IPv6Address) -> IPv4Address | IPv6Address:
    """Return the IPv4 address embedded in a mapped or NAT64 address; any other address unchanged."""
    if any(address in network for network in _IPV4_INSIDE):
        return IPv4Address(int(address) & 0xFFFF_FFFF)
    return address


def _is_public(address: IPv4Address | IPv6Address) -> bool:
    """Return whether an address is public. `is_global` alone accepts multicast, tunnels and `::127.0.0.1`."""
    if isinstance(address, IPv6Address) and (
        address not in _PUBLIC_IPV6 or any(address in network for network in _TUNNELS)
    ):
        return False
    return address.is_global and not address.is_multicast


class _Resolver(AbstractResolver):
    """Resolves a host name and rejects it if any of its addresses is blocked.

    Each lookup has its own daemon thread, so an unresponsive DNS server delays neither other lookups nor shutdown. The
    connector merges concurrent lookups of a name and caches the result for 10 seconds.
    """

    def __init__(self, allowed: Sequence[Network]) -> None:
        self._allowed = allowed

    @override
    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        """Resolve a name in a new thread. Raises AddressBlocked if any address is blocked, or OSError on failure."""
        future: Future[list[Any]] = Future()
        threading.Thread(
            target=_getaddrinfo_into, args=(future, host, port, family), name=f"name-{host}"[:40], daemon=True
        ).start()
        found = []
        for kind, _, proto, _, address in await asyncio.wrap_future(future):
            check_address(address[0], self._allowed)
            flags = socket.AI_NUMERICHOST | socket.AI_NUMERICSERV
            found.append(
                ResolveResult(hostname=host, host=address[0], port=port, family=kind, proto=proto, flags=flags)
            )
        return found

    @override
    async def close(self) -> None:
        """Nothing to close."""


def _getaddrinfo_into(future: Future[list[Any]], host: str, port: int, family: int) -> None:
    """Do a blocking DNS lookup and complete `future` with its result or an OSError, unless already cancelled."""
    if not future.set_running_or_notify_cancel():
        return
    try:
        future.set_result(socket.getaddrinfo(host, port, family, socket.SOCK_STREAM))
    except OSError as fault:
        future.set_exception(fault)
    except UnicodeError:  # a label longer than 63 characters
        future.set_exception(OSError("invalid host name"))
