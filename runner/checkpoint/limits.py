"""Limits and defaults of the state machine, which commands also check offline.

A voter cannot send or receive while it applies an operation, so operations must stay small.
"""

from typing import Final

MAX_DEFINITIONS: Final = 10_000
"""Schedules, rules and endpoints per namespace, for namespace-scoped credentials."""
MAX_DEFINITION_BYTES: Final = 64 << 20
"""Their total size, including tombstones."""
MAX_WAITING: Final = 1_000
"""Queued, concurrent or catch-up runs per schedule."""
MAX_CHAIN: Final = 16
"""Maximum length of a dependency chain."""
MAX_WINDOW_S: Final = 30 * 86_400
MAX_JITTER_MS: Final = 86_400_000
MAX_BACKOFF_MS: Final = 7 * 86_400_000
"""Upper bound on any backoff, which keeps retry times representable."""
DEFAULT_POOL: Final = "default"
DEFAULT_POOL_LIMIT: Final = 64
"""Every voter creates its tables with this limit, so it never changes. A new cluster's first owner lifts it."""
NO_POOL_LIMIT: Final = 2**31 - 1
