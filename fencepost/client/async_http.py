"""The HTTP transport of the asyncio clients and the console's API proxy."""

import ssl
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from typing import Final

import aiohttp
from yarl import URL

from fencepost.client.messages import (
    CONNECT_TIMEOUT_S,
    MAX_RESPONSE_BYTES,
    NotSent,
    Request,
    Response,
    ResponseLost,
    describe_handshake_error,
)
from fencepost.failover.aio import watching
from fencepost.failover.probe import OWNER_PATH, OwnerView, read_view
from fencepost.failover.selector import PROBE_TIMEOUT_S, Abandoned, VoterSelector
from fencepost.tls.system_trust import system_context

TOTAL_TIMEOUT_FACTOR: Final = 3
"""A response that keeps arriving may take this many times a request's `timeout_s`."""


@dataclass(slots=True)
class _Progress:
    """Whether a request got a connection. One that is abandoned before that is definitely not done."""

    is_sending: bool = False


async def _note_sending(_: aiohttp.ClientSession, context: SimpleNamespace, __: object) -> None:
    context.trace_request_ctx.is_sending = True


def new_session(connector: aiohttp.BaseConnector) -> aiohttp.ClientSession:
    """Return a session for an `AsyncTransport`. It keeps no cookies and adds no content type."""
    trace = aiohttp.TraceConfig()
    trace.on_connection_create_end.append(_note_sending)
    trace.on_connection_reuseconn.append(_note_sending)
    return aiohttp.ClientSession(
        connector=connector,
        cookie_jar=aiohttp.DummyCookieJar(),
        skip_auto_headers=("Content-Type",),
        trace_configs=[trace],
    )


@dataclass(frozen=True, slots=True)
class AsyncTransport:
    """Sends requests, and stops waiting for those that the selector abandons."""

    selector: VoterSelector
    http: aiohttp.ClientSession
    tls: ssl.SSLContext | None = None

    async def send(self, request: Request) -> Response | None:
        """Send a request, as described in `Steps`. Probes use its credential."""
        ask_owner = partial(self._ask_owner, request.headers.get("Authorization", ""))
        progress = _Progress()
        try:
            async with watching(self.selector, request.voter, ask_owner, request.quiet_s):
                return await _exchange(self.http, request, progress)
        except Abandoned as error:
            if progress.is_sending:
                raise ResponseLost(str(error)) from None
            raise NotSent(str(error), is_temporary=True) from None

    async def _ask_owner(self, authorization: str, url: str) -> OwnerView | None:
        """Probe on a new connection, which no hung request delays and a load balancer may pass to another voter."""
        request = Request(url, "GET", OWNER_PATH, {"Authorization": authorization}, b"", PROBE_TIMEOUT_S)
        try:
            async with new_session(aiohttp.TCPConnector(ssl=self.tls or system_context(), force_close=True)) as http:
                response = await _exchange(http, request, _Progress())
        except NotSent, ResponseLost:
            return None
        return None if response is None else read_view(response.status, response.body)


async def _exchange(http: aiohttp.ClientSession, request: Request, progress: _Progress) -> Response | None:
    """Send one request and read up to `MAX_RESPONSE_BYTES` of response, as described in `Steps`."""
    # Normalizing the target could turn a path that the API proxy has checked into another route.
    url = URL(str(URL(request.voter)) + request.http_target, encoded=True)
    limits = aiohttp.ClientTimeout(
        total=TOTAL_TIMEOUT_FACTOR * request.timeout_s,
        connect=request.timeout_s,
        sock_connect=CONNECT_TIMEOUT_S,
        sock_read=request.timeout_s,
    )
    try:
        async with http.request(
            request.method,
            url,
            data=request.body or None,
            headers=request.headers,
            timeout=limits,
            allow_redirects=False,
            trace_request_ctx=progress,
        ) as response:
            body = bytearray()
            async for chunk in response.content.iter_any():
                body += chunk
                if len(body) > MAX_RESPONSE_BYTES:
                    raise ResponseLost(f"the response is longer than {MAX_RESPONSE_BYTES} bytes")
    except aiohttp.ClientSSLError as error:
        raise NotSent(describe_handshake_error(error.__cause__ or error)) from error
    except aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError:
        return None
    except TimeoutError as error:
        raise ResponseLost("timed out waiting for a response; the voter may be hung") from error
    except (aiohttp.ClientError, OSError) as error:
        raise ResponseLost(f"incomplete response ({type(error).__name__})") from error
    return Response(response.status, {name.lower(): value for name, value in response.headers.items()}, bytes(body))
