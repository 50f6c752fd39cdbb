"""Finds background processes in a shell command. cron lets them continue; Fencepost kills them with the run. Pure."""

import re
from collections.abc import Sequence
from typing import Final

from fencepost.runner.program_name import split_commands
from fencepost.schedules.importing.job import Review

_INERT: Final = re.compile(
    r"""\\.|'[^']*'|"(?:\\.|[^"\\])*"|\$\(\((?:[^()]|\([^()]*\))*\)\)|(?P<comment>(?<!\S)\#[^\n]*)""", re.DOTALL
)
"""Escapes, quoted text, arithmetic and comments, in which `&` is not an operator."""
_BACKGROUND: Final = re.compile(r"(?<![&<>|])&(?![&>])")
_WAIT: Final = re.compile(r"(?<![\w./-])wait(?![\w./-])")
_SETSID: Final = re.compile(r"(?<![\w.-])setsid\s++(?!-\w*w|--wait)")
_KILLED: Final = "a command in the background, where it is killed when the job exits"
_SERVICE_ACTION: Final = r"(start|(try-|cond)?restart|force-reload)( |$)"
_DETACHING: Final = {
    re.compile(rf"\S*/init\.d/\S+ {_SERVICE_ACTION}|(\S*/)?(service|invoke-rc\.d|rc-service) \S+ {_SERVICE_ACTION}"): (
        "use systemctl"
    ),
    re.compile(r"(\S*/)?screen( \S+){0,8} -(\w{0,8}(dm|md)|d -m|m -d)"): "run the command without screen",
    re.compile(r"(\S*/)?tmux( \S+){0,8} new(-session)?( \S+){0,8} -\w{0,8}d"): "run the command without tmux",
    re.compile(r"(\S*/)?(daemonize |start-stop-daemon( \S+){0,8} (--start|-S))|--daemon(ize)?( |$)"): (
        "run the program in the foreground, or as a systemd service"
    ),
}
"""Commands that leave a process behind, matched from the start of any word, with the fix for each."""
SHELL_RUNNERS: Final = frozenset({"sh", "ash", "bash", "dash", "ksh", "zsh", "su", "runuser", "flock"})
COMMAND_OPTION: Final = re.compile(r"-[a-z]{0,4}c|--command")
NOT_STARTED_HERE: Final = frozenset(
    {"ssh", "docker", "docker-compose", "podman", "kubectl", "systemd-run", "echo", "printf", "logger", "grep"}
)
"""Programs whose arguments are text, or a command that runs outside the job."""
_MAX_WORDS: Final = 100
MAX_NESTING: Final = 4


def in_foreground(line: str, shell: str, review: Review, depth: int = 0) -> str:
    """Flag for review a shell command that visibly leaves a process behind. Return it without a trailing `&`."""
    masked = _mask(line)
    ampersands = list(_BACKGROUND.finditer(masked))
    if len(ampersands) == 1 and not masked[ampersands[0].end() :].strip(" \t)}"):
        before, after = line[: ampersands[0].start()].rstrip(), masked[ampersands[0].end() :].strip()
        line = f"{before}; {after}" if after else before
        fix = "remove it" if depth else "it is removed below"
        review.block(f"a trailing & leaves {_KILLED}; {fix}. A daemon never finishes: start it with systemctl instead")
    elif ampersands and not _WAIT.search(masked, ampersands[-1].end()):
        review.block(f"& leaves {_KILLED}; add `wait`, or quote a literal &")
    if "&>" in masked and not shell.endswith(("bash", "zsh")):
        review.block(f"in some shells &> leaves {_KILLED}; use > FILE 2>&1")
    if _SETSID.search(masked):
        review.block(f"setsid leaves {_KILLED}; use setsid --wait")
    for words in split_commands(line):
        review_detaching(words, review, depth)
    return line


def review_detaching(argv: Sequence[str], review: Review, depth: int = 0) -> None:
    """Flag for review a command that starts a daemon, or passes a command that detaches to `su -c` or `sh -c`."""
    words, shell = argv[:_MAX_WORDS], None
    for i, word in enumerate(words):
        program = word.rpartition("/")[2]
        if program in NOT_STARTED_HERE:
            return
        if shell and depth < MAX_NESTING and COMMAND_OPTION.fullmatch(words[i - 1]):
            in_foreground(word, shell, review, depth + 1)
            return
        shell = program if program in SHELL_RUNNERS else shell
        rest = " ".join(words[i:])
        for pattern, fix in _DETACHING.items():
            if pattern.match(rest):
                review.block(f"{word} can leave {_KILLED}; {fix}")


def is_cut_short(line: str) -> bool:
    """Return whether a shell command ends inside quotes or a substitution, or after the `+` of a date format."""
    masked = _mask(line)
    is_open = masked.count("(") > masked.count(")") or masked.count("${") > masked.count("}") or masked.count("`") % 2
    return bool(is_open) or "'" in masked or '"' in masked or masked.endswith(" +")


def without_comment(line: str) -> str:
    """Return a shell command without the comment at its end."""
    return line[: len(_mask(line).rstrip())]


def _mask(line: str) -> str:
    """Replace comments with spaces, and quoted text and other `_INERT` matches with `_`, preserving offsets."""
    return _INERT.sub(lambda text: (" " if text["comment"] else "_") * len(text[0]), line)
