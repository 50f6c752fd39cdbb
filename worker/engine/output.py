"""Output of a command in bounded memory and bounded files: the first bytes and the last ones are kept.

A stream's first file is named after it. The files behind that are named by where in the stream they begin, and only the
last of them stay. So each file only ever grows, and whoever reads one sees what the command wrote, also while it runs.
"""

import os
from collections import deque
from contextlib import suppress
from typing import Final

PART_BYTES: Final = 256 * 1024
KEPT_PARTS: Final = 3
"""Files that are kept behind the first one; the last of them is being written."""
MAX_BYTES: Final = (1 + KEPT_PARTS) * PART_BYTES
_CHUNK_BYTES: Final = 1 << 16
_LAST_BYTES: Final = 1024


class BoundedOutput:
    """Files that take any number of bytes and keep the first and the last of them; the first byte makes the first one.

    A write that fails (disk full) ends the keeping, never the work: what was kept so far stays.
    """

    def __init__(self, path: str, *, part_bytes: int = PART_BYTES) -> None:
        """Keep a stream in files of this name, in a folder that is made if it is missing."""
        self._path = path
        self._part_bytes = part_bytes
        self._handle = -1
        self._room = 0
        self._taken = 0
        self._parts = deque[str]()
        self._failed = False
        self._last = b""

    @property
    def last(self) -> bytes:
        """The last bytes taken, at most 1 KiB."""
        return self._last

    def take(self, chunk: bytes) -> None:
        """Keep some more."""
        self._last = (self._last + chunk[-_LAST_BYTES:])[-_LAST_BYTES:]
        rest = memoryview(chunk)
        try:
            while rest and not self._failed:
                if not self._room:
                    self._begin_part()
                written = os.write(self._handle, rest[: self._room])
                self._room -= written
                self._taken += written
                rest = rest[written:]
        except OSError:
            self._failed = True

    def close(self) -> None:
        """Take nothing more. Idempotent."""
        if self._handle >= 0:
            os.close(self._handle)
        self._handle, self._failed = -1, True

    def _begin_part(self) -> None:
        if self._handle >= 0:
            os.close(self._handle)
            self._handle = -1
            self._parts.append(f"{self._path}.{self._taken}")
        else:
            os.makedirs(os.path.dirname(self._path), mode=0o700, exist_ok=True)  # noqa: PTH103, PTH120 - bytes survive
        name = self._parts[-1] if self._parts else self._path
        self._handle = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        self._room = self._part_bytes
        if len(self._parts) > KEPT_PARTS:
            with suppress(FileNotFoundError):
                os.unlink(self._parts.popleft())  # noqa: PTH108 - the same


class Stream:
    """One output stream of a command, from its pipe into bounded files.

    Attributes:
        source: our end of the pipe, to be read.
        theirs: the command's end.
    """

    def __init__(self, path: str) -> None:
        """Make the pipe. Raises OSError."""
        self.source, self.theirs = os.pipe2(os.O_CLOEXEC)
        self._kept = BoundedOutput(path)

    def let_go(self) -> None:
        """Close the command's end here, so that the command's own is the last one. Called once."""
        os.close(self.theirs)

    @property
    def last(self) -> bytes:
        """The last bytes of the stream so far, at most 1 KiB."""
        return self._kept.last

    def drain(self) -> bool:
        """Keep what is in the pipe; False once every process that could write has closed its end. Blocks: if nothing is."""
        chunk = os.read(self.source, _CHUNK_BYTES)
        self._kept.take(chunk)
        return bool(chunk)

    def annotate(self, message: str) -> None:
        """Append a line from Fencepost to the command's output."""
        separator = "" if self.last[-1:] in {b"", b"\n"} else "\n"
        self._kept.take(f"{separator}fencepost: {message}\n".encode(errors="replace"))

    def close(self) -> None:
        """Stop reading. Called once."""
        os.close(self.source)
        self._kept.close()


def tail_text(*streams: bytes) -> str:
    """Return the end of the first stream that holds anything, at most 1 KiB of UTF-8, broken characters replaced."""
    for stream in streams:
        text = stream.decode(errors="replace").strip()
        if text:
            return text.encode()[-_LAST_BYTES:].decode(errors="ignore")
    return ""
