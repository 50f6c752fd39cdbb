"""Parses the listen addresses (`host:port`) and base URLs of configuration files."""

import ipaddress
import re
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

HIGHEST_PORT: Final = 65_535
ANY_IPV4: Final = "0.0.0.0"  # noqa: S104 -- bound only by listeners that use TLS
WILDCARDS: Final = frozenset({ANY_IPV4, "::"})

_HOST_NAME: Final = re.compile(r"[A-Za-z0-9]([A-Za-z0-9.-]{0,251}[A-Za-z0-9])?")
_LABEL: Final = re.compile(r"[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?")


class BadAddress(ValueError):
    """Invalid address. The message never includes it, because a URL can contain a password."""


@dataclass(frozen=True, slots=True)
class Address:
    """Where a listener binds; port 0 takes any free one."""

    host: str
    port: int

    def __str__(self) -> str:
        """Return `host:port`, with an IPv6 host in brackets."""
        return f"{bracketed(self.host)}:{self.port}"

    @property
    def local(self) -> Address:
        """The address at which this host reaches the listener."""
        return Address({ANY_IPV4: "127.0.0.1", "::": "::1"}.get(self.host, self.host), self.port)


def parse_listen_address(text: str) -> Address:
    """Return the address in `host:port` (an IPv6 host in brackets).

    Raises:
        BadAddress: there is no port, or the host is neither an IP address nor a name.
    """
    host, colon, port = text.rpartition(":")
    bare = host[1:-1] if host.startswith("[") and host.endswith("]") else host
    if not colon or not _is_port(port) or not is_host(bare) or bracketed(bare) != host:
        raise BadAddress('expected a host and a port, such as "127.0.0.1:7101" or "[::1]:7101"')
    return Address(bare, int(port))


def parse_base_url(text: str) -> str:
    """Validate a base URL and return it without a trailing slash.

    Raises:
        BadAddress: not http or https, no host, a user name, a path, a query, or a port out of range.
    """
    invalid = BadAddress('expected http:// or https://, a host and a port, such as "http://127.0.0.1:7101"')
    if not text.isprintable() or " " in text:  # urlsplit silently drops some of these
        raise invalid
    try:
        parts = urlsplit(text)
        bare = parts.scheme in {"http", "https"} and parts.path in {"", "/"} and not parts.query + parts.fragment
        if not bare or parts.hostname is None or "@" in parts.netloc or not is_host(parts.hostname) or parts.port == 0:
            raise invalid
    except ValueError:  # from urlsplit (unbalanced brackets), from .port (out of range), or our own
        raise invalid from None
    return f"{parts.scheme}://{parts.netloc}"


def is_host(text: str) -> bool:
    """Return whether the text is an IP address (without brackets) or a host name."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return _HOST_NAME.fullmatch(text) is not None
    return True


def advertised_host_error(text: str) -> str | None:
    """Return why other hosts could not connect to this IP address or host name, with the fix; None if they could.

    It is stricter than `is_host`, which must accept every existing configuration.
    """
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        labels = text.split(".")
        if is_host(text) and all(map(_LABEL.fullmatch, labels)) and not labels[-1].isdigit():
            return None
        return "expected an IP address or host name without a port, such as 10.0.0.5"
    if address.is_unspecified or address.is_multicast or text == "255.255.255.255":
        return f"{text} does not identify one host; give the address at which the other hosts reach it"
    return None


def is_loopback(host: str) -> bool:
    """Return whether the host is a loopback address or `localhost`, without a DNS lookup."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def listen_host(advertised: str) -> str:
    """Return the host to bind for an advertised one: the same IP address, or all IPv4 interfaces for a name.

    A host may resolve its own name differently from its peers. Debian maps it to 127.0.1.1.
    """
    try:
        ipaddress.ip_address(advertised)
    except ValueError:
        return advertised if is_loopback(advertised) else ANY_IPV4
    return advertised


def bracketed(host: str) -> str:
    """Return the host for use in `host:port`: in brackets if it is an IPv6 address."""
    return f"[{host}]" if ":" in host else host


def _is_port(text: str) -> bool:
    """Return whether the text is a decimal number from 0 to 65535."""
    return text.isascii() and text.isdigit() and len(text) <= len(str(HIGHEST_PORT)) and int(text) <= HIGHEST_PORT
