"""Compresses a backup file as a Zstandard stream, and reads files with or without that compression."""

import io
from collections.abc import Buffer, Iterator
from compression.zstd import CompressionParameter, DecompressionParameter, ZstdError, ZstdFile
from contextlib import contextmanager
from typing import IO, Final, override

from fencepost.cluster.snapshot.copy import InvalidCopy

_MAGIC: Final = b"\x28\xb5\x2f\xfd"
_WINDOW_LOG_MAX: Final = 23
"""Limits the decompressor's memory to 8 MiB, which RFC 8878 recommends. A file's header can ask for far more."""


def compressing(file: IO[bytes]) -> io.BufferedIOBase:
    """Return a stream that compresses into `file`. Closing it completes the data, and leaves `file` open."""
    return ZstdFile(file, "w", options={CompressionParameter.checksum_flag: True})  # for `zstd --test`


@contextmanager
def decompressing(file: IO[bytes]) -> Iterator[io.BufferedIOBase]:
    """Yield the uncompressed bytes of a file or pipe. They are decompressed only as far as they are read.

    Raises:
        InvalidCopy: the compressed data that was read is corrupt or truncated.
    """
    start = file.read(len(_MAGIC))
    options: dict[int, int] = {DecompressionParameter.window_log_max: _WINDOW_LOG_MAX}
    try:
        with (
            io.BufferedReader(_Rewound(start, file)) as whole,
            ZstdFile(whole, options=options) if start == _MAGIC else whole as content,
        ):
            yield content
    except EOFError as error:
        raise InvalidCopy("the file is truncated") from error
    except ZstdError as error:
        raise InvalidCopy("the file is corrupt (it cannot be decompressed)") from error


def uncompressed_size(file: IO[bytes]) -> int:
    """Read a file to its end and return its uncompressed size in bytes; raises InvalidCopy."""
    size = 0
    with decompressing(file) as content:
        while chunk := content.read(io.DEFAULT_BUFFER_SIZE):
            size += len(chunk)
    return size


class _Rewound(io.RawIOBase):
    """Reads a stream again from its start, which has been consumed. A pipe cannot seek."""

    def __init__(self, start: bytes, rest: IO[bytes]) -> None:
        self._start, self._rest = io.BytesIO(start), rest

    @override
    def readable(self) -> bool:
        return True

    @override
    def readinto(self, buffer: Buffer, /) -> int:
        view = memoryview(buffer)
        data = self._start.read(len(view)) or self._rest.read(len(view))
        view[: len(data)] = data
        return len(data)
