"""`fencepost endpoints` and `fencepost endpoint`."""

from argparse import Namespace

from fencepost.cli.declared import add_mutation
from fencepost.cli.parser import Commands, add_command
from fencepost.cli.shell import Shell, add_read
from fencepost.cli.text import schedule_text
from fencepost.client import api
from fencepost.errors import Exit
from fencepost.models.deliveries import DELETE_ENDPOINT, ENABLE_ENDPOINT


def register(commands: Commands) -> None:
    add_read(commands, "endpoints", "List webhook endpoints with their health and backlog.", _list_endpoints)
    endpoint = add_command(commands, "endpoint", "Enable or delete a webhook endpoint.")
    actions = endpoint.add_subparsers(dest="action", required=True, metavar="ACTION")
    description = "Resume deliveries to an endpoint. All waiting deliveries become due immediately."
    add_mutation(actions, "enable", ENABLE_ENDPOINT, description)
    description = "Delete an endpoint. No schedule or unfinished delivery may be using it."
    add_mutation(actions, "delete", DELETE_ENDPOINT, description)


def _list_endpoints(arguments: Namespace, shell: Shell) -> Exit:
    return shell.show_all(arguments, api.endpoints(), schedule_text.endpoints)
