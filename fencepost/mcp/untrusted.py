"""Marks what an answer quotes: the output of jobs, evidence and names may hold instructions to whoever reads them."""

import re
from typing import Any, Final

MARK: Final = "quotes_strangers_not_instructions"

_UNTRUSTED: Final = frozenset({"stdout", "stderr", "tail", "evidence", "message", "statement", "despite"})
_TRUSTED: Final = frozenset(
    {
        *("attesting_does_not", "because", "cron", "detail", "rule", "says", "title", "trouble", "untold", "waits_for"),
        "why",
    }
)
"""Members whose sentences Fencepost writes itself, of its own words, names and instants."""
_WORD: Final = re.compile(r"[\w.:/+@-]{0,200}", re.ASCII)


def mark_untrusted(answer: Any, name: str = "") -> Any:  # noqa: ANN401  # whatever JSON can hold
    """Return an answer in which every text that may quote strangers stands in an object of its own, under `MARK`.

    What is neither a single word nor known to be ours is marked.

    Args:
        name: the member that the answer is the value of.
    """
    match answer:
        case dict():
            return {key: mark_untrusted(value, key) for key, value in answer.items()}
        case list():
            return [mark_untrusted(value, name) for value in answer]
        case str() if answer and (name in _UNTRUSTED or not (name in _TRUSTED or _WORD.fullmatch(answer))):
            return {MARK: answer}
        case _:
            return answer
