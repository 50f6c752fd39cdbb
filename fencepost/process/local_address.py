"""Finds out how a host name or address relates to this host. Nothing is sent to it."""

import ipaddress
import socket
from contextlib import suppress


def is_local(host: str) -> bool:
    """Return whether a name or address resolves to an address that this host can bind."""
    for family, address in _resolve(host):
        with suppress(OSError), socket.socket(family) as probe:
            probe.bind((address, 0))
            return True
    return False


def loopback_address(host: str) -> str | None:
    """Return the address that a listener on `host` would bind, if that is a loopback address."""
    return next((address for _, address in _resolve(host)[:1] if ipaddress.ip_address(address).is_loopback), None)


def has_only_ipv6(host: str) -> bool:
    """Return whether a name or address resolves, and to nothing that a listener on 0.0.0.0 accepts."""
    return {family for family, _ in _resolve(host)} == {socket.AF_INET6}


def _resolve(host: str) -> list[tuple[int, str]]:
    try:
        found = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        return []
    return [(family, str(address[0])) for family, _, _, _, address in found]
