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
_UNTELLING_COMMANDS: Final = _SETUP_COMMANDS | {"cat", "date", "hostname", "printf"}
_DISPATCHERS: Final = frozenset(
    {"artisan", "bundle", "console", "django-admin", "drush", "flask", "git", "make", "manage.py", "npm", "occ"}
    | {"rails", "rake", "wp", "yarn"}
)
"""Programs whose first argument is a subcommand. That of any other could be a secret, and viewers see names."""
_SUBCOMMAND: Final = re.compile(r"[A-Za-z][\w:-]*")
_SEPARATORS: Final = frozenset(";&|()")
_MAX_SCANNED_CHARS: Final = 2_000
_SUBSTITUTION: Final = re.compile(r"\$\([^()]*\)|`[^`]*`")
_ASSIGNMENT: Final = re.compile(r"[A-Za-z_]\w*=.*", re.DOTALL)


def program_name(line: str) -> str | None:
    """Return the base name of a shell line's main program, to name its schedule; None if there is no program.

    That is the first one that is not a setup command such as `cd`, or else the first one.
    """
    words = _main_command(line, _SETUP_COMMANDS)
    return words[0] if words else None


def descriptive_name(line: str) -> str | None:
    """Return a name that tells apart lines with the same `program_name`, such as `manage.py-clearsessions`."""
    words = _main_command(line, _UNTELLING_COMMANDS)
    if not words:
        return None
    program, *arguments = words
    subcommand = next((each for each in arguments if each not in {"run", "exec", "rake", "rails"}), "")
    if program in _DISPATCHERS and _SUBCOMMAND.fullmatch(subcommand):
        return f"{program}-{subcommand}"
    return program


def _main_command(line: str, skipped: frozenset[str]) -> list[str]:
    """Return the first unwrapped command whose program is not in `skipped`, or else the first; [] if there is none."""
    unwrapped = (_unwrap(words, skipped) for words in split_commands(line))
    commands = [words for words in unwrapped if words and words[0]]
    return next((words for words in commands if words[0] not in skipped), commands[0] if commands else [])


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


def _unwrap(words: list[str], skipped: frozenset[str]) -> list[str]:
    """Return a program's base name and arguments, without leading assignments and wrappers such as `flock`."""
    name = None
    while words:
        first, *words = words
        if first.startswith("-") or _ASSIGNMENT.fullmatch(first):
            continue
        if " " in first:  # a nested command line, as in `sh -c`
            return _main_command(first, skipped)
        name = first.rpartition("/")[2]
        wrapper = name.rstrip("0123456789.") or name  # python3.11
        if wrapper not in _WRAPPERS:
            return [name, *words]
        while words and words[0].startswith("-"):
            option, *words = words
            if len(option) == 2 and option[1] in _WRAPPERS[wrapper]:  # noqa: PLR2004 - a short option
                words = words[1:]
        words = words[wrapper in _WRAPPERS_WITH_OPERAND :]
    return [name] if name else []
