"""The blocking client and its HTTP transport. A runner's standard input supplies an in-process transport instead."""

import hashlib
import hmac
import http.client
import ssl
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from threading import Thread
from typing import Any, Final, Literal, Protocol, TypeVar, cast
from urllib.parse import urlsplit

import msgspec

from fencepost.client import api
from fencepost.client.failover import (
    CONNECT_TIMEOUT_S,
    MAX_RESPONSE_BYTES,
    READ_TIMEOUT_S,
    RETRY_DELAY_S,
    RETRY_TIMEOUT_S,
    UNREACHABLE_ADVICE,
    Request,
    Response,
    ResponseLost,
    Steps,
    change_steps,
    read_steps,
)
from fencepost.client.paging import join_pages, remaining_call
from fencepost.client.results import Result
from fencepost.errors import Failure
from fencepost.models.calls import Change, Read
from fencepost.models.cluster import StatusForm

T = TypeVar("T")

DOWNLOAD_TIMEOUT_S: Final = 600.0
"""A voter copies its whole database before it sends the first byte."""
CHUNK_BYTES: Final = 1 << 20

FileSink = Callable[[Mapping[str, str], Iterator[bytes]], None]
"""Consumes a download's headers and chunks; raises ResponseLost if they are corrupt. It may leave the chunks unread."""


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """Timing for retries of a stale read, or of a change that was definitely not done.

    Attributes:
        mono_s: monotonic clock.
        sleep: sleeps for the given seconds.
        total_s: no retry starts later than this.
        step_s: delay between two rounds over the voters.
    """

    mono_s: Callable[[], float]
    sleep: Callable[[float], None]
    total_s: float = RETRY_TIMEOUT_S
    step_s: float = RETRY_DELAY_S


Exchange = Callable[[str, str, bytes, Mapping[str, str]], Response]
"""Sends method, target, body and headers; returns the complete response or raises ResponseLost."""
Connect = Callable[[], Exchange | None]
"""Connects to a voter. None means that it is unreachable and nothing was sent."""


class Settings(Protocol):
    """The voters to call and the credential to use."""

    @property
    def management_urls(self) -> Sequence[str]:
        """Base URLs, in the order in which they are tried."""

    @property
    def token(self) -> bytes:
        """The bearer token."""


@dataclass(frozen=True, slots=True)
class Client:
    """A blocking client for one credential. Its methods raise the errors described in `failover`.

    Attributes:
        voters: a connector per voter, in the order in which they are tried; the keys appear in errors.
        derive_secret: returns an HMAC of a string under the token; None where output must not contain secrets.
        downloading: returns connectors that stream successful responses to a sink; None if unsupported.
        allow_stale: if no voter reaches an owner, a read returns the most recent local state instead of failing.
        on_result: receives the result of every read.
        is_retry: an earlier change went unanswered; try the voters in reverse, because the first may hang.
        page: `limit` and `after`; if given, `read_all` returns only that page.
        prefetch: `read_pages` requests the next page in a thread while the caller processes the current one.
        unreachable_advice: the fix to suggest if no voter accepts a connection.
    """

    voters: Mapping[str, Connect]
    retry: RetryPolicy
    derive_secret: Callable[[str], str] | None = None
    downloading: Callable[[FileSink], Mapping[str, Connect]] | None = None
    allow_stale: bool = False
    on_result: Callable[[Result[Any]], None] = lambda _: None
    is_retry: bool = False
    page: Mapping[str, str] | None = None
    prefetch: bool = False
    unreachable_advice: str = UNREACHABLE_ADVICE

    def read(self, call: Read[T], key: str | None = None) -> Result[T]:
        """Send a query or dry run. A dry run may carry the idempotency key of the change that follows it."""
        steps = read_steps(
            self._voter_order,
            call,
            self.retry.mono_s,
            self.retry.total_s,
            self.retry.step_s,
            key=key,
            allow_stale=self.allow_stale,
            unreachable_advice=self.unreachable_advice,
        )
        result = self._run(steps)
        self.on_result(result)
        return result

    def read_to_limit(self, call: Read[T], cursor: Literal["before", "after"]) -> Result[T]:
        """Follow a list's pages until the call's `limit` is filled or the list ends."""
        found = self.read(call)
        while found.next_page and (rest := remaining_call(call, cursor, len(found.json), found.next_page)):
            found = join_pages(found, self.read(rest))
        return found

    def read_all(self, call: Read[list[T]]) -> Result[list[T]]:
        """Fetch every page of a list that is paged with `after`. The result is stale if any page is.

        If the client's `page` is set, only that page is fetched.
        """
        if self.page:
            return next(self.read_pages(call))
        rows: list[object] = []
        stale_index = None
        for page in self.read_pages(call):
            stale_index = page.stale_index if stale_index is None else stale_index
            if not isinstance(page.json, list):
                return Result(page.json, call.model, stale_index)
            rows += page.json
        return Result(rows, call.model, stale_index)

    def read_pages(self, call: Read[list[T]]) -> Iterator[Result[list[T]]]:
        """Fetch the pages of a list that is paged with `after`, on demand unless `prefetch`; only `self.page` if set."""
        page = self.read(call.with_query(**(self.page or {})))
        while page.next_page is not None and not self.page:
            read_next = partial(self.read, call.with_query(after=page.next_page))
            pending = _call_in_background(read_next) if self.prefetch else None
            yield page
            page = read_next() if pending is None else pending.result()
        yield page

    def full_status(self) -> Result[StatusForm]:
        """Return a voter's status, adding the worker fields from the owner if it is reachable."""
        status = self.read(api.status())
        with suppress(Failure):
            if status.value.workers is None and status.value.owner is not None:
                return replace(status, json=status.json | self.read(api.workers()).json)
        return status

    def change(self, call: Change[T], key: str, because: str | None = None) -> Result[T]:
        """Send a change. Repeating it with the same key returns the first result; `because` goes into the audit log."""
        call, retry = call.with_query(because=because), self.retry
        return self._run(
            change_steps(
                self._voter_order,
                call,
                key,
                retry.mono_s,
                retry.total_s,
                retry.step_s,
                unreachable_advice=self.unreachable_advice,
            )
        )

    @property
    def _voter_order(self) -> Sequence[str]:
        """The voters in the order to try them, reversed for a retry."""
        return tuple(self.voters)[:: -1 if self.is_retry else 1]

    def _run(self, steps: Steps[T]) -> T:
        return run_steps(steps, self._send, self.retry.sleep)

    def _send(self, request: Request) -> Response | None:
        exchange = self.voters[request.voter]()
        try:
            return exchange and exchange(request.method, request.target, request.body, request.headers)
        except KeyboardInterrupt as interrupt:
            raise _InterruptedAfterSending from interrupt


class _InterruptedAfterSending(KeyboardInterrupt):
    """Unlike Ctrl-C while connecting, this leaves the outcome of a change unknown."""


def run_steps(steps: Steps[T], send: Callable[[Request], Response | None], sleep: Callable[[float], Any]) -> T:
    """Perform the requests and delays that `steps` yields, pass it each response or failure, and return its result."""
    try:
        step = next(steps)
        while True:
            try:
                response = sleep(step) if isinstance(step, float) else send(step)
            except (ResponseLost, ssl.SSLError, _InterruptedAfterSending) as error:
                step = steps.throw(error)
            else:
                step = steps.send(response)
    except StopIteration as stop:
        return cast("T", stop.value)


def _call_in_background(function: Callable[[], T]) -> Future[T]:
    """Start `function` in a daemon thread, which unlike an executor's does not delay exit after Ctrl-C."""
    future = Future[T]()

    def run() -> None:
        try:
            future.set_result(function())
        except BaseException as error:  # noqa: BLE001 - `future.result` raises it
            future.set_exception(error)

    Thread(target=run, daemon=True).start()
    return future


def http_client(
    config: Settings,
    retry: RetryPolicy,
    tls: ssl.SSLContext | None = None,
    sink: FileSink | None = None,
    *,
    cluster_ca: bool = False,
    unreachable_advice: str = UNREACHABLE_ADVICE,
) -> Client:
    """Return an HTTP client. The token appears in no error and no repr.

    Args:
        tls: context for https URLs; None for the system's defaults.
        sink: receives successful response bodies instead of the JSON parser.
        cluster_ca: the URLs are listeners with certificates from the cluster's CA; selects the advice in TLS errors.
        unreachable_advice: see `Client`.
    """

    def connectors(sink: FileSink | None) -> dict[str, Connect]:
        return {url: partial(_connect, url, config, tls, sink, cluster_ca=cluster_ca) for url in config.management_urls}

    return Client(
        connectors(sink),
        retry,
        lambda text: hmac.new(config.token, text.encode(), hashlib.sha256).hexdigest(),
        connectors,
        unreachable_advice=unreachable_advice,
    )


def _connect(
    url: str, config: Settings, tls: ssl.SSLContext | None, sink: FileSink | None, *, cluster_ca: bool
) -> Exchange | None:
    """Connect and return a function that sends one request; None if unreachable. Raises Failure if TLS fails."""
    try:
        connection = open_connection(url, tls, CONNECT_TIMEOUT_S)
    except ssl.SSLError as error:
        from fencepost.tls.faults import describe_tls_error  # noqa: PLC0415 - loads aiohttp, which is slow

        raise Failure(f"{url}: {describe_tls_error(error, cluster_ca=cluster_ca)}") from error
    if connection is None:
        return None
    connection.sock.settimeout(READ_TIMEOUT_S if sink is None else DOWNLOAD_TIMEOUT_S)

    def exchange(method: str, target: str, body: bytes, headers: Mapping[str, str]) -> Response:
        with closing(connection):
            return send_request(connection, config.token, Request(url, method, target, headers, body), sink)

    return exchange


def new_connection(url: str, tls: ssl.SSLContext | None, timeout_s: float) -> http.client.HTTPConnection:
    """Return an HTTP or HTTPS connection for a validated base URL. It connects on first use."""
    parts = urlsplit(url)
    if parts.scheme == "https":
        return http.client.HTTPSConnection(parts.netloc, timeout=timeout_s, context=tls)
    return http.client.HTTPConnection(parts.netloc, timeout=timeout_s)


def open_connection(url: str, tls: ssl.SSLContext | None, timeout_s: float) -> http.client.HTTPConnection | None:
    """Connect to a validated base URL; return None if it is unreachable. Raises SSLError if the handshake fails."""
    connection = new_connection(url, tls, timeout_s)
    try:
        connection.connect()
    except OSError as error:
        connection.close()
        if isinstance(error, ssl.SSLError):
            raise
        return None
    return connection


def send_request(
    connection: http.client.HTTPConnection, token: bytes, request: Request, sink: FileSink | None = None
) -> Response:
    """Send one request and read its response, into `sink` if it succeeds. Raises ResponseLost on any I/O failure.

    With `sink`, the returned body is the headers as JSON. Otherwise a body over `MAX_RESPONSE_BYTES` counts as lost.
    """
    bearer = {"Authorization": f"Bearer {token.decode('ascii')}", "Content-Type": "application/json"}
    try:
        connection.request(request.method, request.target, request.body or None, {**request.headers, **bearer})
        response = connection.getresponse()
    except (OSError, http.client.HTTPException) as error:
        raise ResponseLost(f"incomplete response ({type(error).__name__})") from error
    received = {name.lower(): value for name, value in response.getheaders()}
    if sink is not None and response.status < http.HTTPStatus.BAD_REQUEST:
        sink(received, _chunks(response))
        return Response(response.status, received, msgspec.json.encode(received))
    content = bytearray()
    for chunk in _chunks(response):
        content += chunk
        if len(content) > MAX_RESPONSE_BYTES:
            raise ResponseLost(f"the response is longer than {MAX_RESPONSE_BYTES} bytes")
    return Response(response.status, received, bytes(content))


def _chunks(response: http.client.HTTPResponse) -> Iterator[bytes]:
    """Yield a response body; raises ResponseLost if it is truncated."""
    try:
        while chunk := response.read(CHUNK_BYTES):
            yield chunk
    except (OSError, http.client.HTTPException) as error:
        raise ResponseLost(f"incomplete response ({type(error).__name__})") from error
    if response.length:  # a bounded read does not raise when the end is missing
        raise ResponseLost("incomplete response (truncated body)")
