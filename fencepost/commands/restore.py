"""`fencepost restore`."""

import secrets
import time
from argparse import Namespace
from pathlib import Path

from fencepost.cli.parser import Commands, add_command, between
from fencepost.cli.stdio import report_done
from fencepost.commands.attest import add_attestation_options
from fencepost.errors import Exit
from fencepost.runner.checkpoint.states.attempt_numbers import MAX_GENERATION


def register(commands: Commands) -> None:
    description = (
        "Rebuild all voters from a backup. Refuses while any old voter responds. You must attest that all old "
        "voters are permanently gone."
    )
    restore = add_command(commands, "restore", description)
    restore.add_argument("backup", metavar="BACKUP", type=Path, help="file written by `fencepost backup`")
    restore.add_argument("folder", metavar="DIR", type=Path, help="cluster directory created by `fencepost init`")
    add_attestation_options(restore)
    restore.add_argument(
        "--generation",
        type=between(2, MAX_GENERATION),
        metavar="N",
        help="new generation; must exceed all earlier ones (default: one above the highest in the backup and the old voters' files)",
    )
    description = "start frozen, so that you can repeat cancellations and other lost changes before any work starts"
    restore.add_argument("--freeze", action="store_true", help=description)
    restore.set_defaults(main=restore_cluster)


def restore_cluster(arguments: Namespace) -> Exit:
    """Rebuild every voter's data directory from a backup, move the old ones aside and print the next steps."""
    from fencepost.process.one_machine import is_reachable
    from fencepost.provisioning import restore

    statement = f"{arguments.statement} ({arguments.evidence})"
    request = restore.RestoreRequest(
        arguments.backup, arguments.folder, arguments.attester, statement, arguments.generation, arguments.freeze
    )
    restored = restore.restore_backup(request, time.time_ns() // 1_000_000, secrets.token_hex, is_reachable)
    return report_done(restore.next_steps(restored), f"restored {arguments.folder} as generation {restored.generation}")
