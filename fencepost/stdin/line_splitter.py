"""Splits a byte stream into numbered lines, in bounded memory and without I/O."""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Final

MAX_LINE_BYTES: Final = 1 << 20
"""The same as the limit on a request body."""


class LineDefect(Enum):
    """Why a line is rejected without being parsed."""

    TOO_LONG = "too_long"
    CUT_OFF = "cut_off"


@dataclass(frozen=True, slots=True)
class Line:
    """One line.

    Attributes:
        number: counted from 1, blank lines included.
        raw: its bytes without the line end; only the beginning if it was too long.
    """

    number: int
    raw: bytes
    defect: LineDefect | None = None

    @property
    def is_blank(self) -> bool:
        """Whether the line has only whitespace and no defect; such a line gets no response."""
        return self.defect is None and not self.raw.strip(b" \t\r")


class LineSplitter:
    """Splits a stream at newlines, independently of chunk boundaries."""

    def __init__(self, max_bytes: int = MAX_LINE_BYTES) -> None:
        """Lines longer than `max_bytes` are truncated and marked TOO_LONG."""
        self._max_bytes = max_bytes
        self._buffer = bytearray()
        self._overflowed = False
        self._number = 0

    def feed(self, chunk: bytes) -> Iterator[Line]:
        """Yield the lines that a chunk completes. Exhaust the iterator before feeding the next chunk."""
        *complete, rest = chunk.split(b"\n")
        for piece in complete:
            self._append_bounded(piece)
            yield self._take_line(LineDefect.TOO_LONG if self._overflowed else None)
        self._append_bounded(rest)

    def finish(self) -> Line | None:
        """Take the unterminated last line, if any, marked CUT_OFF: it may be half a command and must not run."""
        return self._take_line(LineDefect.CUT_OFF) if self._buffer else None

    def _append_bounded(self, piece: bytes) -> None:
        """Buffer the bytes that fit, and mark the line as overflowed if any are dropped."""
        free_bytes = self._max_bytes - len(self._buffer)
        self._overflowed = self._overflowed or len(piece) > free_bytes
        self._buffer += piece[:free_bytes]

    def _take_line(self, defect: LineDefect | None) -> Line:
        """Return the buffer as the next numbered line and reset it."""
        self._number += 1
        raw = bytes(self._buffer)
        self._buffer.clear()
        self._overflowed = False
        return Line(self._number, raw.removesuffix(b"\r") if defect is None else raw, defect)
