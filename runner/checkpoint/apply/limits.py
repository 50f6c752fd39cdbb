"""How much one operation may name, and how much a namespace may hold.

A voter applies an operation in one piece, and neither hears nor sends meanwhile.
"""

from typing import Final

MAX_DEFINITIONS: Final = 10_000
"""Schedules, rules and endpoints that a namespace holds, where its own credential applies them."""
MAX_DEFINITION_BYTES: Final = 64 << 20
"""Bytes of them, and of what is still kept of deleted ones."""
MAX_WAITING: Final = 1_000
"""Runs of one schedule in line, side by side, or caught up at once."""
MAX_WINDOW_S: Final = 30 * 86_400
MAX_JITTER_MS: Final = 86_400_000
