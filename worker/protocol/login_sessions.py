"""Finds commands that open a login session, which moves a job out of its worker's cgroup. Pure."""

import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

_MAX_CHARS: Final = 2_000
_MAX_NESTING: Final = 4
_SEPARATORS: Final = frozenset(";&|()")
_NOT_RUN_HERE: Final = frozenset({"ssh", "docker", "podman", "kubectl", "echo", "printf", "logger", "grep"})
_SHELL_OPTION: Final = re.compile(r"-[a-z]{0,4}c|--command")
_SUDO_LOGIN: Final = re.compile(r"-[AbEHnPS]*i\w*|--login")
_SUDO_WITH_VALUE: Final = re.compile(r"-[AbEHnPS]*[CDghpRTtUu]|--(user|group)")


def login_session_warning(argv: Sequence[str]) -> str | None:
    """Return a warning if a command visibly uses `su`, `runuser -l` or `sudo -i`, also inside `sh -c`."""
    found = _find_login(argv, 0) if any("su" in each or "runuser" in each for each in argv) else None
    return found and (
        f"`{found}` opens a login session, which a reboot kills without waiting for the job;"
        " set command.user instead (see `fencepost worker allow-users`)"
    )


def _find_login(words: Sequence[str], depth: int) -> str | None:
    for i, word in enumerate(words[:_MAX_CHARS]):
        program = word.rpartition("/")[2]
        if i and _SHELL_OPTION.fullmatch(words[i - 1]) and depth < _MAX_NESTING:
            return next(filter(None, (_find_login(each, depth + 1) for each in _commands(word))), None)
        if program in _NOT_RUN_HERE:
            return None
        if word in {"su", "/bin/su", "/usr/bin/su"} and i + 1 < len(words):
            return "su"
        if program == "runuser" and "-u" not in words[i : i + 2] and {"-", "-l", "--login"} & {*words[i:]}:
            return "runuser -l"
        if program == "sudo" and _has_login_option(words[i + 1 :]):
            return "sudo -i"
    return None


def _has_login_option(arguments: Sequence[str]) -> bool:
    """Return whether sudo's own options, which end at its command, include `-i`."""
    words = iter(arguments)
    while (word := next(words, "")).startswith("-"):
        if _SUDO_LOGIN.fullmatch(word):
            return True
        if _SUDO_WITH_VALUE.fullmatch(word):
            next(words, "")
    return False


def _commands(script: str) -> list[list[str]]:
    """Split the start of a script into the words of each command, up to any unterminated quote."""
    commands: list[list[str]] = []
    for line in script[:_MAX_CHARS].splitlines():
        lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        commands.append([])
        with suppress(ValueError):
            for word in lexer:
                if _SEPARATORS.issuperset(word):
                    commands.append([])
                else:
                    commands[-1].append(word)
    return commands
