"""Recognizes unrendered Jinja, ERB and Go templates, as found in configuration repositories. Pure."""

import re
from typing import Final

from fencepost.schedules.importing.job import Review

_PLACEHOLDER: Final = re.compile(
    r"<%[=-]? [^%]{1,80}%>"
    r"|\{%-? *+(?:if|for|set)\b[^%]{0,80}%\}"
    r"|\{\{-? *+(?!(?:end|else|break|continue|println) *+-?\}\})[A-Za-z_][\w.]*+ *+(?:[|\[(][^{}]{0,80}+)?\}\}"
    r"|\{\{-? *+\$?\.(?:Values|Release|Chart|Cluster)\.[^{}]{1,80}+\}\}"
)
"""Other Go templates are left alone: `docker ps --format` and `kubectl -o go-template` take them as arguments."""
_CONTROL_LINE: Final = re.compile(r"\{%|<%")


def review_placeholders(text: str, review: Review) -> None:
    """Flag a job for review if `text` contains a placeholder that a template engine should have replaced."""
    if found := _PLACEHOLDER.search(text):
        review.block(f"{found[0]} looks like a template placeholder; import the rendered file")


def is_control_line(line: str) -> bool:
    """Return whether a line is a template statement, which may make the lines around it conditional."""
    return _CONTROL_LINE.match(line) is not None
