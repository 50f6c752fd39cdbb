"""`fencepost status`."""

from argparse import Namespace

from fencepost.cli import status_text
from fencepost.cli.parser import Commands
from fencepost.cli.shell import Shell, add_read
from fencepost.errors import Exit


def register(commands: Commands) -> None:
    add_read(commands, "status", "Show cluster health, voters, workers and open problems.", _show_status)


def _show_status(arguments: Namespace, shell: Shell) -> Exit:
    """Fetch and print the cluster's status; succeeds even if the cluster is unhealthy."""
    return shell.show(arguments, shell.client.full_status(), status_text.status)
