"""Arguments of `fencepost backup`. The implementation, `backup_file`, is imported on demand."""

from argparse import Namespace
from pathlib import Path
from typing import Final

from fencepost.cli.parser import Commands, add_command, between
from fencepost.cli.shell import Shell, add_api_command, add_output_options
from fencepost.errors import Exit
from fencepost.models.commands import Group

MAX_KEPT: Final = 10_000


def add_backup(commands: Commands) -> None:
    """Add `backup` and `backup verify`."""
    description = "Write a backup of the cluster state and verify it."
    backup = add_api_command(commands, "backup", description, _create, Group.CLUSTER)
    backup.add_argument("--into", metavar="DIR", type=Path, help="destination directory; created if missing")
    stopped = "read a stopped voter's data directory without modifying it (default: ask a running voter)"
    backup.add_argument("--from", dest="stopped", metavar="DIR", type=Path, help=stopped)
    kept = "keep only this cluster's newest N backups in the directory, including this one (default: keep all)"
    backup.add_argument("--keep", metavar="N", type=between(1, MAX_KEPT), help=kept)
    add_output_options(backup)
    actions = backup.add_subparsers(dest="action", metavar="ACTION")
    description = "Verify backup files and summarize their contents. Prints no secrets. Works offline."
    verify = add_command(actions, "verify", description)
    verify.set_defaults(do=_verify)
    verify.add_argument("files", metavar="FILE", nargs="+", type=Path, help="backup files")
    add_output_options(verify)


def _create(arguments: Namespace, shell: Shell) -> Exit:
    """Write a backup, print its path and delete old backups according to --keep."""
    from fencepost.commands.backup import create_backup  # noqa: PLC0415 - slow import

    return create_backup(arguments, shell)


def _verify(arguments: Namespace, shell: Shell) -> Exit:
    """Verify the backup files and print their summaries; raise Failure if any is unusable."""
    from fencepost.commands.backup import verify  # noqa: PLC0415 - the same

    return verify(arguments, shell)
