"""Single-use sign-in links, as printed by `fencepost dev`."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

LIFETIME_S: Final = 600.0
MAX_LINKS: Final = 100


@dataclass(slots=True, eq=False)
class SignInLinks:
    """The unused codes; each token has at most `MAX_LINKS`, and cannot evict those of another."""

    mono_s: Callable[[], float]
    token_hex: Callable[[int], str]
    _unused: dict[str, tuple[str, float]] = field(default_factory=dict, repr=False)

    def create_code(self, token: str) -> str:
        """Create a code that can be exchanged for a verified `token` once. Drops expired and surplus codes.

        Codes are held in memory for `LIFETIME_S`, at most `MAX_LINKS` per token.
        """
        now_s = self.mono_s()
        self._unused = {code: link for code, link in self._unused.items() if now_s - link[1] <= LIFETIME_S}
        code = self.token_hex(16)
        self._unused[code] = token, now_s
        for oldest in [each for each, (holder, _) in self._unused.items() if holder == token][:-MAX_LINKS]:
            del self._unused[oldest]
        return code

    def redeem_code(self, code: str) -> str | None:
        """Consume a code and return its token; None if it is unknown, used or expired."""
        token, created_s = self._unused.pop(code, (None, 0.0))
        return token if self.mono_s() - created_s <= LIFETIME_S else None
