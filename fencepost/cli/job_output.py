"""Prints job output safely on a terminal, and byte for byte anywhere else."""

import os
import re
import sys
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, TextIO

from fencepost.errors import OutputError
from fencepost.worker.engine.output import MAX_BYTES
from fencepost.worker.protocol import MAX_PIECE_BYTES

_COLOR: Final = re.compile(r"\x1b\[[0-9;:]*m")
_CONTROL: Final = re.compile(
    rf"(?P<color>{_COLOR.pattern})(?:\x1b\[K)?"  # grep and gcc erase to the end of the line after each color
    r"|(?P<line_end>\r(?=\n|\Z))"
    r"|[\x00-\x08\x0b-\x1f\x7f-\x9f]"
)
_RESET: Final = "\x1b[0m"


def has_caught_up(chunk_bytes: int, total_bytes: int, *, may_grow: bool) -> bool:
    """Return whether a reader that does not follow a running job should stop. It may never get an empty chunk."""
    return may_grow and (chunk_bytes < MAX_PIECE_BYTES or total_bytes > 2 * MAX_BYTES)


def escape_controls(text: str) -> str:
    """Escape control characters except tabs, line endings and colors, and reset any color at the end."""
    escaped = _CONTROL.sub(lambda match: match["color"] or match["line_end"] or f"\\x{ord(match[0]):02x}", text)
    return escaped + _RESET if _COLOR.search(escaped) else escaped


def redirected_streams() -> Mapping[str, Callable[[bytes], None]]:
    """Return a binary writer for each of `stdout` and `stderr` that is not a terminal."""
    streams = {"stdout": sys.stdout, "stderr": sys.stderr}
    return {
        name: partial(_write, each) for name, each in streams.items() if hasattr(each, "buffer") and not each.isatty()
    }


def _write(stream: TextIO, data: bytes) -> None:
    """Write and flush all bytes; on error, redirect the stream to /dev/null and raise `OutputError`."""
    try:
        while data:  # an unbuffered stream may take only a part
            data = data[stream.buffer.write(data) :]
        stream.buffer.flush()
    except OSError as error:
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())  # or the flush at exit would fail again
        raise OutputError(error) from error
