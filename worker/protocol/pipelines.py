"""Recognizes shell pipelines, and the commands that can run with `pipefail`. Pure."""

import re
from collections.abc import Sequence
from typing import Final

PLAIN_SHELLS: Final = frozenset({"sh", "ash", "dash"})
"""These may lack the option, so a worker replaces them with a shell that has it."""
_SHELLS: Final = PLAIN_SHELLS | {"bash", "ksh", "zsh"}
_SCRIPT_OPTION: Final = re.compile(r"-[a-z]*c")
_QUOTED_OR_COMMENT: Final = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*+"|(?<!\S)#[^\n]*""", re.DOTALL)
_CHANGES_QUOTING: Final = re.compile(r"\$[(']|`|<<")
_PIPE: Final = re.compile(r"(?<![|>])\|(?!\|)")


def has_pipeline(line: str) -> bool:
    """Return whether a shell line may have a pipeline.

    Quotes nest in a substitution and mean nothing in a here-document, so beside those even a quoted `|` counts.
    """
    return bool(_PIPE.search(line if _CHANGES_QUOTING.search(line) else _QUOTED_OR_COMMENT.sub("_", line)))


def shell_line(argv: Sequence[str]) -> str | None:
    """Return the line of a command such as `sh -c LINE`, or None for any other command."""
    match argv:
        case [shell, option, line, *_] if shell.rpartition("/")[2] in _SHELLS and _SCRIPT_OPTION.fullmatch(option):
            return line
        case _:
            return None
