"""Counts rejected requests for the audit log, in bounded memory."""

from collections import Counter
from dataclasses import dataclass
from operator import itemgetter
from typing import Final

MAX_KINDS_PER_CALLER: Final = 64
MAX_AUTHENTICATED: Final = 32
MAX_UNAUTHENTICATED: Final = 8


@dataclass(frozen=True, slots=True)
class Refusal:
    """A request rejected with 401 or 403. It contains no caller-supplied text, and never a token.

    Attributes:
        caller: the credential's name; None if unauthenticated.
        address: the source address or a short description; None for several.
        what: the listener's name, or the method and route pattern.
    """

    caller: str | None
    address: str | None
    what: str


ANY_PATH: Final = "any path"
OTHERS: Final = Refusal(None, None, ANY_PATH)
"""Aggregates the rejections that a summary omits."""


class RefusalCounter:
    """Counts 401 and 403 responses for the audit log, per credential so that one flood cannot hide other callers."""

    def __init__(self) -> None:
        self._by_caller: dict[str | None, Counter[Refusal]] = {}

    def note(self, refusal: Refusal, count: int = 1) -> None:
        """Count a rejection. Beyond `MAX_KINDS_PER_CALLER` distinct ones per caller, address and route are dropped."""
        kinds = self._by_caller.setdefault(refusal.caller, Counter())
        is_kept = refusal in kinds or len(kinds) < MAX_KINDS_PER_CALLER
        kinds[refusal if is_kept else Refusal(refusal.caller, None, ANY_PATH)] += count

    def take(self) -> list[tuple[Refusal, int]]:
        """Return and reset the counts: authenticated callers, unauthenticated ones, then any excess summed as `OTHERS`.

        It lists `MAX_AUTHENTICATED` authenticated entries, with each credential's most frequent before any second one, and
        `MAX_UNAUTHENTICATED` unauthenticated entries.
        """
        unauthenticated = self._by_caller.pop(None, Counter[Refusal]()).most_common()
        ranked = [
            (rank, -count, refusal)
            for kinds in self._by_caller.values()
            for rank, (refusal, count) in enumerate(kinds.most_common())
        ]
        authenticated = [
            (refusal, -negated_count) for _, negated_count, refusal in sorted(ranked, key=itemgetter(0, 1))
        ]
        self._by_caller.clear()
        listed, others = (
            authenticated[:MAX_AUTHENTICATED] + unauthenticated[:MAX_UNAUTHENTICATED],
            authenticated[MAX_AUTHENTICATED:] + unauthenticated[MAX_UNAUTHENTICATED:],
        )
        return [*listed, (OTHERS, sum(count for _, count in others))] if others else listed
