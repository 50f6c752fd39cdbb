"""Validates user text for the audit log."""

import unicodedata
from typing import Final

_INVISIBLE_CATEGORIES: Final = frozenset({"Cc", "Cf", "Cn", "Co", "Cs", "Zl", "Zp"})


def is_one_plain_line(text: str) -> bool:
    """Return whether text is a single line without control or invisible characters.

    Line breaks, escapes and bidirectional overrides could forge another record.
    """
    return not any(unicodedata.category(letter) in _INVISIBLE_CATEGORIES for letter in text)
