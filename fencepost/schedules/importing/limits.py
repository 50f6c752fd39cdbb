"""Limits on imported input. They are documented in docs/reference/import.md."""

from typing import Final

from fencepost.errors import InputError

MAX_INPUT_BYTES: Final = 16 << 20
MAX_OUTPUT_BYTES: Final = 32 << 20
"""Variables and drop-ins are repeated in every job, so a small input can produce a large output."""
MAX_JOBS: Final = 20_000
MAX_TRIGGERS: Final = 200
MAX_LINES: Final = 500_000
MAX_LINE_CHARS: Final = 64 << 10
MAX_DEPTH: Final = 100
MAX_VALUES: Final = 500_000


def check_limit(count: int, limit: int, unit: str) -> None:
    """Raise `InputError` if `count` exceeds `limit`."""
    if count > limit:
        raise InputError(f"exceeds the limit of {limit:,} {unit}; split or simplify the input")


def split_lines(text: str) -> list[str]:
    """Split at line feeds only, as cron and systemd do. Raises `InputError` if a line is too long."""
    lines = text.split("\n")
    check_limit(max(map(len, lines)), MAX_LINE_CHARS, "characters per line")
    return lines
