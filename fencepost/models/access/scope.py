"""The limits of a scoped credential: its targets and its rate limit.

A target pattern is a kind (`task`), or a kind and a name (`task:billing.charge`, `webhook:ENDPOINT`). A name that ends
in `*` is a prefix. The state machine evaluates patterns, so changing their meaning needs a new cluster version.
"""

import re
from collections.abc import Iterable
from typing import Annotated, Final

from msgspec import Meta

from fencepost.worker.protocol.kinds import DEFAULT_KINDS
from fencepost.worker.protocol.targets import NAME_PATTERN

MAX_PATTERNS: Final = 64
MAX_RATE_LIMIT: Final = 100_000
RateLimit = Annotated[int, Meta(ge=1, le=MAX_RATE_LIMIT)]

_NAMED: Final = re.compile(rf"(task|webhook):({NAME_PATTERN}|[a-z0-9._-]{{0,63}}\*)")


def pattern_error(patterns: Iterable[str]) -> str | None:
    """Return an error message for the first invalid target pattern, or None."""
    for pattern in patterns:
        if pattern not in DEFAULT_KINDS and _NAMED.fullmatch(pattern) is None:
            return (
                f"invalid target {pattern[:80]!r}; use a kind ({', '.join(DEFAULT_KINDS)}), task:NAME or webhook:ENDPOINT,"
                " where the name may end in *"
            )
    return None


def matches(patterns: Iterable[str], kind: str, name: str | None) -> bool:
    """Return whether any pattern allows a target. `name` is its task or webhook endpoint."""
    named = kind if name is None else f"{kind}:{name}"
    return any(each in {kind, named} or (each.endswith("*") and named.startswith(each[:-1])) for each in patterns)
