"""`fencepost unknown`."""

from argparse import Namespace
from contextlib import suppress
from functools import partial

from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.shell import Shell, add_read
from fencepost.cli.text import unknown_text
from fencepost.client import api
from fencepost.client.lost_hosts import UNKNOWN_PAGE
from fencepost.conditions.health import RESTORE_WARNING
from fencepost.errors import Exit, Failure


def register(commands: Commands) -> None:
    unknown = add_read(
        commands,
        "unknown",
        "List attempts that are not confirmed stopped.",
        _list_unknown,
    )
    unknown.add_argument("--worker", metavar="W", type=text_argument, help="show only this worker")
    unknown.add_argument("--incarnation", metavar="I", type=text_argument, help="show only this process of a worker")
    unknown.add_argument("--host", metavar="H", type=text_argument, help="show only work that ran on this host or node")


def _list_unknown(arguments: Namespace, shell: Shell) -> Exit:
    """Print all unresolved attempts; if there are none but the cluster was restored, print a warning."""
    call = api.unknown(
        worker=arguments.worker, incarnation=arguments.incarnation, host=arguments.host, limit=UNKNOWN_PAGE
    )
    result = shell.client.read_all(call)
    shell.show(arguments, result, partial(unknown_text.unknown, recovery_config=shell.recovery_config()))
    if not arguments.json and not result.value:
        with suppress(Failure):  # the list itself was read
            if shell.client.read(api.status()).value.generation > 1:
                shell.warn(RESTORE_WARNING)
    return Exit.DONE
