"""The management API as a command calls it: it takes the steps of `calls`, and waits for each.

A command speaks to voters over HTTP; a runner's standard input brings a way of its own to the voter in its process.
"""

import hashlib
import hmac
import http.client
import ssl
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import Final
from urllib.parse import urlencode, urlsplit

import msgspec

from fencepost.client.failover import (
    STEP_S,
    TOTAL_S,
    Response,
    ResponseLost,
    Result,
    Steps,
    change_steps,
    read_steps,
)
from fencepost.config.files import ClientConfig
from fencepost.errors import Failure

CONNECT_S: Final = 3.0
READ_TIMEOUT_S: Final = 20.0
COPY_S: Final = 600.0
"""A voter copies all its tables before it sends the first piece of a file."""
MAX_RESPONSE_BYTES: Final = 64 << 20
PIECE_BYTES: Final = 1 << 20

Take = Callable[[Mapping[str, str], Iterator[bytes]], None]
"""Takes a file: the headers that came with it, and its pieces; raises Lost if they are not what was sent."""


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """How long a change that was certainly not done is tried again (no owner while one is elected).

    Attributes:
        mono_s: a monotonic clock, seconds.
        pause: waits so many seconds.
        total_s: no further try begins after so long.
        step_s: pause between two rounds over the addresses.
    """

    mono_s: Callable[[], float]
    pause: Callable[[float], None]
    total_s: float = TOTAL_S
    step_s: float = STEP_S


Exchange = Callable[[str, str, bytes, Mapping[str, str]], Response]
"""Sends method, target, body and headers, and returns the whole answer, or raises Lost."""
Connect = Callable[[], Exchange | None]
"""Returns an open way to a voter, or None: then nothing of a request has left."""


@dataclass(frozen=True, slots=True)
class Client:
    """One person's calls.

    Attributes:
        voters: the way to each voter, by what errors call it, in the order in which they are tried.
        secret_of: returns a secret that only the holder of this client's credential can work out, always the same of the
            same text; None where no secret can be shown.
        download: reads a path whose answer is a file, and has a function take that; the content is then the headers. None
            where a file has no place to go.
        repeats: a change that was not answered; the last voter is tried first then, since the first may hang.
        page: `limit` and `after`; if given, `read_all` returns only that page.
    """

    voters: Mapping[str, Connect]
    patience: RetryPolicy
    secret_of: Callable[[str], str] | None = None
    download: Callable[[str, Take], Result] | None = None
    repeats: bool = False
    page: Mapping[str, str] | None = None

    def read(self, path: str, query: Mapping[str, str] | None = None) -> Result:
        """Ask for something; the first address that can answer does.

        Blocks: at most `CONNECT_S` to connect, and `READ_TIMEOUT_S` between two pieces of an answer, per address.

        Raises:
            Failure: refused, or no address answered.
        """
        return self._taken(read_steps(self._in_turn, "GET", f"{path}?{urlencode(query)}" if query else path))

    def read_all(self, path: str, query: Mapping[str, str] | None = None) -> Result:
        """Ask for a list, page by page; one page from a voter's own checkpoint makes the whole such an answer.

        Blocks and raises as `read`, for each page.
        """
        if self.page:
            return self.read(path, {**(query or {}), **self.page})
        answer = self.read(path, query)
        rows, stale_index = answer.content, answer.stale_index
        while answer.next_page is not None and isinstance(rows, list):
            answer = self.read(path, {**(query or {}), "after": answer.next_page})
            rows = [*rows, *answer.content] if isinstance(answer.content, list) else answer.content
            stale_index = stale_index or answer.stale_index
        return Result(rows, stale_index)

    def rehearse(self, path: str, body: bytes, key: str) -> Result:
        """Ask what a change would do; changes nothing, so that it is tried everywhere, as a read is."""
        return self._taken(read_steps(self._in_turn, "POST", with_query(path, dry_run="true"), body, key))

    def ask(self, path: str, body: bytes) -> Result:
        """Send a body that changes nothing; the client tries every voter, as for a read."""
        return self._taken(read_steps(self._in_turn, "POST", path, body))

    def change(self, path: str, body: bytes, key: str) -> Result:
        """Ask for a change under a key.

        Blocks: until it was answered; while it is certainly not done and may soon be, for `patience.total_s`.
        Idempotent: a repeat with the same key and body is answered with the first result.

        Raises:
            Failure: certainly not done: refused, or no address could be connected to.
            Uncertain: sent, and no whole answer came back; Ctrl-C while waiting for it is the same.
        """
        patience = self.patience
        return self._taken(
            change_steps(self._in_turn, path, body, key, patience.mono_s, patience.total_s, patience.step_s)
        )

    @property
    def _in_turn(self) -> Sequence[str]:
        return tuple(self.voters)[:: -1 if self.repeats else 1]

    def _taken(self, steps: Steps) -> Result:
        """Take the steps of a call, and return what it comes to."""
        try:
            step = next(steps)
            while True:
                if isinstance(step, float):
                    self.patience.pause(step)
                    step = steps.send(None)
                    continue
                exchange = self.voters[step.voter]()
                try:
                    reply = exchange and exchange(step.method, step.target, step.body, step.headers)
                except (ResponseLost, KeyboardInterrupt) as fault:
                    step = steps.throw(fault)
                else:
                    step = steps.send(reply)
        except StopIteration as end:
            answer: Result = end.value
            return answer


def http_client(
    config: ClientConfig, patience: RetryPolicy, tls: ssl.SSLContext | None = None, take: Take | None = None
) -> Client:
    """Return the client of a configuration; its token is in no text and no repr.

    Args:
        tls: the context for https URLs; None for that of any web client.
        take: gets what is answered, if that is a file.
    """
    voters = {url: partial(_connected, url, config, tls, take) for url in config.management_urls}
    return Client(
        voters,
        patience,
        lambda text: hmac.new(config.token, text.encode(), hashlib.sha256).hexdigest(),
        lambda path, take: http_client(config, patience, tls, take).read(path),
    )


def _connected(url: str, config: ClientConfig, tls: ssl.SSLContext | None, take: Take | None) -> Exchange | None:
    """Open a connection (TLS included); None if nobody is there.

    Raises:
        Failure: somebody is there, and the two hosts cannot speak TLS with each other; nothing was sent.
    """
    parts = urlsplit(url)
    assert parts.hostname is not None  # the configuration was checked
    if parts.scheme == "https":
        connection: http.client.HTTPConnection = http.client.HTTPSConnection(
            parts.hostname, parts.port, timeout=CONNECT_S, context=tls
        )
    else:
        connection = http.client.HTTPConnection(parts.hostname, parts.port, timeout=CONNECT_S)
    try:
        connection.connect()
    except ssl.SSLError as fault:
        from fencepost.tls.faults import words_for  # noqa: PLC0415 - management speaks plain HTTP with its own host

        connection.close()
        raise Failure(f"{url}: {words_for(fault)}") from fault
    except OSError:
        connection.close()
        return None
    assert connection.sock is not None
    connection.sock.settimeout(READ_TIMEOUT_S if take is None else COPY_S)
    return partial(_exchange, connection, config, take)


def _exchange(
    connection: http.client.HTTPConnection,
    config: ClientConfig,
    take: Take | None,
    method: str,
    target: str,
    body: bytes,
    headers: Mapping[str, str],
) -> Response:
    """Send one request on a fresh connection and return its whole answer; what fails here may have been sent."""
    bearer = {"Authorization": f"Bearer {config.token.decode('ascii')}", "Content-Type": "application/json"}
    with closing(connection):
        try:
            connection.request(method, target, body or None, {**headers, **bearer})
            answer = connection.getresponse()
        except (OSError, http.client.HTTPException) as fault:
            raise ResponseLost(f"no whole answer ({type(fault).__name__})") from fault
        said = {name.lower(): value for name, value in answer.getheaders()}
        if take is not None and answer.status < http.HTTPStatus.BAD_REQUEST:
            take(said, _pieces(answer))
            return Response(answer.status, said, msgspec.json.encode(said))
        content = bytearray()
        for piece in _pieces(answer):
            content += piece
            if len(content) > MAX_RESPONSE_BYTES:
                raise ResponseLost(f"the answer is longer than {MAX_RESPONSE_BYTES} bytes")
    return Response(answer.status, said, bytes(content))


def _pieces(answer: http.client.HTTPResponse) -> Iterator[bytes]:
    """Yield what an answer holds, a piece at a time; raises Lost if it is not whole."""
    try:
        while piece := answer.read(PIECE_BYTES):
            yield piece
    except (OSError, http.client.HTTPException) as fault:
        raise ResponseLost(f"no whole answer ({type(fault).__name__})") from fault
    if answer.length:  # a bounded read does not raise when the end is missing
        raise ResponseLost("no whole answer (it was cut off)")


def with_query(path: str, **parameters: str) -> str:
    """Append query parameters to a path that may already have some."""
    return f"{path}{'&' if '?' in path else '?'}{urlencode(parameters)}"
