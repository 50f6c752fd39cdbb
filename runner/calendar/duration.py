"""Lengths of time as people write them: a whole number and a unit, `30s`."""

import re
from typing import Final

MS_PER: Final = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
LONGEST_MS: Final = 3_650 * MS_PER["d"]

_FORM: Final = re.compile(r"([0-9]{1,15})(ms|s|m|h|d)")


class BadDuration(ValueError):
    """The text is not a valid length of time; the message names the right form."""


def parse_duration_ms(text: str, *, min_ms: int = 1) -> int:
    """Return a length of time in milliseconds, at most ten years.

    Raises:
        BadDuration: another form, shorter than `least_ms`, or longer than `LONGEST_MS`.
    """
    match = _FORM.fullmatch(text)
    if match is None:
        raise BadDuration('a length of time is a whole number and one of ms, s, m, h, d, such as "30s"')
    length_ms = int(match[1]) * MS_PER[match[2]]
    if not min_ms <= length_ms <= LONGEST_MS:
        least = "more than nothing and " if min_ms else ""
        raise BadDuration(f"a length of time is {least}at most 3650d")
    return length_ms


def format_duration(length_ms: int) -> str:
    """Return a length of time as people write it, in the longest unit of which it is a whole number."""
    whole = [unit for unit, unit_ms in MS_PER.items() if length_ms and length_ms % unit_ms == 0]
    unit = whole[-1] if whole else "s"  # the longest one is the last
    return f"{length_ms // MS_PER[unit]}{unit}"
