"""`manage.py fencepost_apply`."""

from argparse import ArgumentParser
from collections.abc import Sequence
from typing import Final

from fencepost.django.cli_command import CliCommand

_FLAGS: Final = {
    "dry-run": "show the changes without applying them; exit with 10 if there are any",
    "prune": "also delete the schedules that this project or set declared before and now omits, in the namespaces that it uses",
    "strict": "also refuse if the apply looks like a rename, or might repeat or drop work",
    "yes": "prune without asking for confirmation",
    "force": "apply although it would repeat work that is not idempotent, or lose required work without a record",
    "immediately": "make new times take effect at once, even if that repeats or leaves out a period",
}
_VALUES: Final = {
    "set": "group name under which --prune tracks these definitions; needed if two projects share a namespace",
    "config": "client configuration (default: $FENCEPOST_CONFIG or $FENCEPOST_CLIENT_SECRET, then .fencepost/operator.toml, then /etc/fencepost/operator.toml)",
    "key": "operation key, to retry a change whose outcome is unknown",
    "because": "reason to record in the audit log",
}


class Command(CliCommand):
    """`fencepost apply`, as a deployment step."""

    help = "Create or update the schedules that this project declares with fencepost.schedule, atomically."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add the options of `fencepost apply`."""
        parser.add_argument("-f", "--file", action="append", default=[], help="also apply this schedule file")
        description = "also prune this namespace, to delete its last schedule"
        parser.add_argument("--namespace", action="append", default=[], help=description)
        for name, description in _FLAGS.items():
            parser.add_argument(f"--{name}", action="store_true", help=description)
        for name, description in _VALUES.items():
            parser.add_argument(f"--{name}", help=description)

    def handle(self, *_: object, file: Sequence[object], namespace: Sequence[object], **options: object) -> None:
        """Apply the schedules, or raise CommandError."""
        flags = [f"--{name}" for name in _FLAGS if options[name.replace("-", "_")]]
        values = [f"--{name}={options[name]}" for name in _VALUES if options[name] is not None]
        values += [f"--namespace={each}" for each in namespace]
        self.run_fencepost("apply", [*(f"--file={each}" for each in file), *flags, *values])
