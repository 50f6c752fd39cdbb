"""Durations: `30s`, `1h30m`, `90 min`, `1.5 days` and ISO 8601 (`PT15M`). A day is always 24 hours."""

import re
from fractions import Fraction
from itertools import pairwise
from typing import Final

MS_PER: Final = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
MAX_DURATION_MS: Final = 3_650 * MS_PER["d"]
MAX_CHARS: Final = 100

_UNIT_MS: Final = {
    **MS_PER,
    **dict.fromkeys(("msec", "millisecond", "milliseconds"), MS_PER["ms"]),
    **dict.fromkeys(("sec", "secs", "second", "seconds"), MS_PER["s"]),
    **dict.fromkeys(("min", "mins", "minute", "minutes"), MS_PER["m"]),
    **dict.fromkeys(("hr", "hrs", "hour", "hours"), MS_PER["h"]),
    **dict.fromkeys(("day", "days"), MS_PER["d"]),
    **dict.fromkeys(("w", "week", "weeks"), 7 * MS_PER["d"]),
}
_VARIABLE_UNITS: Final = frozenset({"mo", "month", "months", "y", "yr", "year", "years"})
_NUMBER: Final = r"[0-9]{1,15}(?:\.[0-9]{1,9})?"
_TERM: Final = re.compile(rf"({_NUMBER})\s*([A-Za-z]++)")
_TERMS: Final = re.compile(rf"{_TERM.pattern}(?:,?\s*(?:and\s+)?{_TERM.pattern})*")
_ISO: Final = re.compile(
    rf"P(?:(?P<y>{_NUMBER})Y)?(?:(?P<mo>{_NUMBER})M)?(?:(?P<w>{_NUMBER})W)?(?:(?P<d>{_NUMBER})D)?"
    rf"(?:T(?=.)(?:(?P<h>{_NUMBER})H)?(?:(?P<m>{_NUMBER})M)?(?:(?P<s>{_NUMBER})S)?)?",
    re.IGNORECASE,
)
_EXPECTED: Final = 'expected a duration such as "30s", "1h30m", "2 days" or "PT15M"'


class BadDuration(ValueError):
    """An invalid or ambiguous duration. The message gives the cause and the fix, but not the value."""


def parse_duration_ms(text: str, *, min_ms: int = 1) -> int:
    """Parse a duration exactly, without rounding.

    Raises:
        BadDuration: the text is invalid or ambiguous, or the result is outside `min_ms` to `MAX_DURATION_MS`.
    """
    terms = _split_terms(text.strip()) if len(text) <= MAX_CHARS else []
    if any(unit in _VARIABLE_UNITS for _, unit in terms):
        raise BadDuration('months and years vary in length; use days ("30d"), or cron to repeat on a date')
    if not terms or any(unit not in _UNIT_MS for _, unit in terms):
        raise BadDuration(_EXPECTED)
    if any(larger <= smaller for larger, smaller in pairwise(_UNIT_MS[unit] for _, unit in terms)):
        raise BadDuration('use each unit once, largest first, as in "1m30s"')
    total_ms = sum(Fraction(number) * _UNIT_MS[unit] for number, unit in terms)
    if total_ms.denominator != 1:
        raise BadDuration("the duration must be a multiple of 1ms")
    if not min_ms <= total_ms <= MAX_DURATION_MS:
        raise BadDuration(f"the duration must be {'positive and ' if min_ms else ''}at most 3650d")
    return int(total_ms)


def _split_terms(text: str) -> list[tuple[str, str]]:
    """Return (number, lower-case unit) pairs; empty if the syntax is not recognized.

    Raises `BadDuration` for a missing unit or an ambiguous `M`.
    """
    if iso := _ISO.fullmatch(text):
        return [(number, unit) for unit, number in iso.groupdict().items() if number]
    if text == "0":
        return [("0", "s")]
    if re.fullmatch(_NUMBER, text):
        raise BadDuration(f'the unit is missing; write "{text}s" for seconds or "{text}m" for minutes')
    terms = _TERM.findall(text) if _TERMS.fullmatch(text) else []
    if terms and terms[0][1] == "M":  # systemd reads it as months
        raise BadDuration("M could mean minutes or months; use m for minutes or d for days")
    return [(number, unit.lower()) for number, unit in terms]


def format_duration(duration_ms: int) -> str:
    """Format a duration in the largest unit that divides it."""
    exact = [unit for unit, unit_ms in MS_PER.items() if duration_ms and duration_ms % unit_ms == 0]
    unit = exact[-1] if exact else "s"
    return f"{duration_ms // MS_PER[unit]}{unit}"
