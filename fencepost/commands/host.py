"""Commands that create, convert or diagnose this host's cluster files."""

import os
import secrets
import sys
import time
import uuid
from argparse import Namespace
from dataclasses import asdict
from getpass import getpass
from pathlib import Path

from fencepost.cli.output import as_json
from fencepost.cli.remote import ETC, is_loopback_only, is_own_file, untrusted_config_error
from fencepost.cli.stdio import is_terminal, render_page, report_done, warn, write_stdout
from fencepost.client.sync import RetryPolicy
from fencepost.config.files import load_node
from fencepost.config.invitation import MAX_CHARS, Invitation
from fencepost.config.layout import FOLDER, Layout, display_name
from fencepost.errors import Exit, InputError
from fencepost.provisioning import init, prepare
from fencepost.provisioning.requirements import kernel_warning
from fencepost.runner.ids import uuid7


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


def join_cluster(arguments: Namespace) -> Exit:
    """Redeem an invitation from standard input, write this host's configuration and print the next step."""
    from fencepost.commands.join import redeem_invitation  # noqa: PLC0415 - keeps other commands fast

    if is_terminal():
        text = getpass("invitation (input is hidden): ")
    else:
        text = "" if sys.stdin is None else sys.stdin.read(MAX_CHARS)
    randomness = secrets.SystemRandom()
    retry = RetryPolicy(mono_s=time.monotonic, sleep=time.sleep)
    next_step = redeem_invitation(
        arguments.folder,
        Invitation.decode(text),
        retry,
        lambda: uuid7(time.time_ns() // 1_000_000, randomness),
        secrets.token_hex,
    )
    return report_done(next_step, next_step)


def prepare_voter(arguments: Namespace) -> Exit:
    """Create a voter's replacement data directory, by default with its peers' generation; print the next steps."""
    from fencepost.doctor.collect import Clocks, peer_generation  # noqa: PLC0415 - keeps other commands fast

    config = load_node(arguments.config)
    clocks = Clocks(lambda: time.time_ns() / 1e9, time.perf_counter)
    generation = arguments.generation or peer_generation(config, clocks)
    disk_id = prepare.prepare(config, secrets.token_hex, generation or 1)
    if generation is None:
        warn(prepare.UNKNOWN_GENERATION_WARNING)
    return report_done(
        prepare.next_steps(config, arguments.config, disk_id), f"prepared {config.data_dir}: disk {disk_id}"
    )


def restore_cluster(arguments: Namespace) -> Exit:
    """Rebuild every voter's data directory from a backup, move the old ones aside and print the next steps."""
    from fencepost.process.one_machine import is_reachable  # noqa: PLC0415 - the same
    from fencepost.provisioning import restore  # noqa: PLC0415 - keeps other commands fast

    statement = f"{arguments.statement} ({arguments.evidence})"
    request = restore.RestoreRequest(
        arguments.backup, arguments.folder, arguments.attester, statement, arguments.generation, arguments.freeze
    )
    restored = restore.restore_backup(request, time.time_ns() // 1_000_000, secrets.token_hex, is_reachable)
    return report_done(restore.next_steps(restored), f"restored {arguments.folder} as generation {restored.generation}")


def grow_cluster(arguments: Namespace) -> Exit:
    """Convert a stopped single voter into three, and print the next steps."""
    from fencepost.process.one_machine import is_port_free  # noqa: PLC0415 - the same
    from fencepost.provisioning import grow  # noqa: PLC0415 - keeps other commands fast

    host = grow.Host(time.time_ns() // 1_000_000, secrets.token_hex, is_port_free)
    next_steps = grow.grow(arguments.folder, arguments.host, host)
    return report_done(next_steps, f"converted {arguments.folder} to three voters")


def migrate_cluster(arguments: Namespace) -> Exit:
    """Convert the data directories of a stopped cluster from release 052dd86, and print a report."""
    from fencepost.process.one_machine import is_reachable  # noqa: PLC0415 - the same
    from fencepost.provisioning.migrate import migrate  # noqa: PLC0415 - keeps other commands fast

    report = migrate(arguments.folder, time.time_ns() // 1_000_000, secrets.token_hex, is_reachable)
    return report_done(report, f"migrated {arguments.folder}")


def run_doctor(arguments: Namespace) -> Exit:
    """Diagnose this host's configuration files, probing voters and disks; print the findings, return 1 on a failure."""
    from fencepost.doctor.checks import evaluate  # noqa: PLC0415 - keeps other commands fast
    from fencepost.doctor.collect import Clocks, collect_facts  # noqa: PLC0415 - the same
    from fencepost.doctor.report import as_page  # noqa: PLC0415 - the same

    paths = arguments.config or _default_doctor_folders()
    findings = evaluate(collect_facts(paths, Clocks(lambda: time.time_ns() / 1e9, time.perf_counter)))
    write_stdout(
        as_json([asdict(each) for each in findings]) if arguments.json else render_page(as_page(findings), False)  # noqa: FBT003 -- signature of `Render`
    )
    return Exit.REFUSED if any(each.verdict == "wrong" for each in findings) else Exit.DONE


def _default_doctor_folders() -> list[Path]:
    """Return the directory of $FENCEPOST_CONFIG, the working directory's cluster folder, or the installed ones.

    Raises:
        InputError: the working directory's cannot be trusted. Each of its files counts, since all are probed.
    """
    from fencepost.doctor.collect import probed_urls  # noqa: PLC0415 - keeps other commands fast

    if config := os.environ.get("FENCEPOST_CONFIG"):
        return [Path(config).parent]
    local = Path(FOLDER)
    if not os.access(local / "operator.toml", os.F_OK):
        return [each for each in ETC if any(each.glob("*.toml"))] or [*ETC[:1]]
    for file, urls in probed_urls(local).items():
        if not is_own_file(file) or not is_loopback_only(urls):
            raise untrusted_config_error(file, local)
    return [local]
