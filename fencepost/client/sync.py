"""The blocking client of the CLI, the MCP server and standard input."""

import hashlib
import hmac
import ssl
from collections.abc import Callable, Iterator, Sequence
from concurrent import futures
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Literal, Protocol, cast

from fencepost.client import api
from fencepost.client.blocking_http import FileSink, HttpTransport
from fencepost.client.messages import NotSent, Queued, Request, Response, ResponseLost, Steps
from fencepost.client.operator_calls import RETRY_TIMEOUT_S, UNREACHABLE_ADVICE, OperatorCalls
from fencepost.client.paging import join_pages, remaining_call
from fencepost.client.results import Result
from fencepost.errors import Failure
from fencepost.failover.selector import VoterSelector
from fencepost.failover.threads import call_in_background
from fencepost.models.calls import Change, Read
from fencepost.models.status.cluster import StatusForm
from fencepost.tls.ssl_errors import describe_ssl_error


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """The clock and time limits for retries.

    Attributes:
        mono_s: monotonic clock.
        sleep: sleeps for the given seconds.
        total_s: no retry starts later than this.
        settle_s: except that an unanswered change is resent for this long; by default `total_s`.
    """

    mono_s: Callable[[], float]
    sleep: Callable[[float], None]
    total_s: float = RETRY_TIMEOUT_S
    settle_s: float | None = None


Send = Callable[[Request], Response | None]
"""Sends one request, as described in `Steps`."""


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
    """A blocking client for one credential. Its methods raise the errors described in `OperatorCalls`.

    Attributes:
        derive_secret: returns an HMAC of a string under the token; None where output must not contain secrets.
        downloading: returns a `send` that streams successful responses to a sink; None if unsupported.
        allow_stale: if no voter reaches an owner, a read returns the most recent local state instead of failing.
        on_result: receives the result of every read.
        on_settled: called when a change is known to be done or not done.
        retried_key: an idempotency key that an earlier process may have sent.
        prefetch: `read_pages` requests the next page in a thread while the caller processes the current one.
        unreachable_advice: the fix to suggest if no voter accepts a connection.
    """

    selector: VoterSelector
    send: Send
    retry: RetryPolicy
    derive_secret: Callable[[str], str] | None = None
    downloading: Callable[[FileSink], Send] | None = None
    allow_stale: bool = False
    on_result: Callable[[Result[Any]], None] = lambda _: None
    on_settled: Callable[[], None] = lambda: None
    retried_key: str | None = None
    prefetch: bool = False
    unreachable_advice: str = UNREACHABLE_ADVICE

    @property
    def voters(self) -> Sequence[str]:
        """The addresses, in their configured order."""
        return self.selector.urls

    def read[T](self, call: Read[T], key: str | None = None) -> Result[T]:
        """Send a query or dry run. A dry run may carry the idempotency key of the change that follows it."""
        result = self._run(self._calls().read(call, key, allow_stale=self.allow_stale))
        self.on_result(result)
        return result

    def read_to_limit[T](self, call: Read[T], cursor: Literal["before", "after"]) -> Result[T]:
        """Follow a list's pages until the call's `limit` is filled or the list ends."""
        found = self.read(call)
        while found.next_page and (rest := remaining_call(call, cursor, len(found.json), found.next_page)):
            found = join_pages(found, self.read(rest))
        return found

    def read_all[T](self, call: Read[list[T]]) -> Result[list[T]]:
        """Fetch every page of a list that is paged with `after`. The result is stale if any page is."""
        rows: list[object] = []
        stale_index = None
        for page in self.read_pages(call):
            stale_index = page.stale_index if stale_index is None else stale_index
            if not isinstance(page.json, list):
                return Result(page.json, call.model, stale_index)
            rows += page.json
        return Result(rows, call.model, stale_index)

    def read_history[T](self, call: Read[list[T]]) -> Iterator[T]:
        """Yield every row of a list that is paged with `before`."""
        page = self.read(call)
        yield from page.value
        while page.next_page is not None:
            page = self.read(call.with_query(before=page.next_page))
            yield from page.value

    def read_pages[T](self, call: Read[list[T]]) -> Iterator[Result[list[T]]]:
        """Fetch the pages of a list that is paged with `after`, on demand unless `prefetch`."""
        page = self.read(call)
        while page.next_page is not None:
            read_next = partial(self.read, call.with_query(after=page.next_page))
            pending = call_in_background(read_next) if self.prefetch else None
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

    def change[T](self, call: Change[T], key: str, because: str | None = None) -> Result[T]:
        """Send a change. Repeating it with the same key returns the first result; `because` goes into the audit log."""
        call = call.with_query(because=because)
        try:
            result = self._run(self._calls().change(call, key, sent_before=key == self.retried_key))
        except Failure:
            self.on_settled()
            raise
        self.on_settled()
        return result

    def _calls(self) -> OperatorCalls:
        retry = self.retry
        settle_s = retry.total_s if retry.settle_s is None else retry.settle_s
        return OperatorCalls(
            self.selector, total_s=retry.total_s, settle_s=settle_s, unreachable_advice=self.unreachable_advice
        )

    def _run[T](self, steps: Steps[T]) -> T:
        return run_steps(steps, self.send, self.retry.sleep)


def run_steps[T](steps: Steps[T], send: Send, sleep: Callable[[float], Any]) -> T:
    """Perform the requests and delays that `steps` yields, pass it each response or failure, and return its result."""
    try:
        step = next(steps)
        while True:
            try:
                response = None
                if isinstance(step, Request):
                    response = send(step)
                elif isinstance(step, Queued):
                    futures.wait([step.turn], step.timeout_s)
                else:
                    sleep(step)
            except (ResponseLost, NotSent, KeyboardInterrupt) as error:
                step = steps.throw(error)
            else:
                step = steps.send(response)
    except StopIteration as stop:
        return cast("T", stop.value)
    finally:
        steps.close()  # a traceback would keep the call alive, and with it its turn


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
    selector = VoterSelector(config.management_urls, retry.mono_s)
    transport = HttpTransport(selector, config.token, tls, partial(describe_ssl_error, cluster_ca=cluster_ca))
    return Client(
        selector,
        partial(transport.send_once, sink=sink),
        retry,
        derive_secret=lambda text: hmac.new(config.token, text.encode(), hashlib.sha256).hexdigest(),
        downloading=lambda sink: partial(transport.send_once, sink=sink),
        unreachable_advice=unreachable_advice,
    )
