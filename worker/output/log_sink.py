"""Writes job output to the worker's log without filling the pipe or socket that the rest of the process logs to."""

import fcntl
import os
import stat
import sys
import termios
from collections.abc import Iterable
from contextlib import suppress
from select import PIPE_BUF
from threading import Event
from typing import Final

from fencepost.backoff import doubling_delays

MAX_LINE_BYTES: Final = PIPE_BUF
"""A write of this size is atomic, so other writers cannot split a line."""
_MAX_UNREAD_BYTES: Final = 16 * 1024  # a quarter of a default pipe
_MIN_RETRY_S: Final = 0.001
_MAX_RETRY_S: Final = 0.25


class SinkClosed(Exception):
    """The sink was closed before all lines were written."""


class LogSink:
    """A file descriptor that is written only while its reader keeps up. Use it from a background thread."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._closed = Event()

    def close(self) -> None:
        """Make current and later writes raise SinkClosed. The descriptor stays open. Thread-safe."""
        self._closed.set()

    def write(self, lines: Iterable[bytes]) -> None:
        """Write lines of at most `MAX_LINE_BYTES`, waiting for as long as the reader is slow or absent.

        Raises SinkClosed if the sink closes first.
        """
        batch = b""
        for line in lines:
            if len(batch) + len(line) > MAX_LINE_BYTES:
                self._write_batch(batch)
                batch = b""
            batch += line
        self._write_batch(batch)

    def _write_batch(self, batch: bytes) -> None:
        """Write all bytes, backing off on errors or a slow reader; raise `SinkClosed` if the sink closes first."""
        delay_s, delays = 0.0, doubling_delays(_MIN_RETRY_S, _MAX_RETRY_S)
        while not self._closed.wait(delay_s):
            with suppress(OSError):  # the reader has exited, or the log's disk is full
                if batch and self._unread_bytes() < _MAX_UNREAD_BYTES:
                    batch = batch[os.write(self._fd, batch) :]
            if not batch:
                return
            delay_s = next(delays)
        raise SinkClosed

    def _unread_bytes(self) -> int:
        """Return the backlog of a pipe or socket (see pipe(7) and tcp(7)); 0 for a file."""
        request = termios.FIONREAD if stat.S_ISFIFO(os.fstat(self._fd).st_mode) else termios.TIOCOUTQ
        try:
            return int.from_bytes(fcntl.ioctl(self._fd, request, bytes(4)), sys.byteorder)
        except OSError:
            return 0
