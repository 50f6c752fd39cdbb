"""`fencepost init`."""

import argparse
import secrets
import time
import uuid
from argparse import Namespace
from contextlib import suppress
from itertools import count
from pathlib import Path

from fencepost.cli.parser import Commands, add_command, between
from fencepost.cli.stdio import report_done, warn
from fencepost.commands.join import add_host_options, address_argument
from fencepost.config.address import HIGHEST_PORT
from fencepost.config.layout import CONSOLE_OFFSET, LOOPBACK, MAX_WORKERS, VOTERS, Layout, display_name
from fencepost.errors import Exit, InputError
from fencepost.manual import cite
lazy from fencepost.config.packaged import service_of
lazy from fencepost.process.voter.host_setup import HostSetup
lazy from fencepost.provisioning import init, remote_access
lazy from fencepost.provisioning.local_worker import worker_config
lazy from fencepost.provisioning.requirements import kernel_warning


def register(commands: Commands) -> None:
    command = add_command(commands, "init", "Create the configuration and credentials of a new cluster.")
    command.add_argument("folder", metavar="DIR", type=Path, help="cluster directory; must be new or empty")
    command.add_argument("--voters", type=int, choices=VOTERS, default=3, help="number of voters (default: 3)")
    command.add_argument(
        "--workers",
        type=between(0, MAX_WORKERS),
        metavar="N",
        help="number of workers with credentials in the voters' files (default: 1, or 0 with --local-worker)",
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
            f"IP address or host name at which a voter is reached (default: {LOOPBACK}); enables TLS; repeatable. "
            "node1 is this host. The port for the CLI stays on loopback"
        ),
    )
    command.add_argument(
        "--remote-access",
        action="store_true",
        help="serve the console and the applications' API over HTTPS on each voter's host; needs --host",
    )
    add_host_options(command)
    command.set_defaults(main=init_cluster)


def init_cluster(arguments: Namespace) -> Exit:
    """Create a cluster directory with new credentials; print its files and ID, the next step and any kernel warning."""
    layout = Layout(
        cluster_id=arguments.cluster_id or str(uuid.UUID(bytes=secrets.token_bytes(16), version=4)),
        voters=arguments.voters,
        workers=int(arguments.worker is None) if arguments.workers is None else arguments.workers,
        base_port=arguments.base_port,
        hosts=_parse_hosts(arguments),
        tls_from_ms=time.time_ns() // 1_000_000 if arguments.host else None,
        name=display_name(arguments.folder.absolute().name),
        listen=arguments.listen,
    )
    local = [name for name in layout.voter_names() if layout.hosts.get(name) == layout.hosts.get("node1")]
    worker = worker_config(arguments.folder) if arguments.worker else None
    host = HostSetup([arguments.folder / f"{name}.toml" for name in local], worker, arguments.start)
    _check_host_options(arguments, layout)
    host.require_startable()
    host.require_no_worker("init")
    init.create(arguments.folder, layout, secrets.token_hex)
    if arguments.remote_access:
        remote_access.enable_all([arguments.folder / f"{name}.toml" for name in layout.voter_names()])
    host.create_worker(arguments.worker, host.voters[0])
    if (warning := kernel_warning()) is not None:
        warn(warning)
    return report_done(
        f"created {arguments.folder}: {', '.join(layout.files())}; cluster ID: {layout.cluster_id}\n"
        f"{_next_steps(arguments, layout, host)}",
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


def _check_host_options(arguments: Namespace, layout: Layout) -> None:
    """Raise InputError if an option for this host cannot work, before anything is written."""
    if arguments.listen is not None and not arguments.host:
        raise InputError("--listen needs --host, which enables TLS and gives the address that other hosts use")
    if arguments.remote_access and not arguments.host:
        raise InputError("--remote-access needs --host, which enables TLS and gives the address that applications use")
    if arguments.cluster_id and (arguments.start or arguments.worker):
        raise InputError("with --cluster-id, the next step is `fencepost restore`; omit --start and --local-worker")
    if arguments.worker in {*layout.voter_names(), *layout.credentials()}:
        raise InputError(
            f"--local-worker {arguments.worker}: a voter or another credential has this name; choose another"
        )


def _next_steps(arguments: Namespace, layout: Layout, host: HostSetup) -> str:
    """Start this host's services if asked to, and return the advice to print after `init`."""
    folder = arguments.folder
    if arguments.cluster_id:  # its voters are lost
        return f"next: fencepost restore BACKUP {folder} (see {cite('docs/incidents/disaster-recovery.md')})"
    is_packaged = service_of("runner", host.voters[0]) is not None
    if not (arguments.host or arguments.worker or is_packaged):
        voter = f"`fencepost runner --config {folder / 'node1.toml'}`"
        return f"next: start each voter (for example, {voter}), then each worker with `fencepost worker --config FILE`"
    lines = [host.start_or_hint()]
    if others := [name for name in layout.hosts if folder / f"{name}.toml" not in host.voters]:
        config = "" if is_packaged else f" --config {folder / 'operator.toml'}"
        lines.append("then invite the other voters; the first election needs all of them:")
        taken = {arguments.worker, *layout.credentials()}
        workers = (f"worker{i}" for i in count(2) if f"worker{i}" not in taken)
        lines += [
            f"  fencepost voter invite {name}{config} | ssh {layout.hosts[name]} fencepost join {folder}"
            + (f" --local-worker {next(workers)}" if arguments.worker else "")
            + (" --start" if is_packaged else "")
            for name in others
        ]
    return "\n".join(lines)


def _cluster_id_argument(text: str) -> str:
    """Return the argument if it is a lower-case UUID; otherwise raise a usage error."""
    with suppress(ValueError):
        if str(uuid.UUID(text)) == text:
            return text
    raise argparse.ArgumentTypeError("expected the lower-case UUID that `fencepost restore` prints")


def host_argument(text: str) -> tuple[str, str]:
    """Parse a NODE=ADDR argument; raise a usage error if it is invalid."""
    node, equals, host = text.partition("=")
    if not node or not equals:
        raise argparse.ArgumentTypeError('expected a node, "=" and an IP address or host name, such as node1=10.0.0.5')
    return node, address_argument(host)
