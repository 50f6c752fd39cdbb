"""Single-use sign-in links, as printed by `fencepost dev`."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

LIFETIME_S: Final = 600.0
MAX_LINKS: Final = 100


@dataclass(slots=True, eq=False)
class SignInLinks:
    """The unused codes; the oldest are evicted beyond `MAX_LINKS`."""

    mono_s: Callable[[], float]
    token_hex: Callable[[int], str]
    _open: dict[str, tuple[str, float]] = field(default_factory=dict, repr=False)

    def make(self, token: str) -> str:
        """Create a code that can be exchanged for `token` once."""
        code = self.token_hex(16)
        self._open[code] = token, self.mono_s()
        while len(self._open) > MAX_LINKS:
            del self._open[next(iter(self._open))]
        return code

    def take(self, code: str) -> str | None:
        """Redeem a code; return None if it is unknown, used or expired."""
        token, made_s = self._open.pop(code, (None, 0.0))
        return token if self.mono_s() - made_s <= LIFETIME_S else None
