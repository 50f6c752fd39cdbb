"""The actions of `fencepost worker`."""

from argparse import Namespace
from contextlib import suppress

from fencepost.cli.parser import Commands, add_command, text_argument
from fencepost.cli.shell import Shell, add_change
from fencepost.cli.stdio import report_done
from fencepost.commands.credentials import add_credential, names_argument
from fencepost.commands.run_worker import add_worker_command
from fencepost.conditions.health import workers_by_credential
from fencepost.errors import Exit, Failure, Uncertain
from fencepost.models.access.credentials import SET_WORKER_POOLS, WorkerPoolsBody
from fencepost.models.status.cluster import UNLIST_POOLS_HINT
lazy from fencepost.provisioning.allow_users import allow_users


def register(commands: Commands) -> None:
    actions = add_worker_command(commands).add_subparsers(dest="action", metavar="ACTION")
    description = "Invite a worker host. Redeem the invitation there with `fencepost join`."
    new = add_change(actions, "add", description, add_credential)
    new.add_argument("name", metavar="NAME", type=text_argument, help="worker name")
    new.add_argument(
        "--pools",
        metavar="POOL,...",
        type=names_argument,
        default=["default"],
        help="pools that the worker serves (default: default)",
    )
    new.add_argument(
        "--namespaces",
        metavar="NS,...",
        type=names_argument,
        help="restrict the worker to these namespaces (default: all)",
    )
    new.set_defaults(role="worker", targets=None, rate_limit=None)
    description = "Replace the pools that an invited worker serves. It needs no restart, and running jobs continue."
    pools = add_change(actions, "pools", description, _set_pools)
    pools.add_argument("name", metavar="NAME", type=text_argument, help="worker name")
    pools.add_argument("pools", metavar="POOL,...", type=names_argument, help="all pools that it is to serve")
    description = (
        "Let this host's packaged worker run jobs as other users, and restart it. Its service then runs as root, and"
        " jobs that name no user stay unprivileged."
    )
    allow = add_command(actions, "allow-users", description)
    allow.add_argument("users", metavar="USER,...", type=text_argument, help="OS users to add to the worker's `users`")
    allow.set_defaults(main=_allow_users)


def _set_pools(arguments: Namespace, shell: Shell) -> Exit:
    """Change a credential's pools, and warn if the worker's own file still lists different ones."""
    code, _ = shell.submit(arguments, SET_WORKER_POOLS.call(WorkerPoolsBody(arguments.name, arguments.pools)))
    with suppress(Failure, Uncertain):  # the change is done, and `status` reports the same
        instances = workers_by_credential(shell.client.full_status().value).get(arguments.name, ())
        if any(each.listed_pools is not None and {*each.listed_pools} != {*arguments.pools} for each in instances):
            shell.warn(f"{arguments.name} lists different pools itself: {UNLIST_POOLS_HINT}")
    return code


def _allow_users(arguments: Namespace) -> int:
    return report_done(allow_users(arguments.users.split(",")), f"allowed {arguments.users}")
