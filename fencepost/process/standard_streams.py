"""Asynchronous access to standard input and output, whether they are pipes, files or terminals.

Threads do the I/O. The descriptors are shared with the parent process, so making them non-blocking would also affect
the user's shell or this process's log.
"""

import errno
import os
import select
import signal
import stat
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Protocol

from fencepost.process.daemon_thread import DaemonThread

CHUNK_BYTES: Final = 64 << 10
BACKGROUND_POLL_S: Final = 0.5


class Streams(Protocol):
    """The input and output of line commands."""

    @property
    def is_terminal(self) -> bool:
        """Return whether answers go to a terminal."""
        ...

    async def read(self) -> bytes:
        """Return some bytes, as soon as there are any; empty at the end of the input. Raises OSError."""
        ...

    async def write(self, text: bytes) -> None:
        """Write all bytes. Raises OSError."""
        ...


@dataclass(frozen=True, slots=True)
class StandardStreams:
    """Implements `Streams` on duplicates of descriptors 0 and 1."""

    source: int
    sink: int
    is_terminal: bool
    reader: DaemonThread
    writer: DaemonThread

    async def read(self) -> bytes:
        """Await the next input bytes, read in a thread; return b"" at the end of input. Raises OSError."""
        return await self.reader.call(lambda: _read_blocking(self.source))

    async def write(self, text: bytes) -> None:
        """Write all bytes in a thread and await completion. Raises OSError."""
        await self.writer.call(lambda: _write_all(self.sink, text))


def open_standard_streams() -> StandardStreams | None:
    """Return the streams, or None if the input is /dev/null or either stream is closed.

    Duplicates both descriptors and starts a daemon thread for each.

    Call this before opening any file, which would reuse the number of a closed descriptor. At a terminal it ignores
    SIGTTIN and SIGTTOU, so that a background process waits to read instead of being stopped.
    """
    if sys.stdin is None or sys.stdout is None or _is_null(0):
        return None
    if os.isatty(0):
        signal.signal(signal.SIGTTIN, signal.SIG_IGN)
        signal.signal(signal.SIGTTOU, signal.SIG_IGN)
    return StandardStreams(os.dup(0), os.dup(1), os.isatty(1), DaemonThread("stdin"), DaemonThread("stdout"))


def _is_null(descriptor: int) -> bool:
    """Return whether the descriptor is open on /dev/null."""
    found = os.fstat(descriptor)
    return stat.S_ISCHR(found.st_mode) and found.st_rdev == Path(os.devnull).stat().st_rdev


def _read_blocking(source: int) -> bytes:
    """Block until input arrives, also while in the background of a terminal. Return b"" at the end of input."""
    while True:
        try:
            return os.read(source, CHUNK_BYTES)
        except BlockingIOError:
            _wait_until_ready(source, select.POLLIN)
        except OSError as error:
            if error.errno != errno.EIO or not is_in_background(source):
                raise
            time.sleep(BACKGROUND_POLL_S)


def _write_all(sink: int, text: bytes) -> None:
    """Block until all bytes are written, even if the descriptor is non-blocking. Raises OSError."""
    rest = memoryview(text)
    while rest:
        try:
            rest = rest[os.write(sink, rest) :]
        except BlockingIOError:
            _wait_until_ready(sink, select.POLLOUT)


def _wait_until_ready(descriptor: int, events: int) -> None:
    """Block until a descriptor is ready; another process that shares it made it non-blocking."""
    poll = select.poll()
    poll.register(descriptor, events)
    poll.poll()


def is_in_background(source: int) -> bool:
    """Return whether another job has our terminal now; a read fails then, since this process ignores SIGTTIN."""
    with suppress(OSError):
        return os.tcgetpgrp(source) != os.getpgrp()
    return False
