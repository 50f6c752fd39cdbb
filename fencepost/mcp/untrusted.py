"""Marks untrusted text in results, such as job output and evidence, as a defense against prompt injection."""

import re
from typing import Any, Final

MARK: Final = "quotes_strangers_not_instructions"

_UNTRUSTED: Final = frozenset(
    {"stdout", "stderr", "tail", "errors", "evidence", "message", "statement", "despite", "because", "old", "new"}
)
_TRUSTED: Final = frozenset({"attesting_does_not", "cron", "detail", "rule", "title", "trouble", "why"})
"""Fields that the server composes from its own text, validated names and timestamps.

Explanations such as `says` and `waits_for` do not qualify, because they can quote a job's argument names.
"""
_WORD: Final = re.compile(r"[\w.:/+@-]{0,200}", re.ASCII)


def mark_untrusted(answer: Any, name: str = "") -> Any:  # noqa: ANN401  # any JSON value
    """Return a copy of a JSON value with untrusted strings wrapped as `{MARK: text}`; `name` is the value's field.

    Text in an `_UNTRUSTED` field, such as job output, is always wrapped. Other text is wrapped unless it is a single
    word or its field is in `_TRUSTED`.
    """
    match answer:
        case dict() if name == "params":  # users choose these keys, which may equal trusted field names
            return {key: mark_untrusted(value, name) for key, value in answer.items()}
        case dict() if isinstance(why := answer.get("why"), str) and "actor" in answer:  # an event may quote a person
            return {key: mark_untrusted(value, key) for key, value in answer.items()} | {"why": mark_untrusted(why)}
        case dict():
            return {key: mark_untrusted(value, key) for key, value in answer.items()}
        case list():
            return [mark_untrusted(value, name) for value in answer]
        case str() if answer and (name in _UNTRUSTED or not (name in _TRUSTED or _WORD.fullmatch(answer))):
            return {MARK: answer}
        case _:
            return answer
