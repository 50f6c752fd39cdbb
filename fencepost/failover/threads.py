"""Drives the selector for a blocking request. A prompt response on an open connection needs no thread."""

import io
import socket
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from threading import Thread
from typing import Any, TypeAlias, override

from fencepost.failover.probe import OwnerView
from fencepost.failover.selector import CHECK_INTERVAL_S, Abandoned, Probe, VoterSelector

AskOwner: TypeAlias = Callable[[str], OwnerView | None]
"""Probes an address within `PROBE_TIMEOUT_S`. It returns None, and does not raise, if no voter answered."""


class Watch:
    """One request's wait for `url`. Its methods raise `Abandoned` on the selector's evidence."""

    def __init__(self, selector: VoterSelector, url: str, ask: AskOwner, quiet_s: float) -> None:
        self._selector = selector
        self._url = url
        self._ask = ask
        self._quiet_s = quiet_s
        self._sent_s = selector.mono_s()

    def check(self) -> None:
        """Start the probes that are due. Call it after every `CHECK_INTERVAL_S` without progress."""
        if self._selector.mono_s() - self._sent_s < self._quiet_s:
            return
        if reason := self._selector.reason_to_abandon(self._url, self._sent_s):
            raise Abandoned(reason)
        for probe in self._selector.start_probes():
            if _start_thread(partial(self._send, probe)) is None:
                self._selector.record_cancelled(probe)

    def _send(self, probe: Probe) -> None:
        if (view := self._ask(probe.url)) is not None:
            self._selector.record_answer(probe, view)

    def call[T](self, function: Callable[[], T], clean_up: Callable[[], None]) -> T:
        """Wait for a call that cannot be interrupted, such as a DNS lookup.

        If the call or the wait raises, `clean_up` runs once the call has ended.
        """
        future = Future[T]()
        run = partial(_resolve, future, function)
        try:
            thread = _start_thread(run)
            if thread is None:
                run()
            else:
                thread.join(CHECK_INTERVAL_S)
                while thread.is_alive():
                    self.check()
                    thread.join(CHECK_INTERVAL_S)
            return future.result()
        except BaseException:  # also Ctrl-C, which must not leak the connection
            future.add_done_callback(lambda _: clean_up())
            raise


def call_in_background[T](function: Callable[[], T]) -> Future[T]:
    """Start `function` in a daemon thread, which unlike an executor's does not delay exit after Ctrl-C."""
    future = Future[T]()
    Thread(target=_resolve, args=(future, function), daemon=True).start()
    return future


def _resolve[T](future: Future[T], function: Callable[[], T]) -> None:
    try:
        future.set_result(function())
    except BaseException as error:  # noqa: BLE001 - `future.result` raises it
        future.set_exception(error)


def _start_thread(function: Callable[[], None]) -> Thread | None:
    """Start a daemon thread; return None if none can start, as in an `atexit` handler."""
    thread = Thread(target=function, name="fencepost-failover", daemon=True)
    try:
        thread.start()
    except RuntimeError:
        return None
    return thread


class WatchedSocket:
    """The part of a socket that `http.client` uses. It waits in short slices, and consults a `Watch` between them.

    `http.client` writes the headers and the body separately, which would cost both sides a second packet and wake-up.
    A request is therefore sent when its response is first read, and errors of sending are raised there.
    """

    def __init__(self, sock: socket.socket, watch: Watch, timeout_s: float) -> None:
        sock.settimeout(min(CHECK_INTERVAL_S, timeout_s))
        self._sock = sock
        self._watch = watch
        self._timeout_s = timeout_s
        self._unsent = b""

    def sendall(self, data: bytes) -> None:
        self._unsent += data

    def makefile(self, _mode: str) -> io.BufferedIOBase:
        return io.BufferedReader(_Reader(self._sock, self._receive_into))

    def close(self) -> None:
        self._sock.close()

    def _receive_into(self, buffer: memoryview) -> int:
        while self._unsent:
            sent = self._transfer(self._sock.send, memoryview(self._unsent))
            self._unsent = self._unsent[sent:]
        return self._transfer(self._sock.recv_into, buffer)

    def _transfer(self, operation: Callable[[memoryview], int], buffer: memoryview) -> int:
        deadline_s = time.monotonic() + self._timeout_s
        while True:
            with suppress(TimeoutError):
                return operation(buffer)
            if time.monotonic() >= deadline_s:
                raise TimeoutError
            self._watch.check()


class _Reader(io.RawIOBase):
    """Replaces a socket's own file, which cannot be read again after a timeout."""

    def __init__(self, sock: socket.socket, receive_into: Callable[[memoryview], int]) -> None:
        # `http.client` may close the socket before it reads the body. An open file delays that.
        self._file = sock.makefile("rb", buffering=0)
        self._receive_into = receive_into

    @override
    def readable(self) -> bool:
        return True

    @override
    def readinto(self, buffer: Any) -> int:
        return self._receive_into(buffer)

    @override
    def close(self) -> None:
        self._file.close()
        super().close()
