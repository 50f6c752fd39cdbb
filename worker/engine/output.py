"""Stores the head and tail of a command's output, using bounded memory and disk space.

A stream's first file is named after the stream. Later files are named by their start offset, and only the newest are
kept. Files are append-only, so they can be read while the command runs.
"""

import os
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from fencepost.error_digest import MAX_WHOLE_BYTES, truncation_note
from fencepost.worker.engine.masking import Masker, mask_text

PART_BYTES: Final = 256 * 1024
KEPT_PARTS: Final = 3
"""The number of files kept after the first, including the one being written."""
MAX_BYTES: Final = (1 + KEPT_PARTS) * PART_BYTES
MERGED_STDERR: Final = "Kubernetes merges a pod's stderr into its stdout"
"""The loss that is reported for a pod's stderr. A reader of both streams has lost nothing."""
_CHUNK_BYTES: Final = 1 << 16
LAST_BYTES: Final = 16 * 1024
"""How much of a stream stays in memory. The error of a longer one gets no digest."""
_TAIL_BYTES: Final = 1024


class BoundedOutput:
    """Rotating files that keep the head and tail of a stream. Files and their directory are created on demand.

    After a write error, such as a full disk, further output is discarded and the job continues.

    Attributes:
        size: the length of the whole stream, including what was discarded.
        error: why output could not be stored; empty if all of it could.
    """

    def __init__(self, path: str, *, part_bytes: int = PART_BYTES, start: int = 0) -> None:
        """Prepare to write to `path` from the offset `start`, rotating every `part_bytes`. No file is opened yet."""
        self._path = path
        self._part_bytes = part_bytes
        self._handle = -1
        self._part_free = 0
        self._written = start
        self._is_closed = False
        self.size = start
        self.error = ""
        self._last = b""

    @property
    def last(self) -> bytes:
        """The last `LAST_BYTES` of the stream."""
        return self._last

    def write(self, chunk: bytes) -> None:
        """Append a chunk, rotating files as needed. After a write error, only the in-memory tail is updated."""
        self._last = (self._last + chunk[-LAST_BYTES:])[-LAST_BYTES:]
        self.size += len(chunk)
        rest = memoryview(chunk)
        try:
            while rest and not (self.error or self._is_closed):
                if not self._part_free:
                    self._rotate()
                written = os.write(self._handle, rest[: self._part_free])
                self._part_free -= written
                self._written += written
                rest = rest[written:]
        except OSError as fault:
            self.error = fault.strerror or type(fault).__name__

    def close(self) -> None:
        """Close the current file and discard later writes. Idempotent."""
        self._is_closed = True
        try:
            self._close_part()
        except OSError as fault:  # NFS reports a failed write only now
            self.error = self.error or fault.strerror or type(fault).__name__

    def _close_part(self) -> None:
        handle, self._handle = self._handle, -1
        if handle >= 0:
            os.close(handle)

    def _rotate(self) -> None:
        """Open the next output file, deleting the oldest part beyond `KEPT_PARTS`. The first file is always kept."""
        if self._handle >= 0:
            self._close_part()
        else:
            os.makedirs(os.path.dirname(self._path), mode=0o700, exist_ok=True)  # noqa: PTH103, PTH120 - preserves the path as given
        used = self._written % self._part_bytes
        begin = self._written - used
        flags = os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC | (os.O_APPEND if used else os.O_TRUNC)
        self._handle = os.open(f"{self._path}.{begin}" if begin else self._path, flags, 0o600)
        self._part_free = self._part_bytes - used
        if used:
            os.ftruncate(self._handle, used)
        elif (oldest := begin - KEPT_PARTS * self._part_bytes) > 0:
            with suppress(FileNotFoundError):
                os.unlink(f"{self._path}.{oldest}")  # noqa: PTH108 - the same


class Stream:
    """A pipe that carries a command's stdout or stderr into bounded files, masking secrets on the way.

    Attributes:
        source: the read end.
        write_end: the command's end.
        files: where the stream is stored.
    """

    def __init__(self, path: str, secrets: Collection[str]) -> None:
        """Create the pipe. Raises OSError."""
        self.source, self.write_end = os.pipe2(os.O_CLOEXEC)
        self.files = BoundedOutput(path)
        self._secrets = secrets
        self._masker = Masker(secrets)

    def close_write_end(self) -> None:
        """Close the keeper's copy of the write end, so that the command's exit causes EOF. Call once."""
        os.close(self.write_end)

    @property
    def last(self) -> bytes:
        """The last bytes of the stream so far, at most `LAST_BYTES`."""
        return self.files.last

    def drain(self) -> bool:
        """Read one chunk and store it with secrets masked; return False at EOF. Blocks if the pipe is empty."""
        chunk = os.read(self.source, _CHUNK_BYTES)
        self.files.write(self._masker.feed(chunk) if chunk else self._masker.flush())
        return bool(chunk)

    def annotate(self, message: str) -> None:
        """Append `fencepost: MESSAGE` to the command's output on its own line, with secrets masked."""
        separator = "" if self.last[-1:] in {b"", b"\n"} else "\n"
        self.files.write(f"{separator}fencepost: {mask_text(message, self._secrets)}\n".encode(errors="replace"))

    def close(self) -> None:
        """Close the pipe's read end and the output file. Call once."""
        os.close(self.source)
        self.files.close()


def not_stored_warning(error: str) -> str:
    """Return the warning for a `BoundedOutput.error`; empty without one."""
    return error and f"output could not be stored on the worker: {error}"


def tail_text(*streams: bytes) -> str:
    """Return the end of the first non-blank stream as text, replacing invalid UTF-8.

    Args:
        streams: the last `LAST_BYTES` of each.
    """
    for stream in streams:
        if not (text := stream.decode(errors="replace").strip()):
            continue
        encoded = text.encode()
        if len(encoded) <= MAX_WHOLE_BYTES or len(stream) >= LAST_BYTES:
            return encoded[-_TAIL_BYTES:].decode(errors="ignore")
        return f"{truncation_note(text)}\n{encoded[-MAX_WHOLE_BYTES:].decode(errors='ignore')}"
    return ""
