"""Makes a task's text safe for a terminal, a log file and the cluster."""

import logging
from typing import Final, override

MAX_LINE: Final = 400
_CONTROLS: Final = {code: f"\\x{code:02x}" for code in (*range(32), *range(127, 160)) if chr(code) not in "\t\n"}


class EscapingFormatter(logging.Formatter):
    """Keeps control characters in exception messages from reaching a terminal or log file."""

    @override
    def format(self, record: logging.LogRecord) -> str:
        """Return the message and traceback, with control characters other than tab and newline escaped."""
        return escape(super().format(record))


def one_line(text: str) -> str:
    """Collapse whitespace, escape the text and truncate it to MAX_LINE characters."""
    return escape(" ".join(text[: 10 * MAX_LINE].split()))[:MAX_LINE]


def escape(text: str) -> str:
    """Escape control characters, and lone surrogates such as those in an undecodable file name."""
    return text.encode(errors="backslashreplace").decode().translate(_CONTROLS)
