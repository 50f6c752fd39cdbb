"""Splits a byte stream into numbered lines, in bounded memory and without I/O."""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Final

MAX_LINE_BYTES: Final = 1 << 20
"""The same as the limit on a request body."""


class Trouble(Enum):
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
    trouble: Trouble | None = None

    @property
    def is_blank(self) -> bool:
        """Return whether the line is empty; it gets no answer."""
        return self.trouble is None and not self.raw.strip(b" \t\r")


class LineSplitter:
    """Splits a stream at newlines, independently of chunk boundaries."""

    def __init__(self, most: int = MAX_LINE_BYTES) -> None:
        """Lines longer than `max_bytes` are truncated and marked TOO_LONG."""
        self._most = most
        self._kept = bytearray()
        self._is_over = False
        self._number = 0

    def feed(self, chunk: bytes) -> Iterator[Line]:
        """Yield the lines that a chunk completes. Exhaust the iterator before feeding the next chunk."""
        *ended, rest = chunk.split(b"\n")
        for piece in ended:
            self._keep(piece)
            yield self._line(Trouble.TOO_LONG if self._is_over else None)
        self._keep(rest)

    def end(self) -> Line | None:
        """Return the unterminated last line, if any, marked CUT_OFF: it may be half a command and must not run."""
        return self._line(Trouble.CUT_OFF) if self._kept else None

    def _keep(self, piece: bytes) -> None:
        room = self._most - len(self._kept)
        self._is_over = self._is_over or len(piece) > room
        self._kept += piece[:room]

    def _line(self, trouble: Trouble | None) -> Line:
        self._number += 1
        raw = bytes(self._kept)
        self._kept.clear()
        self._is_over = False
        return Line(self._number, raw.removesuffix(b"\r") if trouble is None else raw, trouble)
