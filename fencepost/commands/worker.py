"""`fencepost worker` and its actions."""

import os
from argparse import Namespace
from contextlib import suppress
from dataclasses import replace
from importlib import import_module
from pathlib import Path

from fencepost.cli.parser import Commands, Parser, add_command, add_tasks_option, text_argument
from fencepost.cli.shell import Shell, add_change
from fencepost.cli.stdio import report_done
from fencepost.commands.credentials import add_credential, names_argument
from fencepost.conditions.health import workers_by_credential
from fencepost.config.worker_variables import configure_worker
from fencepost.errors import Exit, Failure, Uncertain
from fencepost.models.access.credentials import SET_WORKER_POOLS, WorkerPoolsBody
from fencepost.models.status.cluster import UNLIST_POOLS_HINT
from fencepost.startup_signal import remembering_sigterm
lazy from fencepost.process.worker import worker_process
lazy from fencepost.provisioning.allow_users import allow_users


def register(commands: Commands) -> None:
    process = add_command(commands, "worker", "Run a worker, or invite a new one.")
    process.add_argument(
        "--config", type=Path, metavar="FILE", help="worker.toml (default: the settings in $FENCEPOST_WORKER_SECRET)"
    )
    process.add_argument(
        "--hand-over",
        action="store_true",
        help=(
            "on shutdown, leave commands running for the next worker to take over; the service manager must stop "
            "only the main process"
        ),
    )
    add_tasks_option(process)
    process.add_argument(
        "--own-cgroup",
        action="store_true",
        help=(
            "set this if the worker has a systemd unit of its own with Delegate=yes; after a crash, it can then "
            "report that its commands have stopped, which counts as proof if they could not gain privileges"
        ),
    )
    process.set_defaults(main=_serve)
    _add_actions(process)


def _add_actions(worker: Parser) -> None:
    actions = worker.add_subparsers(dest="action", metavar="ACTION")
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


def _serve(arguments: Namespace) -> int:
    with remembering_sigterm():
        config = configure_worker(arguments.config, os.environ)
        if arguments.config is None and arguments.tasks:  # it lacks the programs and secrets that other jobs need
            config = replace(config, serves=("task",))
        import_module("structlog")  # first: `fencepost.process` would load it without the application's rich tracebacks
        return worker_process.run(
            config,
            config_file=arguments.config,
            modules=arguments.tasks,
            hands_over=arguments.hand_over,
            own_cgroup=arguments.own_cgroup,
        )
