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

from fencepost.cli.parser import Help, Parser, summary

GROUPS: Final = {
    "Get started": ("dev", "up", "import", "validate", "schema", "completion"),
    "Manage schedules": ("apply", "schedules", "next", "enable", "disable", "delete", "calendar"),
    "Run and inspect jobs": ("runs", "show", "why", "logs", "trigger", "backfill", "cancel", "rerun"),
    "One-off jobs": ("jobs", "job"),
    "Webhooks and notifications": ("endpoints", "deliveries", "redeliver", "endpoint", "webhook", "notify"),
    "Monitor": ("status", "events", "top", "doctor", "console", "mcp"),
    "Operate a cluster": ("init", "runner", "worker", "drain", "undrain", "grow", "migrate", "backup"),
    "Manage access": ("credentials", "credential", "join"),
    "Recover from incidents": ("unknown", "freeze", "unfreeze", "attest", "clock", "voter", "restore"),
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

EXAMPLES: Final = (
    "dev schedules.toml",
    "import /etc/crontab --system --shadow > schedules.toml",
    "completion bash > ~/.local/share/bash-completion/completions/fencepost",
    "completion fish > ~/.config/fish/completions/fencepost.fish",
    'completion zsh > "${fpath[1]}/_fencepost"',
    "validate billing.toml reports.toml",
    "schema > fencepost.schema.json",
    "apply -f schedules.toml --dry-run",
    "apply -f billing.toml -f reports.toml --prune",
    "next '30 2 * * *' --tz Europe/Berlin --explain",
    "enable billing/payout --catch-up",
    "disable billing/payout --hold --because 'bank maintenance'",
    "calendar write DE --part BY --years 2026..2028",
    "trigger billing/payout --wait",
    "runs --since 18h --state Failed",
    "show accb96c4",
    "logs billing/payout --follow",
    "why billing/payout --from 7d",
    "cancel accb96c4",
    "cancel --schedule billing/payout --pending --dry-run",
    "jobs --namespace shop --state Scheduled",
    "job cancel shop/Order-42",
    "rerun accb96c4 --wait",
    "rerun --namespace shop --task charge --ended-since 24h --dry-run",
    "backfill billing/payout --from 2026-12-01T00:00Z --to 2026-12-08T00:00Z --dry-run",
    "redeliver --endpoint shop/orders --since 2026-12-01T00:00Z",
    "notify test ops/on-call --wait",
    "init cluster --host node1=10.0.0.1 --host node2=10.0.0.2 --host node3=10.0.0.3",
    "voter invite node3 --host 10.0.0.9",
    "worker --config worker.toml --tasks myapp.jobs",
    "worker add web3 --pools default,reports",
    "worker pools web3 default,reports,gpu",
    "worker allow-users www-data,backup",
    "backup --into /var/backups/fencepost --keep 14",
    "credential add dashboard --role viewer --namespaces billing",
)
"""Each appears in the help of the command that it invokes."""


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
    for module in [MODULES[command]] if command in MODULES else dict.fromkeys(MODULES.values()):
        import_module(f"{__name__}.{module}").register(commands)
    for example in EXAMPLES:
        name, action = example.split()[:2]
        if (invoked := root.command(name)) is not None:
            invoked = invoked.command(action) or invoked
            invoked.examples = (*invoked.examples, f"{root.prog} {example}")
    return root


class _RootParser(Parser):
    """The top-level parser; argparse itself can only list commands in one block."""

    def format_help(self) -> str:
        summaries = {each.prog.split()[-1]: summary(each.description or "") for each in self.commands}
        groups = [
            "\n".join([f"{title}:", *(f"  {name:<13}{summaries[name]}" for name in names)])
            for title, names in GROUPS.items()
        ]
        hint = f"Run `{self.prog} COMMAND --help` for options and examples."
        exit_codes = textwrap.fill(self.epilog or "", width=79)
        return "\n\n".join([self.format_usage().rstrip(), self.description or "", *groups, hint, exit_codes]) + "\n"


class _Version(argparse.Action):
    """Reports the version by raising Help."""

    def __init__(self, option_strings: Sequence[str], dest: str, help: str) -> None:  # noqa: A002 - argparse's own
        super().__init__(option_strings, dest, nargs=0, default=argparse.SUPPRESS, help=help)

    def __call__(self, *_: object) -> None:
        from importlib.metadata import version

        raise Help(f"fencepost {version('fencepost')}")
