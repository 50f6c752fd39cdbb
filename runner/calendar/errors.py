"""The calendar's validation error."""

from typing import Final, Literal

SHOWN_CHARS: Final = 60

Key = Literal[
    "cron",
    "every",
    "origin",
    "at",
    "timezone",
    "dst_gap",
    "dst_fold",
    "exclude",
    "calendars",
    "jitter",
    "start",
    "end",
    "triggers",
]


class BadExpression(ValueError):
    """Invalid schedule timing. The message is one line with the field, the value and the fix.

    Attributes:
        key: the offending schedule file key, from which callers find the line.
    """

    def __init__(self, key: Key, text: str) -> None:
        super().__init__(text)
        self.key = key


def abbreviate(text: str) -> str:
    """Quote user input for an error message, truncated and with control characters escaped."""
    return repr(text if len(text) <= SHOWN_CHARS else text[:SHOWN_CHARS] + "…")
