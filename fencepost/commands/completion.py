"""`fencepost completion`: scripts for bash, zsh and fish, generated from the parser."""

from argparse import Namespace
from pathlib import Path
from typing import Final

lazy import shtab

from fencepost.cli.parser import Commands, Parser, add_command
from fencepost.cli.stdio import write_stdout
from fencepost.commands import parser
from fencepost.errors import Exit

_LIST_NAMES_COMMAND: Final = "fencepost schedules 2>/dev/null | awk 'NR > 1 && NF == 0 { exit } NR > 1 { print $1 }'"
_NAME_FUNCTIONS: Final = {
    "bash": f'_fencepost_names() {{ compgen -W "$({_LIST_NAMES_COMMAND})" -- "$1"; }}',
    "zsh": f'_fencepost_names() {{ compadd -- ${{(f)"$({_LIST_NAMES_COMMAND})"}} }}',
    "fish": f"function _fencepost_names; {_LIST_NAMES_COMMAND}; end",
}
_NAME_COMPLETER: Final = {"bash": "_fencepost_names", "zsh": "_fencepost_names", "fish": "(_fencepost_names)"}
"""Completes schedule names by running `fencepost schedules` on demand."""


def register(commands: Commands) -> None:
    description = "Print a shell completion script. Completes commands, options, files and schedule names."
    completion = add_command(commands, "completion", description)
    completion.add_argument("shell", choices=("bash", "zsh", "fish"), help="shell to generate the script for")
    completion.set_defaults(main=_print_script)


def _print_script(arguments: Namespace) -> Exit:
    root = parser()
    _attach_completers(root)
    script = shtab.complete(root, shell=arguments.shell, preamble=_NAME_FUNCTIONS[arguments.shell])
    write_stdout(str(script).rstrip("\n"))
    return Exit.DONE


def _attach_completers(command: Parser) -> None:
    """Set file, directory or schedule-name completion on the arguments of the parser and its subcommands."""
    for action in command.arguments:
        if action.type is Path:
            action.complete = shtab.DIRECTORY if action.metavar == "DIR" else shtab.FILE  # type: ignore[attr-defined]  # read by shtab
        elif "NS/NAME" in str(action.metavar):
            action.complete = _NAME_COMPLETER  # type: ignore[attr-defined]  # read by shtab
    for subparser in command.commands:
        _attach_completers(subparser)
