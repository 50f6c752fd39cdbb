"""Finds the variables that a shell command expects from its old scheduler's environment, which it would lack. Pure."""

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from itertools import dropwhile
from typing import Final

from fencepost.schedules.importing.background import MAX_NESTING, NOT_STARTED_HERE, SHELL_RUNNERS
from fencepost.schedules.importing.job import Review

_TOKEN: Final = re.compile(
    r"\\(?P<escaped>.)"
    r"|\$\(\((?P<arithmetic>[^()]{0,200})\)\)"
    r"|\$(?:\{[#!]?)?(?P<variable>[A-Za-z_]\w*)"
    r"|<<-?[ \t]*(?P<heredoc>[\\'\"]?[A-Za-z_]\w*)['\"]?"
    r"|\$[$(#]|<<<|[\w./=-]+|.",
    re.ASCII | re.DOTALL,
)
_NAME: Final = re.compile(r"(?<!\w)[A-Za-z_]\w*", re.ASCII)
_ASSIGNMENT: Final = re.compile(r"([A-Za-z_]\w*)=", re.ASCII)
_HEREDOC_VARIABLE: Final = re.compile(r"(?<!\\)\$\{?([A-Za-z_]\w*)", re.ASCII)
_SCRIPT_OPTION: Final = re.compile(r"-[a-z]{0,4}c[a-z]{0,4}|--command")
_PROVIDED: Final = re.compile(
    r"PATH|HOME|LANG|LANGUAGE|TZ|USER|LOGNAME|SHELL|LC_\w+|FENCEPOST_\w+"  # by the worker
    r"|_|PWD|OLDPWD|PPID|IFS|LINENO|OPTARG|OPTIND|RANDOM|SRANDOM|SECONDS|REPLY|E?UID|PIPESTATUS|FUNCNAME|BASH\w*|EPOCH\w+"
)
_KEYWORDS: Final = frozenset({"!", "{", "if", "then", "elif", "else", "while", "until", "do"})
_DECLARATIONS: Final = frozenset({"export", "local", "readonly", "declare", "typeset"})
_MAX_LISTED: Final = 10


def review_variables(
    argv: Sequence[str], assigned: Collection[str], origin: str, review: Review, *, trusts_files: bool = False
) -> None:
    """Flag for review a command whose shell reads a variable that neither it nor `assigned` sets.

    Args:
        origin: where the old scheduler may have found the variable.
        trusts_files: only add a note if the command sources a file, which is then the likelier origin.
    """
    scan = _Scan(set(assigned))
    scan.read_nested_script(argv, depth=0)
    if not scan.missing:
        return
    names = ", ".join(f"${name}" for name in list(scan.missing)[:_MAX_LISTED])
    if trusts_files and scan.sources_file:
        review.note(f"the command reads {names}; unless a file that it sources sets that, set it in command.env")
    else:
        review.block(
            f"the command reads {names}, but does not inherit {origin}; set each in command.env, as a value or as"
            ' { secret = "NAME" }'
        )


@dataclass(slots=True)
class _Command:
    """The simple command being read, at one level of substitution. Its words are unquoted, with `_` for expansions."""

    closer: str = ""
    words: list[list[str]] = field(default_factory=lambda: [[]])
    is_in_quotes: bool = False
    heredocs: list[str] = field(default_factory=list)


@dataclass(slots=True)
class _Scan:
    """Reads scripts in order, without regard to branches or subshells.

    Attributes:
        missing: the variables that were read before any assignment, in order.
    """

    assigned: set[str]
    missing: dict[str, None] = field(default_factory=dict)
    sources_file: bool = False

    def read_nested_script(self, words: Sequence[str], depth: int) -> None:
        """Read the script that a command passes to a shell on this host, as in `flock FILE sh -c SCRIPT`."""
        shell, has_script_option, exported = "", False, set[str]()
        for word in words:
            program = word.rpartition("/")[2]
            if has_script_option and not word.startswith("-"):
                exported |= {"HOSTNAME"} if shell == "bash" else set()
                added = exported - self.assigned
                self.assigned |= added
                self._read_script(word, depth + 1)
                self.assigned -= added
                return
            if program in NOT_STARTED_HERE or depth > MAX_NESTING:
                return
            if assignment := _ASSIGNMENT.match(word):
                exported.add(assignment[1])
            elif program in SHELL_RUNNERS:
                shell = program
            elif shell and _SCRIPT_OPTION.fullmatch(word):
                has_script_option = True

    def _read_script(self, script: str, depth: int) -> None:
        levels, position = [_Command()], 0
        while token := _TOKEN.match(script, position):
            command, text, position = levels[-1], token[0], token.end()
            if expansion := token["variable"] or token["arithmetic"]:
                self._note_reads(_NAME.findall(expansion))
                command.words[-1].append("_")
            elif text == command.closer and not command.is_in_quotes:
                self._finish(levels.pop(), depth)
                levels[-1].words[-1].append("_")
            elif text in {"$(", "`"} or (text == "(" and not command.is_in_quotes):
                levels.append(_Command(closer="`" if text == "`" else ")"))
            elif text == '"':
                command.is_in_quotes = not command.is_in_quotes
            elif token["escaped"]:
                command.words[-1].append(token["escaped"].strip("\n"))
            elif command.is_in_quotes:
                command.words[-1].append(text)
            else:
                position = self._read_unquoted(token, command, depth)
        self._finish(levels[-1], depth)

    def _read_unquoted(self, token: re.Match[str], command: _Command, depth: int) -> int:
        """Handle a token that has a meaning only outside double quotes. Return where the next one begins."""
        script, text, position = token.string, token[0], token.end()
        if text == "'":
            end = _find(script, "'", position)
            command.words[-1].append(script[position:end])
            return end + 1
        if text == "#" and not command.words[-1]:
            return _find(script, "\n", position)
        if token["heredoc"]:
            command.heredocs.append(token["heredoc"])
        elif text in {";", "&", "|", ")", "\n"}:
            self._finish(command, depth)
            while text == "\n" and command.heredocs:
                position = self._read_heredoc(script, position, command.heredocs.pop(0))
        elif text.isspace():
            command.words.append([])
        else:
            command.words[-1].append(text)
        return position

    def _read_heredoc(self, script: str, position: int, delimiter: str) -> int:
        """Return where a here-document ends. It expands variables unless its delimiter is quoted."""
        bare = delimiter.lstrip("\\'\"")
        while position < len(script):
            end = _find(script, "\n", position)
            line, position = script[position:end], end + 1
            if line.strip() == bare:
                break
            if bare == delimiter:
                self._note_reads(_HEREDOC_VARIABLE.findall(line))
        return position

    def _note_reads(self, names: Sequence[str]) -> None:
        for name in names:
            if name not in self.assigned and not _PROVIDED.fullmatch(name):
                self.missing[name] = None

    def _finish(self, command: _Command, depth: int) -> None:
        """Record what a command assigns. That comes after its expansions, so `A=$A run` still reads A."""
        words = list(dropwhile(_KEYWORDS.__contains__, filter(None, map("".join, command.words))))
        command.words = [[]]
        program, *arguments = [*dropwhile(_ASSIGNMENT.match, words)] or [""]
        if not program or program in _DECLARATIONS:
            self.assigned.update(found[1] for word in words if (found := _ASSIGNMENT.match(word)))
        elif program in {"for", "select"}:
            self.assigned.update(arguments[:1])
        elif program in {"read", "getopts", "mapfile", "readarray"}:
            self.assigned.update(arguments)
        elif program in {".", "source"}:
            self.sources_file = True
        else:
            self.read_nested_script(words, depth)


def _find(text: str, character: str, start: int) -> int:
    """Return the next position of a character, or the end of the text."""
    found = text.find(character, start)
    return len(text) if found < 0 else found
