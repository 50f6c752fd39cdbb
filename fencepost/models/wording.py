"""Text fragments that servers and clients share."""

import re
from collections.abc import Sequence
from typing import Final

from fencepost.error_digest import TRACEBACK

MAX_NAMED: Final = 5
NOT_RETRIED: Final = "It was not retried, because the work is not idempotent and may have had its effect."
ISOLATE: Final = (
    "It was lost with its worker at least twice in a row, so the task may be killing the worker:"
    ' declare it with `isolation="process"`.'
)


def plural(count: int, singular: str, irregular: str = "") -> str:
    """Return a count with its noun: `1 run`, `2 runs`."""
    return f"{count} {singular if count == 1 else irregular or singular + 's'}"


def format_duration(seconds: float) -> str:
    """Format a duration in at most two units: `0.3 s`, `42 s`, `3 m 20 s`, `5 h 12 m`, `3 d 4 h`."""
    whole_s = round(seconds)
    for size_s, unit, part_s, part in ((86_400, "d", 3_600, "h"), (3_600, "h", 60, "m"), (60, "m", 1, "s")):
        if whole_s >= size_s:
            return f"{whole_s // size_s} {unit} {whole_s % size_s // part_s} {part}"
    return f"{seconds:.1f} s" if whole_s < 10 else f"{whole_s} s"  # noqa: PLR2004 -- tenths matter only below that


def abbreviate(names: Sequence[str]) -> str:
    """Join the first few names and count the rest."""
    return ", ".join(names[:MAX_NAMED]) + (f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else "")


def printable(name: str) -> str:
    """Return a name that is safe in chat messages and mail headers."""
    return re.sub(r"[^\w.$-]", "?", name, flags=re.ASCII)


def describe_attempt_end(state: str, reason: str | None, *, exit_code: int | None, http_status: int | None) -> str:
    """Return what stands for the error of an attempt that has no `failure_line`."""
    if http_status:
        return f"HTTP status {http_status}"
    if exit_code:
        return f"exit code {exit_code}"
    return f"{state} ({reason})" if reason else state


def failure_line(tail: str) -> str:
    """Return the line that best explains a failure: the exception of a Python traceback, or else the last line."""
    if not tail.startswith(TRACEBACK):
        return tail.strip().rpartition("\n")[2]
    below_header = tail.rpartition(TRACEBACK)[2].splitlines()
    return next((line for line in below_header if line and not line[0].isspace()), "")
