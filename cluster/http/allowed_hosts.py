"""Host and Origin validation, against DNS rebinding and cross-site requests.

A web page can make a browser call any local port and, by pointing its own name at this host, read the responses.
Browsers always send the requested name and the page's origin. A listener therefore accepts only known names and IP
addresses; a foreign page cannot have this host's address as its name.
"""

import ipaddress
from collections.abc import Collection, Sequence
from functools import lru_cache
from typing import Final
from urllib.parse import urlsplit

from fencepost.cluster.http.problem import Problem

MAX_QUOTED_CHARS: Final = 80
LOCALHOST: Final = "localhost"


def check_host_and_origin(hosts: Sequence[str], origins: Sequence[str], names: Collection[str] | None) -> None:
    """Validate a request's Host and Origin headers.

    Args:
        names: lower-case names allowed in addition to `localhost` and IP addresses. None allows any Host but no Origin,
            for listeners that browsers must not use.

    Raises:
        Problem: 421 for an unknown host, 403 for a foreign origin.
    """
    if names is None:
        if origins:
            raise Problem(403, "Forbidden", "This listener does not accept requests from a browser.", "not_done")
        return
    host = ", ".join(hosts)
    if len(hosts) > 1 or (hosts and not is_allowed_host(host_of(f"//{host}"), names)):  # a browser sends exactly one
        detail = f"Host {host[:MAX_QUOTED_CHARS]!r} is not allowed. To allow it, add it to `hosts` under [listen] in each nodeN.toml, or have your proxy send `Host: localhost`."
        raise Problem(421, "Misdirected Request", detail, "not_done")
    for origin in origins:
        is_same = origin.lower().partition("://")[1:] == ("://", host.lower())
        if not is_same and host_of(origin) not in names:
            detail = f"Origin {origin[:MAX_QUOTED_CHARS]!r} is not allowed. If that page is yours, add its host to `hosts` under [listen] in each nodeN.toml."
            raise Problem(403, "Forbidden", detail, "not_done")


def is_allowed_host(host: str, names: Collection[str]) -> bool:
    """Whether a host is `localhost`, an IP address or one of `names`."""
    return host == LOCALHOST or host in names or _is_ip_address(host)


@lru_cache(maxsize=64)  # checked on every request
def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


@lru_cache(maxsize=64)  # parsed on every request
def host_of(url: str) -> str:
    """Return the host of a URL in lower case, without brackets, port or a dot at its end; "" if there is none."""
    try:
        return (urlsplit(url).hostname or "").removesuffix(".")
    except ValueError:
        return ""
