"""`fencepost clock accept`."""

from fencepost.cli.declared import add_mutation
from fencepost.cli.parser import Commands, add_command
from fencepost.models.cluster import ACCEPT_CLOCK


def register(commands: Commands) -> None:
    clock = add_command(commands, "clock", "Resume scheduling after a clock step.")
    actions = clock.add_subparsers(dest="action", required=True, metavar="ACTION")
    description = (
        "Accept the voters' current time. Use when `status` reports `clock_stepped`. Check the clocks first: "
        "this cannot be undone."
    )
    add_mutation(actions, "accept", ACCEPT_CLOCK, description)
