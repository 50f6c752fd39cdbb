"""The meaning of the settings that the column `schedules.spec` omits."""

STORED_DEFAULTS = {
    **dict.fromkeys(("keep", "start_ms", "end_ms", "max_runs", "max_concurrent", "expect_s")),
    "retention_s": 2_592_000,
    "deadline_s": 86_400,
    "dst_gap": "next",
    "dst_fold": "first",
    "exclude": [],
    "calendars": [],
    "jitter_ms": 0,
    "queue_limit": 100,
    "shadow": False,
    "catch_up": {"window_s": 3_600, "policy": "latest", "limit": 100},
    "retry": {"attempts": 1, "backoff_ms": 1_000, "factor_milli": 2_000, "max_ms": 300_000, "on_exit_codes": None},
}
"""Stored rows rely on these values. A new default for users belongs in the code that reads their definitions."""
