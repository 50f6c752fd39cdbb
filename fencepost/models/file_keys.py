"""How a schedule file spells the fields of a definition."""

from typing import Final

DURATION_KEYS: Final = {
    "backoff_ms": "backoff",
    "cpu_s": "cpu",
    "deadline_s": "deadline",
    "every_s": "every",
    "expect_s": "expect",
    "jitter_ms": "jitter",
    "max_ms": "max",
    "required_within_s": "required_within",
    "retention_s": "retention",
    "timeout_ms": "timeout",
    "window_s": "window",
}
"""Each numeric field, and the key that sets it from a duration string."""
FILE_KEYS: Final = {**DURATION_KEYS, "triggers": "trigger"}
"""The schedule file key of each field whose name differs there."""
TRIGGER_KEYS: Final = ("cron", "every", "at", "trigger", "after", "manual")
