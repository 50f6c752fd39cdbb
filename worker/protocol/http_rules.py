"""Which URLs and headers an endpoint may have. Shared by `apply` and the senders, so that they cannot disagree."""

import re
from ipaddress import IPv4Address, IPv6Address
from typing import Final, NamedTuple

HOSTNAME: Final = re.compile(r"[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*\.?", re.IGNORECASE | re.ASCII)

_URL: Final = re.compile(r"(https?)://(?:([^/?#@]*)@)?([^/?#@]+)([^#]*)(?:#.*)?", re.IGNORECASE)
_AUTHORITY: Final = re.compile(r"(?:\[([^\]]+)\]|([^:]+))(?::([0-9]{0,5}))?")
_PORTS: Final = range(1, 1 << 16)
_TOKEN: Final = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]{1,128}")  # RFC 9110, 5.6.2
_VALUE: Final = re.compile(r"[^\x00-\x08\x0a-\x1f\x7f]*")
_CONNECTION_HEADERS: Final = frozenset(
    {"host", "content-length", "transfer-encoding", "connection", "keep-alive", "expect", "te", "trailer", "upgrade"}
    | {"accept-encoding"}
)


class Unsendable(ValueError):
    """A URL or header cannot be sent. The message quotes neither URLs nor header values, which may be secret."""


class UrlParts(NamedTuple):
    """A URL exactly as written; `authority` is host and port, `target` is path and query."""

    scheme: str
    userinfo: str | None
    authority: str
    target: str


def split_url(url: str) -> UrlParts:
    """Validate and split an HTTP URL. Raises Unsendable."""
    match = _URL.fullmatch(url)
    if match is None:
        raise Unsendable("invalid url: expected http://HOST or https://HOST")
    if re.fullmatch(r"[!-~]+", url) is None:
        raise Unsendable("invalid url: percent-encode spaces and non-ASCII characters, and use Punycode for the host")
    if not _is_authority(match[3]):
        raise Unsendable("invalid host or port in the url")
    return UrlParts(match[1].lower(), match[2], match[3], match[4])


def _is_authority(text: str) -> bool:
    """Return whether the text is a valid host name or IP address with an optional port."""
    match = _AUTHORITY.fullmatch(text)
    if match is None:
        return False
    ipv6, host, port = match.groups()
    try:
        if ipv6:
            IPv6Address(ipv6)
        elif host.replace(".", "").isdigit():
            IPv4Address(host)
    except ValueError:
        return False
    return bool(ipv6 or HOSTNAME.fullmatch(host)) and (not port or int(port) in _PORTS)


def check_header(name: str, value: str) -> None:
    """Raise Unsendable unless an endpoint may set this header."""
    if _TOKEN.fullmatch(name) is None:
        raise Unsendable(f"invalid header name {name[:60]!r}")
    if _VALUE.fullmatch(value) is None:
        raise Unsendable(f"header {name!r} contains a line break or another control character")
    if name.lower() in _CONNECTION_HEADERS or name.lower().startswith("proxy-"):
        raise Unsendable(f"header {name} belongs to the connection and is set by the worker; remove it")
