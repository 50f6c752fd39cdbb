"""The output of `fencepost up`: copies its children's log files to standard error, and bounds their size.

The children write to files instead of pipes. A task therefore never waits for a reader, and a subprocess that outlives
`up` is not killed by SIGPIPE.
"""

import os
import stat
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event, Thread
from typing import Final

from fencepost.process.log_writer import FLUSH_S, MAX_QUEUED_BYTES, LogWriter, describe_loss

ROTATE_BYTES: Final = 8 << 20
MAX_READ_BYTES: Final = 2 * ROTATE_BYTES
"""Bounds both the memory that one poll uses and the size of the rotated file."""
MAX_LINE_BYTES: Final = 64 << 10
"""Output without a newline is held back only up to this size."""
POLL_S: Final = 0.2
_ROTATED_SUFFIX: Final = ".fencepost-old"
"""Each rotation replaces this file, so its name must be one that neither logrotate nor a person would choose."""
_CLOSED: Final = -1
"""Replaces the descriptor of a stream that was closed at startup, whose number may now belong to any file."""


class LogFile:
    """Follows a file that other processes append to, from its current end."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._offset = path.stat().st_size if path.exists() else 0
        self._unfinished = b""

    def take_lines(self, *, is_last: bool = False) -> list[bytes]:
        """Return the new lines, and rotate the file if it is full. With `is_last`, include an unfinished line."""
        data = self._unfinished
        with suppress(OSError):  # it may not exist yet
            data += self._read_and_rotate()
        *lines, self._unfinished = data.split(b"\n")
        if self._unfinished and (is_last or len(self._unfinished) > MAX_LINE_BYTES):
            lines.append(self._unfinished)
            self._unfinished = b""
        return lines

    def _read_and_rotate(self) -> bytes:
        with self._path.open("r+b", buffering=0) as file:
            status = os.fstat(file.fileno())
            size = status.st_size
            if size < self._offset:  # another program truncated it
                self._offset = 0
            is_full = size > ROTATE_BYTES
            start = max(0, size - MAX_READ_BYTES) if is_full else self._offset
            file.seek(start)
            data = file.read(size - start)
            if is_full:
                # The writers keep their descriptors, so a rename would not stop the growth. Whatever they append
                # between these two calls is lost, so nothing else may come between them.
                latest = file.read(ROTATE_BYTES)
                file.truncate(0)
                data += latest
                self._save_rotated(data[-MAX_READ_BYTES:], stat.S_IMODE(status.st_mode))
        unread_from = self._offset - start
        self._offset = 0 if is_full else start + len(data)
        if _is_stderr(status):  # each copied line would be read again
            return b""
        if unread_from < 0:
            return f"skipped {-unread_from} bytes of {self._path.name}, which grew too fast\n".encode() + data
        return data[unread_from:]

    def _save_rotated(self, data: bytes, mode: int) -> None:
        rotated = self._path.with_name(self._path.name + _ROTATED_SUFFIX)
        with suppress(OSError):  # on a full disk, the lines must still reach standard error
            rotated.unlink(missing_ok=True)
            rotated.touch(mode)
            rotated.write_bytes(data)


def _is_stderr(status: os.stat_result) -> bool:
    return sys.stderr is not None and os.path.samestat(status, os.fstat(2))


@contextmanager
def relay_logs(paths: Iterable[Path]) -> Iterator[None]:
    """Copy and rotate the files in a thread. Enter before their writers start, and exit after they have stopped."""
    logs = [LogFile(path) for path in paths]
    writer = LogWriter(_CLOSED if sys.stderr is None else 2, describe_loss)
    stopping = Event()

    def relay() -> None:
        while not stopping.wait(POLL_S):
            _copy_lines(logs, writer, is_last=False)
        _copy_lines(logs, writer, is_last=True)
        writer.wait_until_written(FLUSH_S)

    thread = Thread(target=relay, name="log-relay", daemon=True)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()


def _copy_lines(logs: Sequence[LogFile], writer: LogWriter, *, is_last: bool) -> None:
    """Queue the new lines. A burst waits for the reader, but only briefly, because the files grow meanwhile."""
    patience_s = FLUSH_S
    queued_bytes = 0
    for log in logs:
        for line in log.take_lines(is_last=is_last):
            writer.write(line.decode(errors="backslashreplace") + "\n")
            queued_bytes += len(line) + 1
            if queued_bytes > MAX_QUEUED_BYTES // 4 and patience_s > 0:
                started_s = time.monotonic()
                writer.wait_until_written(patience_s)
                patience_s -= time.monotonic() - started_s
                queued_bytes = 0


@contextmanager
def queued_stdout() -> Iterator[Callable[[str], None]]:
    """Yield a function that prints a line, and never blocks or raises.

    Standard output often shares its reader with standard error, so the copied logs can fill it.
    """
    writer = LogWriter(_CLOSED if sys.stdout is None else 1, describe_loss)
    try:
        yield lambda line: writer.write(f"{line}\n")
    finally:
        writer.wait_until_written()
