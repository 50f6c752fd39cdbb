"""Decodes one record of an untrusted backup within fixed bounds on time and memory."""

import io
from collections.abc import Sized
from typing import Final

import msgpack  # type: ignore[import-untyped]  # the library has no type annotations

MAX_RECORD_BYTES: Final = 16 << 20  # a row holds at most one operation, which is limited to 2 MiB
MAX_WIDTH: Final = 2_000  # of a nested array or map; SQLite's limit on columns
MAX_VALUES: Final = 300_000  # every value takes a byte, so this exceeds `image.ROWS_BYTES` plus one row

_ARRAY_MARKERS: Final = frozenset({*range(0x90, 0xA0), 0xDC, 0xDD})


def unpack_record(content: bytes) -> object:
    """Decode msgpack. An outer array, which is a batch of rows, becomes a list; other arrays become tuples.

    Raises:
        ValueError: the record is malformed or exceeds a limit. The message never quotes its content.
    """
    remaining = MAX_VALUES

    def count(container: Sized) -> Sized:
        """Charge a decoded container's items to the MAX_VALUES budget and return it; raise ValueError if over."""
        nonlocal remaining
        remaining -= len(container)
        if remaining < 0:
            raise ValueError(f"more than {MAX_VALUES:,} values")
        return container

    unpacker = msgpack.Unpacker(
        io.BytesIO(content),
        use_list=False,
        list_hook=count,
        object_hook=count,
        ext_hook=_reject_extension,
        max_buffer_size=MAX_RECORD_BYTES,
        max_array_len=MAX_WIDTH,
        max_map_len=MAX_WIDTH,
        max_ext_len=0,
    )
    try:
        if content and content[0] in _ARRAY_MARKERS:
            count(rows := range(unpacker.read_array_header()))
            record = [unpacker.unpack() for _ in rows]
        else:
            record = unpacker.unpack()
    except msgpack.StackError as error:
        raise ValueError("nested too deeply") from error
    except (msgpack.UnpackException, UnicodeDecodeError) as error:
        raise ValueError("malformed msgpack") from error
    if unpacker.tell() != len(content):
        raise ValueError("trailing data")
    return record


def _reject_extension(code: int, _: bytes) -> None:
    """Raise `ValueError` for any msgpack extension type."""
    raise ValueError(f"unexpected msgpack extension {code}")
