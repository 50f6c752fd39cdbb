"""`fencepost freeze` and `fencepost unfreeze`."""

from fencepost.cli.declared import add_mutation
from fencepost.cli.parser import Commands
from fencepost.models.status.cluster import FREEZE, UNFREEZE


def register(commands: Commands) -> None:
    description = (
        "Stop launching work in all namespaces. Running jobs continue, report their results and can be cancelled."
    )
    add_mutation(commands, "freeze", FREEZE, description)
    description = "Resume launching work. Each schedule's catch_up setting decides which missed times still run."
    add_mutation(commands, "unfreeze", UNFREEZE, description)
