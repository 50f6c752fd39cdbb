"""What the calendar says to a person whose words it cannot mean."""

from typing import Final, Literal

SHOWN_CHARS: Final = 60

Key = Literal[
    "cron",
    "every",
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
    """A schedule's timing is not valid; the text names the field, the value and what is right.

    Attributes:
        key: the key of the schedule file that is wrong.
    """

    def __init__(self, key: Key, text: str) -> None:
        """Keep the key apart, so that a caller can point at the line."""
        super().__init__(text)
        self.key = key


def abbreviate(text: str) -> str:
    """Quote user input for an error message, truncated and with control characters escaped."""
    return repr(text if len(text) <= SHOWN_CHARS else text[:SHOWN_CHARS] + "…")
