"""The HTTP client of the webhook and remote engines: one request per call, to allowed destinations only."""

import asyncio
import socket
import ssl
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from ipaddress import ip_address
from types import SimpleNamespace
from typing import Final

import aiohttp
from yarl import URL

from fencepost.tls.faults import cause_chain
from fencepost.worker.engine.http.address_filter import (
    AddressBlocked,
    Network,
    filtering_connector,
    proxy_connector,
    resolve_allowed,
)
from fencepost.worker.engine.http.proxy import Proxy, host_matches
from fencepost.worker.engine.http.webhook_request import Request
from fencepost.worker.engine.http.webhook_response import MAX_READ_BYTES
from fencepost.worker.engine.linux.host import is_exhausted

MAX_HEADER_BYTES: Final = 64 * 1024


class _LookupFailed(OSError):
    """The destination of a proxied request could not be resolved on this host."""


@dataclass(slots=True)
class Progress:
    """How far a request got."""

    may_have_arrived: bool = False
    """False proves that nothing was sent: the connection, with its tunnel and TLS handshake, was never established."""


class HttpClient:
    """Reaches public addresses and the allowed networks, directly or by proxy. Never retries or follows redirects."""

    def __init__(self, networks: Sequence[Network], proxy: Proxy | None) -> None:
        """Open a direct session, with address filtering, and a session for the proxy."""
        self._networks = networks
        self._proxy = proxy
        self._direct = _new_session(filtering_connector(networks))
        self._proxied = _new_session(proxy_connector(), None if proxy is None else URL(proxy.url))
        self.secrets = frozenset[str]() if proxy is None else proxy.secrets

    async def close(self) -> None:
        await self._direct.close()
        await self._proxied.close()

    async def send(
        self, method: str, request: Request, progress: Progress, *, connect_s: float | None = None
    ) -> aiohttp.ClientResponse:
        """Send a request and return once the response headers have arrived. The caller sets the overall timeout.

        Uses the proxy unless the host bypasses it, and never follows redirects.
        Raises if the address is blocked. If the proxy rejects CONNECT to one address, the host's next one is tried.
        """
        proxy, url, host = self._proxy, request.url, request.url.raw_host or ""
        is_direct = proxy is None or host_matches(host, proxy.bypass)
        send = partial((self._direct if is_direct else self._proxied).request, method, allow_redirects=False)
        send = partial(send, data=request.body or None, timeout=aiohttp.ClientTimeout(connect=connect_s))
        send = partial(send, trace_request_ctx=progress)
        if proxy is None or is_direct or host_matches(host, proxy.hosts):
            return await send(url, headers=request.headers)
        # The proxy gets the address that was checked. Given the name, it might resolve it to another one.
        *others, last = await self._checked_urls(url, connect_s)
        headers = {**request.headers, "Host": request.host}
        send = partial(send, headers=headers, server_hostname=host.rstrip(".") if url.scheme == "https" else None)
        for each in others:
            with suppress(aiohttp.ClientHttpProxyError):  # CONNECT failed, so nothing was sent
                return await send(each)
        return await send(last)

    async def _checked_urls(self, url: URL, timeout_s: float | None) -> list[URL]:
        """Return the URL once for each address of its host, IPv4 first. Raises AddressBlocked or _LookupFailed.

        Plain HTTP is blocked unless the host is an IP address.
        """
        host = url.raw_host or ""
        # A proxy replaces Host with the URL's host (RFC 9112, 3.2.2), so a name cannot be pinned.
        if url.scheme == "http":
            try:
                ip_address(host)
            except ValueError:
                raise AddressBlocked("use https, or add the host to `proxy.hosts` or `proxy.bypass`") from None
        try:
            async with asyncio.timeout(timeout_s):
                found = await resolve_allowed(host, self._networks)
        except AddressBlocked:
            raise
        except OSError as fault:
            raise _LookupFailed from fault
        return [url.with_host(each["host"]) for each in sorted(found, key=lambda one: one["family"] != socket.AF_INET)]


def _new_session(connections: aiohttp.TCPConnector, proxy: URL | None = None) -> aiohttp.ClientSession:
    """Create an HTTP session with bounded headers and no cookies, decompression or automatic resending."""
    trace = aiohttp.TraceConfig()
    trace.on_connection_create_end.append(_note_connected)
    trace.on_connection_reuseconn.append(_note_connected)
    return aiohttp.ClientSession(
        connector=connections,
        proxy=proxy,
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        read_bufsize=MAX_READ_BYTES,
        max_line_size=MAX_HEADER_BYTES,
        max_field_size=MAX_HEADER_BYTES,
        middlewares=(_send_once,),
        trace_configs=[trace],
    )


async def _note_connected(_: aiohttp.ClientSession, context: SimpleNamespace, __: object) -> None:
    context.trace_request_ctx.may_have_arrived = True


async def _send_once(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """Send a request, replacing the errors on which aiohttp would silently repeat it: a permit covers one request."""
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as fault:
        raise aiohttp.ClientConnectionError from fault


async def read_limited(content: aiohttp.StreamReader, max_bytes: int = MAX_READ_BYTES) -> bytes:
    """Return a response body, truncated to `max_bytes`."""
    read = bytearray()
    while chunk := await content.read(max_bytes - len(read)):  # reading 0 bytes returns nothing
        read += chunk
    return bytes(read)


def blocked_reason(fault: BaseException) -> str | None:
    """Return why the destination is not allowed; None for any other error."""
    refused = next((each for each in cause_chain(fault) if isinstance(each, AddressBlocked)), None)
    if refused is not None:
        return f"destination not allowed: {refused}"
    return "invalid address" if isinstance(fault, aiohttp.InvalidURL) else None


def is_unsent(fault: Exception, progress: Progress) -> bool:
    """Return whether a failed request certainly did not reach its destination."""
    return not progress.may_have_arrived or _requires_client_certificate(fault)


def _requires_client_certificate(fault: Exception) -> bool:
    """Return whether the server aborted the handshake for that reason. In TLS 1.3, it does so after the client's part."""
    errors = (each for each in cause_chain(fault) if isinstance(each, ssl.SSLError))
    return any(getattr(each, "reason", None) == "TLSV13_ALERT_CERTIFICATE_REQUIRED" for each in errors)


def is_local_fault(fault: Exception) -> bool:
    """Return whether a request was not sent because of this worker's proxy or resources, whatever its destination."""
    if isinstance(fault, aiohttp.ClientHttpProxyError):
        return fault.status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.PROXY_AUTHENTICATION_REQUIRED}
    lacks_resources = isinstance(fault, aiohttp.ClientConnectorError) and is_exhausted(fault.os_error)
    return lacks_resources or isinstance(fault, aiohttp.ClientProxyConnectionError)


def describe_error(fault: Exception) -> str:
    """Describe a connection error without quoting the request, which may contain secrets."""
    match fault:
        case aiohttp.ClientConnectorCertificateError(certificate_error=ssl.SSLCertVerificationError() as refused):
            message = f"TLS certificate verification failed ({refused.verify_message})"
        case _ if _requires_client_certificate(fault):
            message = "the server requires a TLS client certificate"
        case aiohttp.ClientProxyConnectionError():
            message = f"cannot connect to the proxy ({fault.os_error.strerror or 'no reason given'})"
        case aiohttp.ClientHttpProxyError():
            message = f"the proxy rejected CONNECT with HTTP {fault.status}; check `proxy.credential` and `proxy.hosts`"
        case _LookupFailed():
            message = "DNS lookup failed; if only the proxy can resolve this name, add it to `proxy.hosts`"
        case aiohttp.ClientConnectorError():
            is_dns = isinstance(fault, aiohttp.ClientConnectorDNSError)
            what = f"DNS lookup of {fault.host} failed" if is_dns else "no connection"
            message = f"{what} ({fault.os_error.strerror or 'no reason given'})"
        case aiohttp.ClientPayloadError():
            message = "the response was truncated"
        case aiohttp.ClientResponseError():
            message = "invalid HTTP response, or response headers too large"
        case _:
            message = "connection closed without a response"
    return message
