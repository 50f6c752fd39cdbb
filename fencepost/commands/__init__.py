"""Every command, in a module named after it or its resource. A command line imports only the module that it needs.

Each module's `register` adds its commands to the parser. A command sets one of two handlers:

- `do(arguments, shell)` calls the management API, and also works on a runner's standard input and in MCP;
- `main(arguments)` uses this process's files and streams.

A voter runs `do` handlers long after it has started, so only a command line may reach a `lazy` import.
"""

import argparse
import textwrap
from collections.abc import Sequence
from contextlib import suppress
from importlib import import_module
from typing import Final, override
lazy from importlib.metadata import version

from fencepost.cli.examples import EXAMPLES
from fencepost.cli.parser import Help, Parser
from fencepost.errors import InputError
lazy from fencepost.commands.run_worker import add_worker_command

GROUPS: Final = {
    "Get started": {
        "dev": "Run a schedule file on this machine and print each result",
        "up": "Run a schedule file on this machine as a service",
        "import": "Convert cron, systemd, Kubernetes or dkron jobs",
        "validate": "Check schedule files and Python declarations without a cluster",
        "schema": "Print the JSON Schema of schedule files, for editors",
        "completion": "Print a shell completion script",
        "docs": "Read or search the manual",
    },
    "Manage schedules": {
        "apply": "Create or update schedules from files or code, atomically",
        "schedules": "List schedules with their next run, last result and health",
        "next": "List the next occurrences of a schedule",
        "enable": "Resume a paused schedule",
        "disable": "Pause a schedule",
        "delete": "Delete a schedule",
        "calendar": "Generate date lists for schedules to exclude",
    },
    "Run and inspect jobs": {
        "runs": "List runs and skipped occurrences, newest first",
        "show": "Show a run, a job, or a schedule's or endpoint's definition",
        "why": "Explain why each occurrence did or did not run",
        "logs": "Print the output of a running or finished job",
        "trigger": "Run a schedule once, now",
        "backfill": "Run past occurrences that never launched",
        "cancel": "Cancel a run, or all that match filters",
        "rerun": "Start a finished run again, or all that match filters",
    },
    "One-off jobs": {
        "jobs": "List one-off jobs",
        "job": "Show, postpone or cancel a one-off job",
        "tasks": "Count the last 24 hours' one-off jobs by task",
    },
    "Webhooks and notifications": {
        "endpoints": "List webhook endpoints with their health and backlog",
        "deliveries": "List undelivered webhooks and their last responses",
        "redeliver": "Send webhooks again",
        "endpoint": "Enable or delete a webhook endpoint",
        "webhook": "Test a webhook receiver during development",
        "notify": "List or test notification rules",
    },
    "Monitor": {
        "status": "Show cluster health, voters, workers and open problems",
        "events": "Show the audit log, newest first",
        "top": "Watch problems and running, upcoming and finished jobs",
        "doctor": "Diagnose problems on this host and suggest fixes",
        "console": "Serve the web console",
        "mcp": "Serve MCP tools to AI agents on standard input and output",
    },
    "Operate a cluster": {
        "init": "Create the configuration and credentials of a new cluster",
        "runner": "Run a voter and its scheduler",
        "worker": "Run a worker, or invite a new one",
        "drain": "Stop assigning work to a worker",
        "undrain": "Resume assigning work to a drained worker",
        "grow": "Convert a stopped single voter into a three-voter cluster",
        "migrate": "Convert the data of a stopped cluster from release 0.0.1",
        "backup": "Write a backup of the cluster state and verify it",
    },
    "Manage access": {
        "credentials": "List credentials with their roles, pools and creators",
        "credential": "Add, rotate or revoke credentials cluster-wide",
        "join": "Redeem an invitation on this host",
    },
    "Recover from incidents": {
        "recover": "Answer questions to recover Unknown, failed and skipped work",
        "decisions": "List the work that awaits a decision",
        "unknown": "List attempts that are not confirmed stopped",
        "freeze": "Stop launching work in all namespaces",
        "unfreeze": "Resume launching work",
        "attest": "Record a person's confirmation that work has stopped",
        "resolve": "Record that unsuccessful work was done, or is not needed",
        "clock": "Resume scheduling after a clock step",
        "voter": "Set up a voter's host, or replace its lost disk",
        "restore": "Rebuild all voters from a backup",
    },
}
"""The commands and their summaries, so that `fencepost --help` imports none of them."""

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


def parse_command_line(words: Sequence[str]) -> argparse.Namespace:
    """Parse a command line, importing only what it needs. Raises InputError or Help."""
    if words[:1] == ["worker"]:
        root = _RootParser()
        add_worker_command(root.add_subparsers(dest="command", parser_class=Parser))
        with suppress(InputError, Help):  # it names an action, or the message must list them
            return root.parse_words(words)
    named = words[1:] if words[:1] == ["help"] else words
    return parser(named[0] if named else "--help").parse_words(words)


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
    if command in {"-h", "--help", "--version"}:  # these end the parsing, so no command is needed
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

    @override
    def format_help(self, formatter: argparse.HelpFormatter | None = None) -> str:
        groups = [
            "\n".join([f"{title}:", *(f"  {name:<13}{summary}" for name, summary in summaries.items())])
            for title, summaries in GROUPS.items()
        ]
        hint = f"Run `{self.prog} COMMAND --help` for options and examples, and\n`{self.prog} docs WORD...` to search the manual."
        exit_codes = textwrap.fill(self.epilog or "", width=79)
        return "\n\n".join([self.format_usage().rstrip(), self.description or "", *groups, hint, exit_codes]) + "\n"


class _Version(argparse.Action):
    """Reports the version by raising Help."""

    def __init__(self, option_strings: Sequence[str], dest: str, help: str) -> None:  # noqa: A002 - argparse's own
        super().__init__(option_strings, dest, nargs=0, default=argparse.SUPPRESS, help=help)

    def __call__(self, *_: object) -> None:
        raise Help(f"fencepost {version('fencepost')}")
