"""Probes over the client's transport. Instead of failing over, they contact every listener and classify each failure."""

import json
import socket
import ssl
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from email.utils import parsedate_to_datetime
from typing import Any, Final
from urllib.parse import urlsplit

from fencepost.client.blocking_http import new_connection, send_request
from fencepost.client.messages import Request, ResponseLost
from fencepost.config.address import Address
from fencepost.doctor.facts import Probe
from fencepost.tls.faults import describe_tls_error

TIMEOUT_S: Final = 3.0


WallClock = Callable[[], float]
"""Seconds since the epoch."""


def probe_all(
    urls: Mapping[str, str],
    path: str,
    token: bytes,
    wall_s: WallClock,
    tls: ssl.SSLContext | None = None,
    *,
    cluster_ca: bool = True,
) -> dict[str, Probe]:
    """GET `path` from all URLs in parallel with a bearer token; return each response or failure under its key.

    Takes about `TIMEOUT_S` at most, plus any DNS delay. See `describe_tls_error` for `cluster_ca`.
    """
    with ThreadPoolExecutor(max_workers=len(urls)) as threads:
        futures = {
            name: threads.submit(_probe, url, path, token, wall_s, tls, cluster_ca=cluster_ca)
            for name, url in urls.items()
        }
        return {name: each.result() for name, each in futures.items()}


def probe_own_listener(listen: Address, name: str, token: bytes, tls: ssl.SSLContext) -> Probe:
    """GET a voter's status from the address that it binds on this host. The certificate must have the voter's name."""
    address = listen.local
    url = f"https://{address}"
    try:
        with (
            socket.create_connection((address.host, address.port), TIMEOUT_S) as plain,
            closing(new_connection(url, tls, TIMEOUT_S)) as connection,
        ):
            connection.sock = tls.wrap_socket(plain, server_hostname=name)
            response = send_request(connection, token, Request(url, "GET", "/cluster/status", {}, b""))
    except (OSError, ResponseLost) as error:
        return _classify_failure(error.__cause__ or error, uses_tls=True, cluster_ca=True)
    return Probe(outcome="answered", status=response.status, body=_json_object(response.body))


def _probe(
    url: str, path: str, token: bytes, wall_s: WallClock, tls: ssl.SSLContext | None, *, cluster_ca: bool
) -> Probe:
    """Send one authenticated GET; return the response and clock offset, or the kind of connection failure."""
    sent_s = wall_s()
    try:
        with closing(new_connection(url, tls, TIMEOUT_S)) as connection:
            response = send_request(connection, token, Request(url, "GET", path, {}, b""))
    except ResponseLost as lost:
        return _classify_failure(
            lost.__cause__ or lost, uses_tls=urlsplit(url).scheme == "https", cluster_ca=cluster_ca
        )
    ahead_s = _clock_offset_bounds_s(response.headers.get("date"), sent_s, wall_s())
    return Probe(outcome="answered", status=response.status, body=_json_object(response.body), ahead_s=ahead_s)


def _classify_failure(error: BaseException, *, uses_tls: bool, cluster_ca: bool) -> Probe:
    """Return the probe result for a socket, TLS or HTTP error, with an explanation if TLS caused it."""
    match error:
        case ConnectionRefusedError():
            return Probe(outcome="refused")
        case socket.gaierror():
            return Probe(outcome="no_host")
        case TimeoutError():
            return Probe(outcome="silent")
        case _:
            was_reached = isinstance(error, ConnectionError | ssl.SSLError)
            unreachable = isinstance(error, OSError) and error.errno is not None and not was_reached
            tls_error = describe_tls_error(error, cluster_ca=cluster_ca) if uses_tls else None
            return Probe(outcome="silent" if unreachable else "broken", tls_error=tls_error or "")


def _json_object(body: bytes) -> dict[str, Any]:
    """Parse a body as a JSON object; return an empty dict if it is anything else."""
    with suppress(ValueError):
        found = json.loads(body)
        if isinstance(found, dict):
            return found
    return {}


def _clock_offset_bounds_s(date: str | None, sent_s: float, received_s: float) -> tuple[float, float] | None:
    """Return bounds on the remote clock's offset. Its Date header has whole seconds and was set during the request."""
    with suppress(ValueError, TypeError):
        remote_s = parsedate_to_datetime(date or "").timestamp()
        return remote_s - received_s, remote_s + 1 - sent_s
    return None
