"""`fencepost restore`."""

import secrets
import time
from argparse import Namespace
from pathlib import Path

from fencepost.cli.parser import Commands, add_command, between
from fencepost.cli.stdio import report_done, warn
from fencepost.commands.attest import add_attestation_options
from fencepost.commands.init import host_argument
from fencepost.errors import Exit, Failure, InputError
from fencepost.runner.checkpoint.states.attempt_numbers import MAX_GENERATION
lazy from fencepost.doctor.host import port_state
lazy from fencepost.process.dev.one_machine import is_reachable
lazy from fencepost.process.voter import systemd
lazy from fencepost.provisioning import remote_access, restore
lazy from fencepost.provisioning.restore_placement import plan_placement


def register(commands: Commands) -> None:
    description = (
        "Rebuild all voters from a backup. Refuses while any old voter responds. You must attest that all old "
        "voters are permanently gone. The restored cluster starts frozen."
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
    restore.add_argument(
        "--host",
        type=host_argument,
        action="append",
        default=[],
        metavar="NODE=ADDR",
        help="a voter's new IP address or host name; repeatable (default: the address that this host last knew)",
    )
    restore.add_argument("--start", action="store_true", help="enable and start this host's voter (Debian package)")
    restore.set_defaults(main=restore_cluster)


def restore_cluster(arguments: Namespace) -> Exit:
    """Rebuild every voter's data directory from a backup, move the old ones aside and print the next steps."""
    hosts = dict(arguments.host)
    if len(hosts) < len(arguments.host):
        raise InputError("--host: a voter is repeated; give each one address")
    to_start = _startable_files(arguments.folder, hosts) if arguments.start else []
    statement = f"{arguments.statement} ({arguments.evidence})"
    request = restore.RestoreRequest(
        arguments.backup, arguments.folder, arguments.attester, statement, arguments.generation, hosts
    )
    restored = restore.restore_backup(request, time.time_ns() // 1_000_000, secrets.token_hex, is_reachable)
    remote_access.follow_voter(restored.placement.local_files[0], warn)
    started = [systemd.start("runner", file) for file in to_start]
    if to_start and (console := remote_access.console_of(to_start[0])) is not None:
        try:
            started.append(systemd.start("console", console))
        except (Failure, InputError) as error:  # the remaining steps must still be printed
            warn(str(error))
    summary = f"restored {arguments.folder} as generation {restored.generation}"
    return report_done(restore.next_steps(restored, started), summary)


def _startable_files(folder: Path, hosts: dict[str, str]) -> list[Path]:
    """Return the configurations of this host's voters; raise InputError if their services could not start."""
    placement = plan_placement(folder, hosts)
    for file in placement.local_files:
        systemd.require_startable("runner", file)
    if port_state(address := placement.listen_address) == "elsewhere":
        raise InputError(
            f"{placement.config.name} would listen on {address.host}, which is not an address of this host; give each"
            f" voter's new address, such as --host {placement.config.name}=ADDR. Nothing was changed"
        )
    return placement.local_files
