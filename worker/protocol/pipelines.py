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
_LOOP_OR_NEGATION: Final = re.compile(r"(?:^|[;&({`\n]|\|\||\b(?:do|then|else)\b)[ \t]*+(?:while|until|!)\s")
"""A loop that reads from a pipe, as in `list | while read`, does not match."""
_LATER_TEST: Final = re.compile(r"\bthen\b|\|\|")
_END_OF_LIST: Final = re.compile(r"[;)`\n]")


def has_pipeline(line: str) -> bool:
    """Return whether a shell line may have a pipeline."""
    return bool(_PIPE.search(_without_quoted(line)))


def branches_on_pipeline(line: str) -> bool:
    """Return whether a pipeline's status may choose what a line runs, so that `pipefail` could silently change that.

    A chain of `&&` that ends the line does not count: a failure only stops it, and fails the run.
    """
    code = _without_quoted(line).rstrip()
    if (pipe := _PIPE.search(code)) is None:
        return False
    rest = code[pipe.end() :]
    outlives_chain = _END_OF_LIST.search(rest.partition("&&")[2])
    return bool("$?" in line or outlives_chain or _LATER_TEST.search(rest) or _LOOP_OR_NEGATION.search(code))


def _without_quoted(line: str) -> str:
    """Quotes nest in a substitution and mean nothing in a here-document, so beside those even quoted text stays."""
    return line if _CHANGES_QUOTING.search(line) else _QUOTED_OR_COMMENT.sub("_", line)


def shell_line(argv: Sequence[str]) -> str | None:
    """Return the line of a command such as `sh -c LINE`, or None for any other command."""
    match argv:
        case [shell, option, line, *_] if shell.rpartition("/")[2] in _SHELLS and _SCRIPT_OPTION.fullmatch(option):
            return line
        case _:
            return None
