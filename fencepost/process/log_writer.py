"""Writes a process's own log from a thread, so that a stalled or dead reader can neither block nor stop the process."""

import json
import os
import select
import threading
import time
from collections import deque
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Final

MAX_QUEUED_BYTES: Final = 1 << 20
FLUSH_S: Final = 1.0
"""How long an exiting process waits for the reader."""
LINGER_S: Final = 0.005
"""The pause after the queue empties. A thread that woke for every line of a burst would contend for the GIL."""


def describe_loss(lines: int) -> str:
    """Return the log line that reports dropped lines, in the format of any other event."""
    at = datetime.fromtimestamp(time.time_ns() / 1e9, UTC).isoformat().replace("+00:00", "Z")
    return json.dumps({"event": "log_lines_dropped", "level": "warning", "lines": lines, "at": at}) + "\n"


class LogWriter:
    """A bounded queue of lines in front of a file descriptor. Lines that do not fit or cannot be written are dropped.

    Attributes:
        dropped: how many lines were dropped so far.
    """

    def __init__(self, fd: int, describe_loss: Callable[[int], str]) -> None:
        """`describe_loss` formats the line that reports a number of dropped lines once writing works again."""
        self._fd, self._describe_loss = fd, describe_loss
        self.dropped = 0
        self.reset()

    def reset(self) -> None:
        """Start empty and without a thread, as a forked child must."""
        self._changed = threading.Condition()
        self._lines: deque[bytes] = deque()
        self._queued_bytes, self._reported = 0, self.dropped
        self._thread: threading.Thread | None = None

    def write(self, text: str) -> None:
        """Queue text that ends in a newline. Never blocks or raises."""
        line = text.encode(errors="backslashreplace")
        with self._changed:
            if self._queued_bytes + len(line) > MAX_QUEUED_BYTES or not self.start():
                self.dropped += 1
                return
            self._lines.append(line)
            self._queued_bytes += len(line)
            self._changed.notify_all()

    def wait_until_written(self, timeout_s: float = FLUSH_S) -> bool:
        """Wait for the queue to empty, and return whether it did."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._lines, timeout_s)

    def start(self) -> bool:
        """Start the thread unless it is running, and return whether it is."""
        if self._thread is None:
            thread = threading.Thread(target=self._write_forever, name="fencepost-log", daemon=True)
            try:
                thread.start()
            except RuntimeError:  # out of threads, or the interpreter is exiting
                return False
            self._thread = thread
        return True

    def _write_forever(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._lines)
                batch = self._next_batch()
            is_written = self._write_all(b"".join(batch))
            if is_written and (lost := self.dropped - self._reported):
                self._reported += lost * self._write_all(self._describe_loss(lost).encode())
            with self._changed:
                self.dropped += 0 if is_written else len(batch)
                self._queued_bytes -= sum(len(self._lines.popleft()) for _ in batch)
                self._changed.notify_all()
                is_empty = not self._lines
            if is_empty:
                time.sleep(LINGER_S)

    def _next_batch(self) -> list[bytes]:
        """Return the first line and as many others as fit one atomic write, which other writers cannot split."""
        batch, size = list[bytes](), 0
        for line in self._lines:
            if (size := size + len(line)) > select.PIPE_BUF and batch:
                break
            batch.append(line)
        return batch

    def _write_all(self, data: bytes) -> bool:
        """Write for as long as it takes; return False if the reader has exited or the log's disk is full."""
        while data:
            try:
                data = data[os.write(self._fd, data) :]
            except BlockingIOError:  # another process made the shared descriptor non-blocking
                poll = select.poll()
                poll.register(self._fd, select.POLLOUT)
                poll.poll()
            except OSError:
                return False
        return True
