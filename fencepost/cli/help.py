"""The layout of `fencepost --help`: commands grouped by task, and usage examples."""

import textwrap
from typing import Final

from fencepost.cli.parser import Parser, summary
from fencepost.models.commands import Group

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
    "disable billing/payout --because 'bank maintenance'",
    "calendar write DE --part BY --years 2026..2028",
    "trigger billing/payout --wait",
    "runs --since 18h --state Failed",
    "show accb96c4",
    "logs billing/payout --follow",
    "why billing/payout --from 7d",
    "cancel accb96c4",
    "jobs --namespace shop --state Scheduled",
    "job cancel shop/Order-42",
    "rerun accb96c4 --wait",
    "backfill billing/payout --from 2026-12-01T00:00Z --to 2026-12-08T00:00Z --dry-run",
    "redeliver --endpoint shop/orders --since 2026-12-01T00:00Z",
    "notify test ops/on-call --wait",
    "init cluster --host node1=10.0.0.1 --host node2=10.0.0.2 --host node3=10.0.0.3",
    "worker --config worker.toml --tasks myapp.jobs",
    "worker add web3 --pools default,reports",
    "backup --into /var/backups/fencepost --keep 14",
    "credential add dashboard --role viewer --namespaces billing",
)
"""Each appears in the help of the command that it invokes."""


class RootParser(Parser):
    """The top-level parser; argparse itself can only list commands in one block."""

    def format_help(self) -> str:
        """Return the commands by task, each with a one-line summary."""
        summaries = {each.prog.split()[-1]: summary(each.description or "") for each in self.commands}
        groups = [
            "\n".join([f"{title}:", *(f"  {name:<13}{summaries[name]}" for name in names)])
            for title, names in commands_by_group(self).items()
        ]
        hint = f"Run `{self.prog} COMMAND --help` for options and examples."
        exit_codes = textwrap.fill(self.epilog or "", width=79)
        return "\n\n".join([self.format_usage().rstrip(), self.description or "", *groups, hint, exit_codes]) + "\n"


def commands_by_group(root: Parser) -> dict[Group, list[str]]:
    """Return the names of each group's commands, in the order of registration."""
    return {group: [each.prog.split()[-1] for each in root.commands if each.group is group] for group in Group}


def add_examples(root: Parser) -> None:
    """Append each line of `EXAMPLES` to the help of the command or subcommand that it invokes."""
    for example in EXAMPLES:
        command = root
        for word in example.split()[:2]:
            command = command.command(word) or command
        command.examples = (*command.examples, f"{root.prog} {example}")
