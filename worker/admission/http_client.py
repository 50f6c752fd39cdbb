"""The HTTP client for the admission API."""

import asyncio
import ssl
from collections.abc import Callable, Mapping, Sequence
from copy import copy as shallow_copy
from types import TracebackType
from typing import Final, Self, TypeVar

import aiohttp
import msgspec
from msgspec.structs import replace

from fencepost.tls.faults import describe_tls_error
from fencepost.worker.admission.addresses import MAX_URLS, UrlOrder
from fencepost.worker.admission.client import Rejected, ReplyLost, RequestFailed, Unreachable
from fencepost.worker.admission.connect_timeout import TIMEOUTS_S, ConnectTimeout
from fencepost.worker.admission.poll_replies import read_poll_reply
from fencepost.worker.engine.address_filter import unfiltered_resolver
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

MAX_REPLY_BYTES: Final = 64 << 20  # 1,000 claims with targets of at most 64 KiB
_REPLY_S: Final = 5.0
_MAX_RETRY_AFTER_S: Final = 30.0
_UNAUTHORIZED: Final = 401
_MISDIRECTED: Final = 421
_OK: Final = 200
_SERVER_FAULT: Final = 500
_MAX_DETAIL_CHARS: Final = 400

_read_answers: Final = msgspec.json.Decoder(Answers).decode

T = TypeVar("T")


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
        self._route = urls if isinstance(urls, UrlOrder) else UrlOrder(url.rstrip("/") for url in urls)
        self._token = token
        self._connect_timeout = ConnectTimeout()
        self._session: aiohttp.ClientSession | None = None

    async def __aenter__(self) -> Self:
        """Open the HTTP session, which ignores cookies."""
        self._session = aiohttp.ClientSession(
            headers={"Content-Type": "application/json"},
            connector=aiohttp.TCPConnector(ssl=self._tls or True, resolver=unfiltered_resolver()),
            cookie_jar=aiohttp.DummyCookieJar(),
        )
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, fault: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close the HTTP session, if it is open."""
        if self._session is not None:
            await self._session.close()
            self._session = None

    def as_instance(self, instance: str) -> Self:
        """Return a client for another instance of this credential. It shares the session, so do not enter or close it."""
        other = shallow_copy(self)
        other._instance_id = instance  # noqa: SLF001 - of the same class
        return other

    async def poll(self, message: Poll) -> PollReply:
        """Long-poll the owner for claims and instructions; raise RequestFailed on failure."""
        message = msgspec.structs.replace(message, resources=self._resources())
        return await self._send("/v1/poll", msgspec.json.encode(message), read_poll_reply, message.wait_s + _REPLY_S)

    async def permits(self, message: Permits) -> Sequence[Answer]:
        """Request launch permits and return one answer per item; raise RequestFailed on failure."""
        return await self._send_batch("/v1/permits", message)

    async def fences(self, message: Fences) -> Sequence[Answer]:
        """Request that these attempts never get a permit, with one answer each; raise RequestFailed on failure."""
        return await self._send_batch("/v1/fences", message)

    async def reports(self, message: Reports) -> Sequence[Answer]:
        """Send attempt reports and return one answer per item; raise RequestFailed on failure."""
        return await self._send_batch("/v1/reports", message)

    async def outputs(self, message: Outputs) -> Sequence[Answer]:
        """Send requested job output and return one answer per item; raise RequestFailed on failure."""
        return await self._send_batch("/v1/outputs", message)

    async def certificate(self, request: bytes, tls: ssl.SSLContext | None = None) -> bytes:
        """Have any voter sign a PEM certificate request, over `tls` if it is given, and return the PEM certificate.

        May wait a few seconds per voter. Raises RequestFailed.
        """
        last_error: RequestFailed | None = None
        for url in self._route.order():
            try:
                status, headers, raw = await self._post(url, "/v1/certificate", request, _REPLY_S, tls)
                if status == _OK:
                    return raw
                raise _error_for_response(url, status, headers, raw)
            except RequestFailed as fault:
                last_error = fault
        assert last_error is not None, "a route has a URL"
        raise last_error

    async def _send_batch(self, path: str, message: Permits | Fences | Reports | Outputs) -> Sequence[Answer]:
        """Send a batch, halving it until it fits the body limit; return one answer per item or raise RequestFailed."""
        body, count = msgspec.json.encode(message), len(message.items)
        if len(body) > MAX_BODY_BYTES:
            first, second = message.items[: count // 2], message.items[count // 2 :]
            answered = await self._send_batch(path, replace(message, items=first))
            return [*answered, *await self._send_batch(path, replace(message, items=second))]
        answers = await self._send(path, body, _read_answers, _REPLY_S)
        if len(answers.items) != count:
            raise ReplyLost(f"{path}: received {len(answers.items)} answers for {count} items")
        return answers.items

    async def _send(self, path: str, body: bytes, decode: Callable[[bytes], T], timeout_s: float) -> T:
        """Try each URL until one is the owner. Stop at a rejection or a lost reply.

        Returns the response decoded with `decode`. Raises RequestFailed, and moves a failing URL down the order.
        """
        tried: dict[str, str] = {}
        found_voter = False
        for _ in range(MAX_URLS):
            url = next((each for each in self._route.order() if each not in tried), None)
            # A dead host takes seconds to time out, during which an election ends.
            if url is None or (found_voter and self._route.is_obsolete(url)):
                break
            try:
                return await self._send_to(url, path, body, decode, timeout_s)
            except Unreachable as fault:
                tried[url] = str(fault)
                found_voter = found_voter or fault.status == _MISDIRECTED
            except RequestFailed:
                self._route.demote(url)
                raise
        raise Unreachable(f"no owner found; {'; '.join(tried.values())}")

    async def _send_to(self, url: str, path: str, body: bytes, decode: Callable[[bytes], T], timeout_s: float) -> T:
        """POST once to one voter and decode the response with `decode`; raise RequestFailed on failure."""
        return self._decode_response(url, *await self._post(url, path, body, timeout_s), decode)

    async def _post(
        self, url: str, path: str, body: bytes, timeout_s: float, tls: ssl.SSLContext | None = None
    ) -> tuple[int, Mapping[str, str], bytes]:
        """POST to one voter and return status, headers and body. Retry a 401 if the token has been rotated.

        Raises Unreachable, and marks the URL as failed, if it cannot connect; ReplyLost if the request may have been
        sent.
        """
        assert self._session is not None, "entered as a context manager"
        loop = asyncio.get_running_loop()
        connect_s = self._connect_timeout.seconds(loop.time())
        extra_s = connect_s - TIMEOUTS_S[0]  # only for connecting: a hung owner must not be awaited any longer
        limits = aiohttp.ClientTimeout(
            total=timeout_s + extra_s, sock_connect=connect_s, sock_read=timeout_s if extra_s else None
        )
        token = self._token
        sender = {"Authorization": f"Bearer {token.decode('ascii')}"}
        if self._instance_id:
            sender[COPY_HEADER] = self._instance_id
        try:
            async with self._session.post(
                url + path, data=body, headers=sender, timeout=limits, allow_redirects=False, ssl=tls or True
            ) as reply:
                status, headers, raw = reply.status, reply.headers, await _read_body(reply)
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as fault:
            if isinstance(fault, aiohttp.ConnectionTimeoutError):
                self._connect_timeout.record_timeout(loop.time())
            self._route.demote(url)
            raise Unreachable(
                f"{url}: {describe_tls_error(fault) or f'no connection ({type(fault).__name__})'}"
            ) from fault
        except (aiohttp.ClientError, TimeoutError, OSError) as fault:
            raise ReplyLost(
                f"{url}{path}: the reply was lost ({describe_tls_error(fault) or type(fault).__name__})"
            ) from fault
        if status == _UNAUTHORIZED and (reloaded := self._reload_token()) != token:
            self._token = reloaded
            return await self._post(url, path, body, timeout_s, tls)
        return status, headers, raw

    def _decode_response(
        self, url: str, status: int, headers: Mapping[str, str], raw: bytes, decode: Callable[[bytes], T]
    ) -> T:
        """Decode a 200 response with `decode`, or raise RequestFailed. Pass on any list of admission URLs."""
        try:
            if status == _OK:
                reply = decode(raw)
                if isinstance(reply, PollReply):
                    self._route.apply_owner_list(url, reply.urls)
                return reply
            if status == _MISDIRECTED:
                hint = msgspec.json.decode(raw, type=NotOwner)
                self._route.apply_owner_hint(url, hint.urls)
                if hint.owner is None:
                    self._connect_timeout.record_no_owner()
                raise Unreachable(f"{url}: not the owner", status=status)
        except msgspec.MsgspecError as fault:
            raise ReplyLost(f"{url}: the reply cannot be read: {fault}") from fault
        raise _error_for_response(url, status, headers, raw)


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
    delay_s = _retry_after_s(headers)
    if status >= _SERVER_FAULT and problem.certainty != "not_done":
        return ReplyLost(text, retry_after_s=delay_s)
    return Rejected(text, retry_after_s=delay_s, status=status)


def _parse_problem(raw: bytes) -> _Problem:
    """Decode an error body; return an empty problem if it is malformed."""
    try:
        return msgspec.json.decode(raw, type=_Problem)
    except msgspec.MsgspecError:
        return _Problem()


def _retry_after_s(headers: Mapping[str, str]) -> float | None:
    """Return Retry-After, capped at _MAX_RETRY_AFTER_S; None unless it is an integer number of seconds."""
    text = headers.get("Retry-After", "")
    return min(float(text), _MAX_RETRY_AFTER_S) if text.isascii() and text.isdigit() else None


async def _read_body(reply: aiohttp.ClientResponse) -> bytes:
    """Read the response body; raise ClientPayloadError if it exceeds `MAX_REPLY_BYTES`."""
    raw = bytearray()
    async for chunk in reply.content.iter_any():
        raw += chunk
        if len(raw) > MAX_REPLY_BYTES:
            raise aiohttp.ClientPayloadError("the reply is too large")
    return bytes(raw)
