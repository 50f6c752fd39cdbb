"""`fencepost init`."""

import argparse
import secrets
import time
import uuid
from argparse import Namespace
from contextlib import suppress
from pathlib import Path

from fencepost.cli.parser import Commands, add_command, between
from fencepost.cli.stdio import report_done, warn
from fencepost.config.address import HIGHEST_PORT, is_host
from fencepost.config.layout import CONSOLE_OFFSET, LOOPBACK, MAX_WORKERS, VOTERS, Layout, display_name
from fencepost.errors import Exit, InputError
from fencepost.provisioning import init
from fencepost.provisioning.requirements import kernel_warning


def register(commands: Commands) -> None:
    command = add_command(commands, "init", "Create the configuration and credentials of a new cluster.")
    command.add_argument("folder", metavar="DIR", type=Path, help="cluster directory; must be new or empty")
    command.add_argument("--voters", type=int, choices=VOTERS, default=3, help="number of voters (default: 3)")
    command.add_argument(
        "--workers", type=between(0, MAX_WORKERS), default=1, metavar="N", help="number of workers (default: 1)"
    )
    command.add_argument(
        "--cluster-id",
        type=_cluster_id_argument,
        metavar="ID",
        help="reuse the ID of a lost cluster in order to restore its backup (default: a new ID)",
    )
    command.add_argument(
        "--base-port",
        type=between(1, HIGHEST_PORT - CONSOLE_OFFSET - VOTERS[-1]),
        default=7100,
        metavar="PORT",
        help="voter I listens on PORT+I, PORT+100+I and PORT+200+I, the console on PORT+401 (default: 7100)",
    )
    command.add_argument(
        "--host",
        type=host_argument,
        action="append",
        default=[],
        metavar="NODE=ADDR",
        help=(
            f"address of a voter's cluster and admission listeners (default: {LOOPBACK}); enables TLS; repeatable. "
            "The management listener stays on loopback"
        ),
    )
    command.set_defaults(main=init_cluster)


def init_cluster(arguments: Namespace) -> Exit:
    """Create a cluster directory with new credentials; print its files, the next step and any kernel warning."""
    layout = Layout(
        cluster_id=arguments.cluster_id or str(uuid.UUID(bytes=secrets.token_bytes(16), version=4)),
        voters=arguments.voters,
        workers=arguments.workers,
        base_port=arguments.base_port,
        hosts=_parse_hosts(arguments),
        tls_from_ms=time.time_ns() // 1_000_000 if arguments.host else None,
        name=display_name(arguments.folder.absolute().name),
    )
    init.create(arguments.folder, layout, secrets.token_hex)
    if (warning := kernel_warning()) is not None:
        warn(warning)
    return report_done(
        f"created {arguments.folder}: {', '.join(layout.files())}\n{_next_step_hint(arguments)}",
        f"created {arguments.folder}",
    )


def _parse_hosts(arguments: Namespace) -> dict[str, str]:
    """Return the --host addresses by voter; raise `InputError` for an unknown or repeated voter."""
    known = {f"node{i}" for i in range(1, arguments.voters + 1)}
    hosts: dict[str, str] = {}
    for node, host in arguments.host:
        if node not in known or node in hosts:
            raise InputError(f"--host {node}: unknown or repeated voter; expected one of {', '.join(sorted(known))}")
        hosts[node] = host
    return hosts


def _next_step_hint(arguments: Namespace) -> str:
    """Return the advice printed after `init`: restore if a cluster ID was given, otherwise start the processes."""
    folder = arguments.folder
    if arguments.cluster_id:  # its voters are lost
        return f"next: fencepost restore BACKUP {folder} (docs/how-to/disaster-recovery.md)"
    voter = f"`fencepost runner --config {folder / 'node1.toml'}`"
    return f"next: start each voter (for example, {voter}), then each worker with `fencepost worker`"


def _cluster_id_argument(text: str) -> str:
    """Return the argument if it is a lower-case UUID; otherwise raise a usage error."""
    with suppress(ValueError):
        if str(uuid.UUID(text)) == text:
            return text
    raise argparse.ArgumentTypeError("expected the lower-case UUID that `fencepost restore` prints")


def host_argument(text: str) -> tuple[str, str]:
    """Parse a NODE=ADDR argument; raise a usage error if it is invalid."""
    node, equals, host = text.partition("=")
    if not node or not equals or not is_host(host):
        raise argparse.ArgumentTypeError('expected a node, "=" and an IP address or host name, such as node1=10.0.0.5')
    return node, host
