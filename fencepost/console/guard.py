"""Whether a request comes from somebody who looks at the console, or from a page of somebody else. Pure.

A browser says which name it called, and which page asked. So no token stands in any form, and none can be out of date.
"""

from collections.abc import Mapping
from typing import Final

from fencepost.cluster.http.allowed_hosts import host_of, is_allowed_host

SAFE: Final = frozenset({"GET", "HEAD"})
"""Methods that change nothing."""


def rejection_reason(method: str, headers: Mapping[str, str], public: str | None) -> str | None:
    """Return why a request is not answered, in words; None if it is.

    Under a name of its own, which it makes point at this machine (DNS rebinding), a foreign page would read the answers. No
    page has an address of this machine as its name, so addresses are always right.

    Args:
        headers: by names in any case.
        public: host and port by which people reach the console through a proxy, in lower case; None if they do not.
    """
    host = headers.get("Host", "").lower()
    if host != public and not is_allowed_host(host_of(f"//{host}"), ()):
        return (
            f'{host[:80]!r} is no name of this console. If it is yours, write it into console.toml: url = "https://…".'
        )
    if method in SAFE:
        return None
    site, origin = headers.get("Sec-Fetch-Site"), headers.get("Origin", "").lower().partition("://")[2]
    if site == "same-origin" or (site is None and origin and origin in {host, public}):
        return None
    return "Nothing was done: the console takes changes from its own pages alone, and this did not come from one."
