"""Spelling suggestions and safe quoting for error messages."""

import difflib
import re
from collections.abc import Iterable
from typing import Final

MAX_QUOTED_CHARS: Final = 80
ANY_SECRET: Final = re.compile(r"fencepost-(worker|client|invitation)-[\w-]{64,}", re.ASCII)


def suggestion(word: str, choices: Iterable[str]) -> str:
    """Return "did you mean …?" with the closest valid word, or a list of the valid words if none is close."""
    known = sorted(choices)
    by_normalized = {_normalize(each): each for each in known}
    close = difflib.get_close_matches(_normalize(word), by_normalized, n=1, cutoff=0.65)
    return f"did you mean {quoted(by_normalized[close[0]])}?" if close else f"expected one of: {', '.join(known)}"


def _normalize(word: str) -> str:
    """Drop case and leading dashes, which would make `--env` resemble `--key`."""
    return word[:MAX_QUOTED_CHARS].lstrip("-").lower()


def quoted(word: str) -> str:
    """Quote untrusted text for a message: truncated, and with secrets and unprintable characters replaced."""
    word = ANY_SECRET.sub(r"fencepost-\1-[hidden]", word)
    safe = "".join(each if each.isprintable() else "\N{REPLACEMENT CHARACTER}" for each in word[:MAX_QUOTED_CHARS])
    return f'"{safe}"' if len(word) <= MAX_QUOTED_CHARS else f'"{safe}…"'
