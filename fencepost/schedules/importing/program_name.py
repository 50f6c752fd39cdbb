"""Names a shell command after the program or script that does its work. Pure."""

import re
import shlex
from collections.abc import Iterator
from typing import Final

_WRAPPERS: Final = {
    "!": "",
    "bash": "oO",
    "chronic": "",
    "command": "",
    "do": "",
    "else": "",
    "env": "uCS",
    "exec": "a",
    "flock": "wE",
    "if": "",
    "ionice": "cnp",
    "nice": "n",
    "nohup": "",
    "perl": "I",
    "php": "cd",
    "python": "WX",
    "ruby": "I",
    "setsid": "",
    "sh": "o",
    "sudo": "CDghpRTtUu",
    "then": "",
    "time": "fo",
    "timeout": "ks",
    "while": "",
    "{": "",
}
"""Programs and keywords that start another program, each with its options that take a value."""
_WRAPPERS_WITH_OPERAND: Final = frozenset({"flock", "timeout"})
_SETUP_COMMANDS: Final = frozenset(
    {".", ":", "[", "[[", "cd", "echo", "exit", "export", "for", "mkdir", "set", "sleep", "source", "test", "true"}
    | {"ulimit", "umask"}
)
_SEPARATORS: Final = frozenset(";&|()")
_MAX_SCANNED_CHARS: Final = 2_000
_SUBSTITUTION: Final = re.compile(r"\$\([^()]*\)|`[^`]*`")
_ASSIGNMENT: Final = re.compile(r"[A-Za-z_]\w*=.*", re.DOTALL)


def program_name(line: str) -> str | None:
    """Return the base name of a shell line's main program, to name its schedule; None if there is no program.

    That is the first one that is not a setup command such as `cd`, or else the first one.
    """
    programs = [name for words in split_commands(line) if (name := _unwrapped_program(words))]
    return next((name for name in programs if name not in _SETUP_COMMANDS), programs[0] if programs else None)


def split_commands(line: str) -> Iterator[list[str]]:
    """Split a shell line at `;`, `&`, `|` and parentheses, and yield the words of each command.

    Command substitutions become `_`. Stops at an unterminated quote or after `_MAX_SCANNED_CHARS`.
    """
    lexer = shlex.shlex(_SUBSTITUTION.sub("_", line[:_MAX_SCANNED_CHARS]), posix=True, punctuation_chars=True)
    lexer.whitespace_split, lexer.commenters = True, ""
    words: list[str] = []
    try:
        for word in lexer:
            if _SEPARATORS.issuperset(word):
                yield words
                words = []
            else:
                words.append(word)
    except ValueError:
        pass
    yield words


def _unwrapped_program(words: list[str]) -> str | None:
    """Return the base name of a command's program, skipping assignments, options and wrappers such as `flock`."""
    name = None
    while words:
        first, *words = words
        if first.startswith("-") or _ASSIGNMENT.fullmatch(first):
            continue
        if " " in first:  # a nested command line, as in `sh -c`
            return program_name(first)
        name = first.rpartition("/")[2]
        wrapper = name.rstrip("0123456789.") or name  # python3.11
        if wrapper not in _WRAPPERS:
            return name
        while words and words[0].startswith("-"):
            option, *words = words
            if len(option) == 2 and option[1] in _WRAPPERS[wrapper]:  # noqa: PLR2004 - a short option
                words = words[1:]
        words = words[wrapper in _WRAPPERS_WITH_OPERAND :]
    return name
