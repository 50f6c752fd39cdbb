"""`fencepost worker` without an action. It is apart from the actions, so that a worker does not load an API client."""

import gc
import os
from argparse import Namespace
from dataclasses import replace
from pathlib import Path

from fencepost.cli.parser import Commands, Parser, add_command, add_tasks_option
from fencepost.config.worker_variables import configure_worker
from fencepost.startup_signal import remembering_sigterm
lazy from fencepost.process.worker import worker_process


def add_worker_command(commands: Commands) -> Parser:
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
    return process


def _serve(arguments: Namespace) -> int:
    with remembering_sigterm():
        config = configure_worker(arguments.config, os.environ)
        if arguments.config is None and arguments.tasks:  # it lacks the programs and secrets that other jobs need
            config = replace(config, serves=("task",))
        gc.disable()  # each collection would scan the imported objects, which are no garbage
        run = worker_process.run
        gc.freeze()
        gc.enable()
        return run(
            config,
            config_file=arguments.config,
            modules=arguments.tasks,
            hands_over=arguments.hand_over,
            own_cgroup=arguments.own_cgroup,
        )
