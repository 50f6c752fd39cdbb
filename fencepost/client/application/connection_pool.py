"""The blocking client's keep-alive connections."""

import os
import selectors
import time
import weakref
from collections import deque
from contextlib import suppress
from http.client import HTTPConnection
from typing import Final, NamedTuple

from fencepost.client.application.base import MAX_IDLE_S
from fencepost.client.blocking_http import HttpTransport
from fencepost.client.messages import Request, Response, ResponseLost
from fencepost.config.client_file import ClientConfig
from fencepost.failover.selector import VoterSelector

MAX_IDLE_CONNECTIONS: Final = 32
"""Per address."""

# For one check, `poll` takes one system call and the default `epoll` four. Windows has only `select`.
_Selector: Final = getattr(selectors, "PollSelector", selectors.SelectSelector)


class _Idle(NamedTuple):
    """An unused connection, with the process that opened it and the monotonic time of its last response."""

    connection: HTTPConnection
    pid: int
    since_s: float

    def is_reusable(self) -> bool:
        """Return whether the connection is this process's own, recent, and not closed by the server."""
        if self.pid != os.getpid() or time.monotonic() - self.since_s > MAX_IDLE_S:
            return False
        with _Selector() as selector:
            selector.register(self.connection.sock, selectors.EVENT_READ)
            return not selector.select(0)


class ConnectionPool:
    """Keeps up to `MAX_IDLE_CONNECTIONS` idle HTTP connections per URL, and lends each to one request at a time.

    It uses atomic deque operations, so a fork inherits no held lock.
    """

    def __init__(self, config: ClientConfig, selector: VoterSelector) -> None:
        """Start with no connections, and register a finalizer that closes idle ones when the pool is collected."""
        self._transport = HttpTransport(selector, config.token, config.tls)
        self._idle = {url: deque[_Idle]() for url in config.management_urls}
        weakref.finalize(self, _close_all, self._idle)

    def send(self, request: Request) -> Response | None:
        """Send a request; return None if the address is unreachable.

        Reuses an idle connection if possible, and returns it to the pool afterwards.

        Raises:
            NotSent: the connection could not be set up.
            ResponseLost: the request may have been sent.
        """
        url, watch = request.voter, self._transport.watch(request)
        connection = self._take_idle(url) or self._transport.connect(request, watch)
        if connection is None:
            return None
        try:
            response = self._transport.exchange(connection, request, watch)
        except BaseException as error:
            connection.close()
            if isinstance(error, ResponseLost):  # whatever broke this connection probably broke the idle ones too
                _close_all({url: self._idle[url]})
            raise
        is_reusable = connection.sock is not None and not response.is_local_fault
        if is_reusable and len(self._idle[url]) < MAX_IDLE_CONNECTIONS:
            self._idle[url].append(_Idle(connection, os.getpid(), time.monotonic()))
        else:
            connection.close()
        return response

    def _take_idle(self, url: str) -> HTTPConnection | None:
        """Remove and return the newest reusable connection, closing unusable ones on the way."""
        with suppress(IndexError):
            while not (idle := self._idle[url].pop()).is_reusable():
                idle.connection.close()  # sends nothing while a parent process has it open
            return idle.connection
        return None

    def close(self) -> None:
        _close_all(self._idle)


def _close_all(idle: dict[str, deque[_Idle]]) -> None:
    """Remove and close every connection, tolerating concurrent removals."""
    for connections in idle.values():
        with suppress(IndexError):
            while True:
                connections.pop().connection.close()
