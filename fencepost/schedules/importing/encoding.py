"""Decodes input whose encoding is not declared. Pure.

Bytes that are not UTF-8 become private-use characters, which pass through every parser. They disappear with comments,
and where they reach a schedule they identify the one job that needs review.
"""

import re
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from typing import Final

from fencepost.errors import InputError

_MARKED: Final = 0x10FE00
_HIGH_BYTES: Final = range(0x80, 0x100)
_MAX_LEGACY_BYTES: Final = 100_000
_SURROGATE: Final = re.compile("[\udc80-\udcff]")
_WINDOWS_1252: Final = {_MARKED + byte: bytes([byte]).decode("cp1252", "replace") for byte in _HIGH_BYTES}


def decode(raw: bytes, encoding: str | None = None) -> str:
    """Return text with Unix line endings and no byte order mark.

    Without `encoding`, reads UTF-16 if it has a BOM, else UTF-8, marking invalid bytes for `guess_legacy_bytes`.

    Raises:
        InputError: the encoding is unknown or does not match the data.
    """
    if encoding is None and raw.startswith((BOM_UTF16_LE, BOM_UTF16_BE)):
        encoding = "utf-16"
    try:
        text = raw.decode(encoding or "utf-8")
    except LookupError as error:
        raise InputError(f"unknown --encoding {encoding!r}; examples: latin-1, cp1251, shift_jis") from error
    except UnicodeError as error:
        if encoding:
            raise InputError(f"invalid {encoding} text ({error}); specify the actual --encoding") from error
        escaped = raw.decode("utf-8", "surrogateescape")
        text, count = _SURROGATE.subn(lambda byte: chr(_MARKED + (ord(byte[0]) & 0xFF)), escaped, _MAX_LEGACY_BYTES)
        if count == _MAX_LEGACY_BYTES:
            raise InputError("not UTF-8 text; specify its --encoding") from error
    text = text.removeprefix("\ufeff").replace("\r\r\n", "\n").replace("\r\n", "\n")
    return text if "\n" in text else text.replace("\r", "\n")


def guess_legacy_bytes(text: str) -> str:
    """Replace the bytes that `decode` could not decode with their Windows-1252 characters."""
    return text if text.isascii() else text.translate(_WINDOWS_1252)
