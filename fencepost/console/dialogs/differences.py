"""Tells apart the groups of a bulk dialog whose errors read alike."""

from collections.abc import Mapping, Sequence
from difflib import SequenceMatcher
from typing import Final

from fencepost.client.grouping import group_by
from fencepost.error_digest import without_note
from fencepost.models.runs import ShowForm

ALIKE_CHARS: Final = 80
"""Errors read alike if this much of their start is the same."""
CONTEXT_WORDS: Final = 2
MAX_PASSAGES: Final = 3


def find_differences(examples: Sequence[tuple[str, ShowForm]]) -> dict[str, list[str]]:
    """Given each group's headline and first run, return the passages of a run's error that its nearest twin lacks.

    The result is by run ID. It omits a group without a twin, and is empty for one whose stored error is its twin's.
    """
    found: dict[str, list[str]] = {}
    for alike in group_by(examples, lambda example: example[0][:ALIKE_CHARS]):
        words = {run.run_id: _words_of(run) for _, run in alike}
        if len(words) > 1:
            found |= {run_id: _passages(run_id, words) for run_id in words}
    return found


def _words_of(run: ShowForm) -> list[str]:
    return " ".join(without_note(each.tail) for each in run.attempts).split()


def _passages(run_id: str, words: Mapping[str, list[str]]) -> list[str]:
    own = words[run_id]
    matchers = (SequenceMatcher(None, own, other, autojunk=False) for key, other in words.items() if key != run_id)
    changes = max(matchers, key=SequenceMatcher.quick_ratio).get_opcodes()
    spans = [(max(0, start - CONTEXT_WORDS), end + CONTEXT_WORDS) for tag, start, end, *_ in changes if tag != "equal"]
    return [" ".join(own[start:end]) for start, end in spans[-MAX_PASSAGES:]]  # an error ends with its cause
