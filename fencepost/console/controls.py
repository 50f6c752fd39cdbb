"""Keeps control characters out of pages."""

from typing import Final

_CONTROL_CODES: Final = (
    range(0x20),
    range(0x7F, 0xA0),
    (0x61C, 0x200E, 0x200F),
    range(0x202A, 0x202F),
    range(0x2066, 0x206A),
)
_REPLACEMENTS: Final = {code: "\N{REPLACEMENT CHARACTER}" for codes in _CONTROL_CODES for code in codes} | {
    ord("\t"): "\t",
    ord("\n"): "\n",
    ord("\r"): "",  # it would terminate a line of the event stream
}
"""Translation table for control and bidirectional formatting characters."""


def strip_controls(value: object) -> object:
    """Replace characters that could reorder or hide page content. Applied to every template value.

    Only a plain `str` is changed; `Markup` and other values are returned as they are.
    """
    return value.translate(_REPLACEMENTS) if type(value) is str else value
