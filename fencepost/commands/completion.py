"""Completion scripts for bash, zsh and fish, generated from the parser."""

from pathlib import Path
from typing import Final

import shtab

from fencepost.cli.parser import Parser

_LIST_NAMES_COMMAND: Final = "fencepost schedules 2>/dev/null | awk 'NR > 1 && NF == 0 { exit } NR > 1 { print $1 }'"
_NAME_COMPLETER: Final = {
    "bash": "_fencepost_names",
    "zsh": "_fencepost_names",
    "fish": "(_fencepost_names)",
    "preamble": {
        "bash": f'_fencepost_names() {{ compgen -W "$({_LIST_NAMES_COMMAND})" -- "$1"; }}',
        "zsh": f'_fencepost_names() {{ compadd -- ${{(f)"$({_LIST_NAMES_COMMAND})"}} }}',
        "fish": f"function _fencepost_names; {_LIST_NAMES_COMMAND}; end",
    },
}
"""Completes schedule names by running `fencepost schedules` on demand."""


def script(root_parser: Parser, shell: str) -> str:
    """Attach path and schedule name completers to the parser, and return the shell's completion script."""
    _attach_completers(root_parser)
    return str(shtab.complete(root_parser, shell=shell)).rstrip("\n")


def _attach_completers(parser: Parser) -> None:
    """Set file, directory or schedule-name completion on the arguments of the parser and its subcommands."""
    for action in parser.arguments:
        if action.type is Path:
            action.complete = shtab.DIRECTORY if action.metavar == "DIR" else shtab.FILE  # type: ignore[attr-defined]
        elif "NS/NAME" in str(action.metavar):
            action.complete = _NAME_COMPLETER  # type: ignore[attr-defined]
    for subparser in parser.commands:
        _attach_completers(subparser)
