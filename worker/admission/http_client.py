"""The HTTP client for the admission API."""

import asyncio
import ssl
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from copy import copy as shallow_copy
from math import inf
from types import TracebackType
from typing import Final, NamedTuple, Self

import aiohttp
import msgspec
from msgspec.structs import replace

from fencepost.failover.probe import OwnerView, read_view
from fencepost.failover.selector import Abandoned
from fencepost.tls.faults import describe_tls_error
from fencepost.tls.system_trust import system_context
from fencepost.worker.admission.addresses import MAX_URLS, UrlOrder
from fencepost.worker.admission.client import Rejected, ReplyLost, RequestFailed, Unreachable
from fencepost.worker.admission.owner_finder import OwnerFinder
from fencepost.worker.admission.poll_replies import read_answers, read_poll_reply
from fencepost.worker.engine.http.address_filter import unfiltered_resolver
from fencepost.worker.protocol import (
    COPY_HEADER,
    MAX_BODY_BYTES,
    Answer,
    Answers,
    Fences,
    NotOwner,
    Outputs,
    Permits,
    Poll,
    PollReply,
    Reports,
)
from fencepost.worker.protocol.resources import Resources
from fencepost.worker.protocol.retry_after import retry_after_ms

MAX_REPLY_BYTES: Final = 136 << 20  # 1,000 claims with targets of at most 128 KiB
_REPLY_S: Final = 5.0
_MAX_RETRY_AFTER_S: Final = 30.0
_UNAUTHORIZED: Final = 401
_MISDIRECTED: Final = 421
_OWNERS_REFUSALS: Final = frozenset({409, 429})  # another voter would only forward the request to the same owner
_RELAYED_HEADER: Final = "Fencepost-Relayed"
_REDIRECTS_PER_VOTER: Final = 1  # a follower forwards the request of a worker that comes back
_REDIRECTS_PER_BALANCER: Final = 4  # one from each follower of five voters
_OK: Final = 200
_SERVER_FAULT: Final = 500
_MAX_DETAIL_CHARS: Final = 400


CONNECT_TIMEOUTS_S: Final = (2.0, 2.0, 4.0, 8.0)
"""By the number of recent timeouts. One is expected when a voter's host fails. Voters allow a handshake 10 s."""
STARTUP_TIMEOUT_S: Final = 1.0
"""Until the first timeout of a starting worker, which cannot know yet which of several voters hangs."""
RECENT_TIMEOUT_S: Final = 300.0


class ConnectTimeout:
    """The wait for a connection and its TLS handshake. It is short, to skip a failed voter, and grows with timeouts.

    A host that is short of CPU would otherwise abandon every handshake half done, and the retries would keep it
    overloaded. A success does not reset the timeout, because the next handshake is likely to take as long.
    """

    def __init__(self) -> None:
        self._count, self._last_mono_s = 0, -inf

    def seconds(self, mono_s: float, *, is_starting: bool) -> float:
        if is_starting and self._last_mono_s == -inf:
            return STARTUP_TIMEOUT_S
        return CONNECT_TIMEOUTS_S[min(self._recent_count(mono_s), len(CONNECT_TIMEOUTS_S) - 1)]

    def record_timeout(self, mono_s: float) -> None:
        self._count, self._last_mono_s = self._recent_count(mono_s) + 1, mono_s

    def record_no_owner(self) -> None:
        """Reset the timeout: during an election, waiting longer for failed voters only delays finding the winner."""
        self._count = 0

    def _recent_count(self, mono_s: float) -> int:
        return self._count if mono_s - self._last_mono_s < RECENT_TIMEOUT_S else 0


class Response(NamedTuple):
    """A voter's HTTP response."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class HttpAdmission:
    """Finds the owner among the admission URLs and sends messages to it. Implements `client.Admission`.

    An async context manager. It ignores redirects and proxy environment variables, so the bearer token goes only to the
    URLs of its `UrlOrder`. The token appears in no error or repr.
    """

    def __init__(
        self,
        urls: Sequence[str] | UrlOrder,
        token: bytes,
        copy: str = "",
        reload_token: Callable[[], bytes] | None = None,
        *,
        tls: ssl.SSLContext | None = None,
        resources: Callable[[], Resources | None] = lambda: None,
    ) -> None:
        """Configure the base URLs, which may have a path prefix, and the bearer token.

        Args:
            copy: identifies this instance among workers that share a token (`protocol.COPY_HEADER`).
            reload_token: reloads the token; called after a 401 response.
            tls: the context for HTTPS; None for the system default.
            resources: measures what each poll reports.
        """
        self._instance_id, self._reload_token = copy, reload_token or (lambda: token)
        self._tls, self._resources = tls, resources
        known = urls if isinstance(urls, UrlOrder) else UrlOrder(url.rstrip("/") for url in urls)
        self._finder = OwnerFinder(known, self._ask_owner)
        self._token = token
        self._connect_timeout = ConnectTimeout()
        self._session: aiohttp.ClientSession | None = None
        self._unpooled_session: aiohttp.ClientSession | None = None
        self._opened = AsyncExitStack()

    async def __aenter__(self) -> Self:
        """Open the HTTP sessions, and start watching for a new owner."""
        self._session = await self._opened.enter_async_context(self._new_session(force_close=False))
        self._unpooled_session = await self._opened.enter_async_context(self._new_session(force_close=True))
        finding = asyncio.create_task(self._finder.run())  # noqa: TID251 - a group would wrap the caller's errors
        self._opened.push_async_callback(asyncio.wait, [finding])
        self._opened.callback(finding.cancel)
        return self

    def _new_session(self, *, force_close: bool) -> aiohttp.ClientSession:
        connector = aiohttp.TCPConnector(
            ssl=self._tls or system_context(), resolver=unfiltered_resolver(), force_close=force_close
        )
        return aiohttp.ClientSession(
            headers={"Content-Type": "application/json"}, connector=connector, cookie_jar=aiohttp.DummyCookieJar()
        )

    async def __aexit__(
        self, kind: type[BaseException] | None, fault: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop watching, and close the HTTP sessions."""
        await self._opened.aclose()

    def as_instance(self, instance: str) -> Self:
        """Return a client for another instance of this credential. It shares the session, so do not enter or close it."""
        other = shallow_copy(self)
        other._instance_id = instance  # noqa: SLF001 - of the same class
        return other

    async def poll(self, message: Poll) -> PollReply:
        """Long-poll the owner for claims and instructions; raise RequestFailed on failure."""
        message = replace(message, resources=self._resources())

        async def poll_at(url: str) -> PollReply:
            # Until an address has named its owner, holding the poll would look the same as hanging.
            sent = message if self._finder.knows_owner_at(url) else replace(message, wait_s=0.0)
            response = await self._post(url, "/v1/poll", msgspec.json.encode(sent), message.wait_s + _REPLY_S)
            reply = _decode(url, response, read_poll_reply)
            self._finder.record_poll_reply(url, reply, is_forwarded=_RELAYED_HEADER in response.headers)
            return reply

        return await self._send(poll_at)

    async def permits(self, message: Permits) -> Sequence[Answer]:
        """Request launch permits and return one answer per item; raise RequestFailed on failure."""
        return await self._send_batch("/v1/permits", message)

    async def fences(self, message: Fences) -> Sequence[Answer]:
        """Request that these attempts never get a permit, with one answer each; raise RequestFailed on failure."""
        return await self._send_batch("/v1/fences", message)

    async def reports(self, message: Reports) -> Sequence[Answer]:
        """Send attempt reports and return one answer per item; raise RequestFailed on failure."""
        return await self._send_batch("/v1/reports", message)

    async def exchange(self, message: Reports) -> Answers:
        """Send reports with their permit requests, or alone if that exceeds the body limit. Raises RequestFailed."""
        body = msgspec.json.encode(message)
        if len(body) > MAX_BODY_BYTES:
            alone = replace(message, permits=msgspec.UNSET, offers=msgspec.UNSET)
            return Answers(list(await self.reports(alone)))
        answers = await self._send_body("/v1/reports", body, len(message.items))
        if answers.permits and len(answers.permits) != len(message.permits or ()):
            raise ReplyLost("/v1/reports: the answers do not match the permit requests")
        return answers

    async def outputs(self, message: Outputs) -> Sequence[Answer]:
        """Send requested job output and return one answer per item; raise RequestFailed on failure."""
        return await self._send_batch("/v1/outputs", message)

    async def certificate(self, request: bytes, tls: ssl.SSLContext | None = None) -> bytes:
        """Have any voter sign a PEM certificate request, over `tls` if it is given, and return the PEM certificate.

        May wait a few seconds per voter. Raises RequestFailed.
        """

        async def sign_at(url: str) -> bytes:
            try:
                return _decode(url, await self._post(url, "/v1/certificate", request, _REPLY_S, tls), bytes)
            except (Rejected, ReplyLost) as fault:
                raise Unreachable(str(fault)) from fault  # signing changes nothing, so the next voter may be asked

        return await self._send(sign_at, failure="no voter issued a certificate")

    async def _send_batch(self, path: str, message: Permits | Fences | Reports | Outputs) -> Sequence[Answer]:
        """Send a batch, halving it until it fits the body limit; return one answer per item or raise RequestFailed."""
        body, count = msgspec.json.encode(message), len(message.items)
        if len(body) > MAX_BODY_BYTES:
            first, second = message.items[: count // 2], message.items[count // 2 :]
            answered = await self._send_batch(path, replace(message, items=first))
            return [*answered, *await self._send_batch(path, replace(message, items=second))]
        return (await self._send_body(path, body, count)).items

    async def _send_body(self, path: str, body: bytes, count: int) -> Answers:
        """Send an encoded batch of `count` items, and return its reply or raise RequestFailed."""

        async def send_at(url: str) -> Answers:
            return _decode(url, await self._post(url, path, body, _REPLY_S), read_answers)

        answers = await self._send(send_at)
        if len(answers.items) != count:
            raise ReplyLost(f"{path}: received {len(answers.items)} answers for {count} items")
        return answers

    async def _send[T](self, send_at: Callable[[str], Awaitable[T]], failure: str = "no owner found") -> T:
        """Send a request to the selector's candidates, one at a time, for as long as it has certainly had no effect.

        Raises RequestFailed. After a lost reply, only the caller can decide to send it again.
        """
        finder = self._finder
        failures: dict[str, str] = {}
        redirects = Counter[str]()
        max_redirects = _REDIRECTS_PER_VOTER if len(finder.selector.urls) > 1 else _REDIRECTS_PER_BALANCER
        for _ in range(MAX_URLS):
            url = next((each for each in finder.candidates() if each not in failures), None)
            # A dead host takes seconds to time out, during which an election ends.
            if url is None or (redirects and finder.urls.is_obsolete(url)):
                break
            try:
                return await send_at(url)
            except _Redirected as redirect:
                finder.record_redirect(url, redirect.hint)
                redirects[url] += 1
                if redirect.hint.owner is None:
                    self._connect_timeout.record_no_owner()
                if redirect.hint.owner is None or redirects[url] > max_redirects:
                    failures[url] = f"{url}: not the owner"
            except Unreachable as fault:
                finder.record_failure(url)
                failures[url] = str(fault)
            except RequestFailed as fault:
                if fault.status not in _OWNERS_REFUSALS:
                    finder.record_failure(url)
                raise
        raise Unreachable(f"{failure}; {'; '.join(failures.values())}")

    async def _post(
        self, url: str, path: str, body: bytes, timeout_s: float, tls: ssl.SSLContext | None = None
    ) -> Response:
        """POST to one voter. Raises as `_request`, and ReplyLost if the selector abandons the request."""
        try:
            async with self._finder.attempt(url):
                return await self._request(url, path, body, timeout_s, tls)
        except Abandoned as evidence:
            raise ReplyLost(f"{url}{path}: {evidence}") from None

    async def _ask_owner(self, url: str, target: str, timeout_s: float) -> OwnerView | None:
        try:
            response = await self._request(url, target, None, timeout_s)
        except RequestFailed:
            return None
        return read_view(response.status, response.body)

    async def _request(
        self, url: str, path: str, body: bytes | None, timeout_s: float, tls: ssl.SSLContext | None = None
    ) -> Response:
        """POST a body to one voter, or send a probe without one. Retry a 401 if the token has been rotated.

        Raises Unreachable if it cannot connect, and ReplyLost if the request may have been sent.
        """
        is_probe = body is None
        # Behind a load balancer, the pooled connections lead to the voter that is to be watched from elsewhere.
        session = self._unpooled_session if is_probe and len(self._finder.selector.urls) == 1 else self._session
        assert session is not None, "entered as a context manager"
        loop = asyncio.get_running_loop()
        is_choosing = self._finder.is_starting and len(self._finder.selector.urls) > 1
        connect_s = self._connect_timeout.seconds(loop.time(), is_starting=is_choosing)
        # Only for connecting: a hung owner is not awaited any longer.
        extra_s = max(connect_s - CONNECT_TIMEOUTS_S[0], 0.0)
        limits = aiohttp.ClientTimeout(
            total=timeout_s + extra_s,
            sock_connect=CONNECT_TIMEOUTS_S[-1] if is_probe else connect_s,
            sock_read=timeout_s if extra_s else None,
        )
        token = self._token
        sender = {"Authorization": f"Bearer {token.decode('ascii')}"}
        if self._instance_id:
            sender[COPY_HEADER] = self._instance_id
        try:
            async with session.request(
                "GET" if is_probe else "POST",
                url + path,
                data=body,
                headers=sender,
                timeout=limits,
                allow_redirects=False,
                ssl=tls or True,
            ) as reply:
                response = Response(reply.status, reply.headers, await _read_body(reply))
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as fault:
            if isinstance(fault, aiohttp.ConnectionTimeoutError) and not is_probe:
                self._connect_timeout.record_timeout(loop.time())
            raise Unreachable(
                f"{url}: {describe_tls_error(fault) or f'no connection ({type(fault).__name__})'}"
            ) from fault
        except (aiohttp.ClientError, TimeoutError, OSError) as fault:
            raise ReplyLost(
                f"{url}{path}: the reply was lost ({describe_tls_error(fault) or type(fault).__name__})"
            ) from fault
        if response.status == _UNAUTHORIZED and (reloaded := self._reload_token()) != token:
            self._token = reloaded
            return await self._request(url, path, body, timeout_s, tls)
        return response


class _Redirected(Exception):
    """A voter that is not the owner did nothing."""

    def __init__(self, hint: NotOwner) -> None:
        super().__init__()
        self.hint = hint


def _decode[T](url: str, response: Response, decode: Callable[[bytes], T]) -> T:
    """Decode a 200 response with `decode`; raise `_Redirected` for a 421, and otherwise RequestFailed."""
    try:
        if response.status == _OK:
            return decode(response.body)
        if response.status == _MISDIRECTED:
            raise _Redirected(msgspec.json.decode(response.body, type=NotOwner))
    except msgspec.MsgspecError as fault:
        raise ReplyLost(f"{url}: the reply cannot be read: {fault}") from fault
    raise _error_for_response(url, *response)


class _Problem(msgspec.Struct):
    """The members of an RFC 9457 body that matter here."""

    title: str = ""
    certainty: str = ""
    detail: str = ""

    @property
    def printable_detail(self) -> str:
        """The detail for this worker's log: one printable line of bounded length."""
        return "".join(letter if letter.isprintable() else " " for letter in self.detail[:_MAX_DETAIL_CHARS])


def _error_for_response(url: str, status: int, headers: Mapping[str, str], raw: bytes) -> RequestFailed:
    """Return the exception for an error response: ReplyLost if the request may have had an effect, else Rejected."""
    problem = _parse_problem(raw)
    text = ": ".join(part for part in (f"{url}: status {status}", problem.title, problem.printable_detail) if part)
    delay_ms = retry_after_ms(headers.get("Retry-After"), headers.get("Date"), now_ms=None)
    delay_s = None if delay_ms is None else min(delay_ms / 1000, _MAX_RETRY_AFTER_S)
    if status >= _SERVER_FAULT and problem.certainty != "not_done":
        return ReplyLost(text, retry_after_s=delay_s)
    return Rejected(text, retry_after_s=delay_s, status=status)


def _parse_problem(raw: bytes) -> _Problem:
    """Decode an error body; return an empty problem if it is malformed."""
    try:
        return msgspec.json.decode(raw, type=_Problem)
    except msgspec.MsgspecError:
        return _Problem()


async def _read_body(reply: aiohttp.ClientResponse) -> bytes:
    """Read the response body; raise ClientPayloadError if it exceeds `MAX_REPLY_BYTES`."""
    raw = bytearray()
    async for chunk in reply.content.iter_any():
        raw += chunk
        if len(raw) > MAX_REPLY_BYTES:
            raise aiohttp.ClientPayloadError("the reply is too large")
    return bytes(raw)
