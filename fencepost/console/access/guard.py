"""Protection against CSRF and DNS rebinding. It relies on browser headers, so forms need no tokens that could expire."""

from collections.abc import Collection, Mapping
from typing import Final

from fencepost.cluster.http.allowed_hosts import host_of, is_allowed_host

SAFE_METHODS: Final = frozenset({"GET", "HEAD"})
"""Methods that change nothing."""


def rejection_reason(
    method: str, headers: Mapping[str, str], public_host: str | None, names: Collection[str]
) -> str | None:
    """Return an error for a disallowed Host header or a cross-site request other than GET or HEAD; else None.

    IP addresses are always allowed as the host, because DNS rebinding needs a name.

    Args:
        headers: a case-insensitive mapping.
        public_host: the lower-case host and port of the reverse proxy, if any.
        names: the host names in the console's own certificate.
    """
    host = headers.get("Host", "").lower()
    if host != public_host and not is_allowed_host(host_of(f"//{host}"), names):
        return f'{host[:80]!r} is not an allowed host. If it is yours, set it in console.toml: url = "https://…".'
    if method in SAFE_METHODS:
        return None
    site, origin = headers.get("Sec-Fetch-Site"), headers.get("Origin", "").lower().partition("://")[2]
    if site == "same-origin" or (site is None and origin and origin in {host, public_host}):
        return None
    return "Cross-site request rejected. Nothing was changed."
