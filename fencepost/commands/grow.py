"""`fencepost grow`."""

import secrets
import time
from argparse import Namespace
from pathlib import Path

from fencepost.cli.parser import Commands, add_command
from fencepost.cli.stdio import report_done
from fencepost.commands.init import host_argument
from fencepost.config.layout import FOLDER
from fencepost.errors import Exit
lazy from fencepost.process.dev.one_machine import is_port_free
lazy from fencepost.provisioning import grow


def register(commands: Commands) -> None:
    description = (
        "Convert a stopped single voter into a three-voter cluster. Keeps all data. Safe to repeat if interrupted."
    )
    grow = add_command(commands, "grow", description)
    where = f"cluster directory (default: {FOLDER}, as created by `fencepost dev`)"
    grow.add_argument("folder", metavar="DIR", type=Path, nargs="?", default=Path(FOLDER), help=where)
    description = "address of a voter; enables TLS. Give all three, or none to keep them on this machine"
    grow.add_argument("--host", type=host_argument, action="append", default=[], metavar="NODE=ADDR", help=description)
    grow.set_defaults(main=grow_cluster)


def grow_cluster(arguments: Namespace) -> Exit:
    host = grow.Host(time.time_ns() // 1_000_000, secrets.token_hex, is_port_free)
    next_steps = grow.grow(arguments.folder, arguments.host, host)
    return report_done(next_steps, f"converted {arguments.folder} to three voters")
