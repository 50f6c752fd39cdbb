"""`fencepost migrate`."""

import secrets
import time
from argparse import Namespace
from pathlib import Path

from fencepost.cli.parser import Commands, add_command
from fencepost.cli.stdio import report_done
from fencepost.errors import Exit
from fencepost.manual import cite
lazy from fencepost.process.dev.one_machine import is_reachable
lazy from fencepost.provisioning.legacy.migrate import migrate


def register(commands: Commands) -> None:
    description = (
        "Convert the data of a stopped cluster from release 0.0.1. Needs the data directory of every voter and keeps"
        f" the old ones. Safe to repeat if interrupted. See {cite('docs/operate/upgrade-from-0.0.1.md')}."
    )
    where = "cluster directory, with the configuration of at least one voter"
    command = add_command(commands, "migrate", description)
    command.add_argument("folder", metavar="DIR", type=Path, help=where)
    command.set_defaults(main=migrate_cluster)


def migrate_cluster(arguments: Namespace) -> Exit:
    report = migrate(arguments.folder, time.time_ns() // 1_000_000, secrets.token_hex, is_reachable)
    return report_done(report, f"migrated {arguments.folder}")
