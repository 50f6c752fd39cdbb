"""Every command, in a module named after it or its resource. A command line imports only the module that it needs.

Each module's `register` adds its commands to the parser. A command sets one of two handlers:

- `do(arguments, shell)` calls the management API, and also works on a runner's standard input and in MCP;
- `main(arguments)` uses this process's files and streams. It imports slow modules only when it runs, so that the whole
  parser is quick to build and a configuration error is reported at once.
"""

import argparse
import textwrap
from collections.abc import Sequence
from importlib import import_module
from typing import Final

from fencepost.cli.examples import EXAMPLES
from fencepost.cli.parser import Help, Parser, summary

GROUPS: Final = {
    "Get started": ("dev", "up", "import", "validate", "schema", "completion", "docs"),
    "Manage schedules": ("apply", "schedules", "next", "enable", "disable", "delete", "calendar"),
    "Run and inspect jobs": ("runs", "show", "why", "logs", "trigger", "backfill", "cancel", "rerun"),
    "One-off jobs": ("jobs", "job", "tasks"),
    "Webhooks and notifications": ("endpoints", "deliveries", "redeliver", "endpoint", "webhook", "notify"),
    "Monitor": ("status", "events", "top", "doctor", "console", "mcp"),
    "Operate a cluster": ("init", "runner", "worker", "drain", "undrain", "grow", "migrate", "backup"),
    "Manage access": ("credentials", "credential", "join"),
    "Recover from incidents": (
        "recover",
        "decisions",
        "unknown",
        "freeze",
        "unfreeze",
        "attest",
        "resolve",
        "clock",
        "voter",
        "restore",
    ),
}
"""The commands, as `fencepost --help` lists them."""

MODULES: Final = {name: name for names in GROUPS.values() for name in names} | {
    "credential": "credentials",
    "delete": "schedules",
    "disable": "schedules",
    "enable": "schedules",
    "endpoint": "endpoints",
    "import": "import_",
    "job": "jobs",
    "redeliver": "deliveries",
    "schema": "validate",
    "undrain": "drain",
    "unfreeze": "freeze",
    "up": "dev",
}
"""Each command's module in this package."""


def parser(command: str | None = None) -> Parser:
    """Build the parser of `command`, or of all commands if there is no such command."""
    root = _RootParser(
        prog="fencepost",
        description="A highly available job scheduler for work that must not run twice.",
        epilog=(
            "Exit codes: 0 success; 1 refused, failed or not launched; 2 usage error; 3 outcome unknown; 10 apply "
            "--dry-run found changes."
        ),
    )
    root.add_argument("--version", action=_Version, help="print the version")
    commands = root.add_subparsers(dest="command", required=True, metavar="COMMAND", parser_class=Parser)
    if command == "--version":  # it ends the parsing, so no command is needed
        return root
    for module in [MODULES[command]] if command in MODULES else dict.fromkeys(MODULES.values()):
        import_module(f"{__name__}.{module}").register(commands)
    for example in EXAMPLES:
        name, action, *_ = *example.split(), ""
        if (parent := root.command(name)) is not None:
            for each in filter(None, (parent, parent.command(action))):
                each.examples = (*each.examples, f"{root.prog} {example}")
    return root


class _RootParser(Parser):
    """The top-level parser; argparse itself can only list commands in one block."""

    def format_help(self) -> str:
        summaries = {each.prog.split()[-1]: summary(each.description or "") for each in self.commands}
        groups = [
            "\n".join([f"{title}:", *(f"  {name:<13}{summaries[name]}" for name in names)])
            for title, names in GROUPS.items()
        ]
        hint = f"Run `{self.prog} COMMAND --help` for options and examples, and\n`{self.prog} docs WORD...` to search the manual."
        exit_codes = textwrap.fill(self.epilog or "", width=79)
        return "\n\n".join([self.format_usage().rstrip(), self.description or "", *groups, hint, exit_codes]) + "\n"


class _Version(argparse.Action):
    """Reports the version by raising Help."""

    def __init__(self, option_strings: Sequence[str], dest: str, help: str) -> None:  # noqa: A002 - argparse's own
        super().__init__(option_strings, dest, nargs=0, default=argparse.SUPPRESS, help=help)

    def __call__(self, *_: object) -> None:
        from importlib.metadata import version

        raise Help(f"fencepost {version('fencepost')}")
