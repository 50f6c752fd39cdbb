"""Rates such as `600/m` and `100/10s`."""

import re
from typing import Final, Self

from msgspec import Struct

from fencepost.duration import MS_PER

MAX_COUNT: Final = 1_000_000
MAX_WINDOW_MS: Final = MS_PER["d"]

_RATE: Final = re.compile(r"([0-9]{1,15})/([0-9]{1,15})?([smhd])")


class Rate(Struct, frozen=True):
    """At most `count` permits in any window of `window_ms`."""

    count: int
    window_ms: int

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a rate, or raise `ValueError` with the fix."""
        if (match := _RATE.fullmatch(text)) is None:
            raise ValueError('expected a number per s, m, h or d, such as "600/m" or "100/10s"')
        rate = cls(int(match[1]), int(match[2] or 1) * MS_PER[match[3]])
        if not 1 <= rate.count <= MAX_COUNT:
            raise ValueError(f"the number must be 1 to {MAX_COUNT:,}; to stop a pool, set its limit to 0")
        if not 0 < rate.window_ms <= MAX_WINDOW_MS:
            raise ValueError("the window must be 1s to 1d")
        return rate

    def __str__(self) -> str:
        unit = next(unit for unit in "dhms" if self.window_ms % MS_PER[unit] == 0)
        units = self.window_ms // MS_PER[unit]
        return f"{self.count}/{'' if units == 1 else units}{unit}"
