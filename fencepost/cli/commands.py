"""The complete command-line parser."""

import argparse
import uuid
from collections.abc import Sequence
from contextlib import suppress
from importlib.metadata import version
from pathlib import Path

from fencepost.cli.backup import add_backup
from fencepost.cli.changes import add_changes, add_clock, add_endpoint, add_notify
from fencepost.cli.declared import add_declared
from fencepost.cli.help import RootParser, add_examples
from fencepost.cli.parser import Commands, Help, Parser, add_command, between
from fencepost.cli.reads import add_reads
from fencepost.cli.shell import DEFAULT_CONFIG
from fencepost.commands.apply import add_apply
from fencepost.commands.attest import add_attest, add_attestation_options
from fencepost.commands.credentials import add_credentials, add_worker_actions
from fencepost.commands.jobs import add_jobs
from fencepost.commands.logs import add_logs
from fencepost.commands.top import add_top
from fencepost.commands.validate import add_validate
from fencepost.commands.webhook import add_listen
from fencepost.config.address import HIGHEST_PORT, is_host
from fencepost.config.layout import CONSOLE_OFFSET, FOLDER, LOOPBACK, MAX_WORKERS, VOTERS
from fencepost.models.commands import Group
from fencepost.runner.checkpoint.states.attempt_numbers import MAX_GENERATION


def parser() -> Parser:
    """Build the parser. API commands set a `do` handler, and only those are available on standard input."""
    root = RootParser(
        prog="fencepost",
        description="A highly available job scheduler for work that must not run twice.",
        epilog=(
            "Exit codes: 0 success; 1 refused, failed or not launched; 2 usage error; 3 outcome unknown; 10 apply "
            "--dry-run found changes."
        ),
    )
    root.add_argument("--version", action=_Version, help="print the version")
    commands = root.add_subparsers(dest="command", required=True, metavar="COMMAND", parser_class=Parser)
    _add_dev_and_up(commands)
    _add_import(commands)
    _add_init(commands)
    _add_runner_and_worker(commands)
    add_apply(commands)
    add_validate(commands)
    add_reads(commands)
    add_logs(commands)
    add_changes(commands)
    add_attest(commands)
    add_jobs(commands)
    add_top(commands)
    add_endpoint(commands)
    add_listen(commands)
    add_notify(commands)
    add_clock(commands)
    add_credentials(commands)
    _add_join(commands)
    _add_completion(commands)
    _add_calendar(commands)
    _add_voter(commands)
    _add_restore(commands)
    _add_grow(commands)
    _add_migrate(commands)
    add_backup(commands)
    _add_doctor(commands)
    _add_console(commands)
    _add_mcp(commands)
    add_examples(root)
    return root


class _Version(argparse.Action):
    """Reports the version by raising Help."""

    def __init__(self, option_strings: Sequence[str], dest: str, help: str) -> None:  # noqa: A002 - argparse's own
        """Define a flag that takes no value and adds nothing to the parsed arguments."""
        super().__init__(option_strings, dest, nargs=0, default=argparse.SUPPRESS, help=help)

    def __call__(self, *_: object) -> None:
        """Raise Help with the version text instead of printing it and exiting."""
        raise Help(f"fencepost {version('fencepost')}")


def _add_dev_and_up(commands: Commands) -> None:
    """Register the `dev` and `up` commands."""
    reloads = "Reloads the file when it changes and keeps its state across restarts."
    for name, description in (
        ("dev", "Run a schedule file on this machine and print each result."),
        ("up", "Run a schedule file on this machine as a service. Like `dev`, without the live output."),
    ):
        command = add_command(commands, name, f"{description} {reloads}", Group.START)
        command.add_argument("file", metavar="FILE", type=Path, help="schedule file (TOML)")
        command.add_argument(
            "--data", metavar="DIR", type=Path, help="data directory (default: .fencepost next to FILE)"
        )
        _add_tasks_option(command)


def _add_tasks_option(command: Parser) -> None:
    """Add the repeatable `--tasks MODULE` option."""
    description = "import this module to register its @task functions; repeatable"
    command.add_argument("--tasks", action="append", default=[], metavar="MODULE", help=description)


def _add_init(commands: Commands) -> None:
    """Register the `init` command, which creates a cluster directory."""
    init = add_command(commands, "init", "Create the configuration and credentials of a new cluster.", Group.CLUSTER)
    init.add_argument("folder", metavar="DIR", type=Path, help="cluster directory; must be new or empty")
    init.add_argument("--voters", type=int, choices=VOTERS, default=3, help="number of voters (default: 3)")
    init.add_argument(
        "--workers", type=between(0, MAX_WORKERS), default=1, metavar="N", help="number of workers (default: 1)"
    )
    init.add_argument(
        "--cluster-id",
        type=_cluster_id_argument,
        metavar="ID",
        help="reuse the ID of a lost cluster in order to restore its backup (default: a new ID)",
    )
    init.add_argument(
        "--base-port",
        type=between(1, HIGHEST_PORT - CONSOLE_OFFSET - VOTERS[-1]),
        default=7100,
        metavar="PORT",
        help="voter I listens on PORT+I, PORT+100+I and PORT+200+I, the console on PORT+401 (default: 7100)",
    )
    init.add_argument(
        "--host",
        type=_host_argument,
        action="append",
        default=[],
        metavar="NODE=ADDR",
        help=(
            f"address of a voter's cluster and admission listeners (default: {LOOPBACK}); enables TLS; repeatable. "
            "The management listener stays on loopback"
        ),
    )


def _add_runner_and_worker(commands: Commands) -> None:
    """Register the `runner` and `worker` commands."""
    description = "Run a voter and its scheduler. Also accepts commands on standard input, unless that is /dev/null."
    runner = add_command(commands, "runner", description, Group.CLUSTER)
    runner.add_argument("--config", type=Path, required=True, metavar="FILE", help="voter configuration (nodeN.toml)")
    process = add_command(commands, "worker", "Run a worker, or invite a new one.", Group.CLUSTER)
    process.add_argument("--config", type=Path, metavar="FILE", help="worker configuration; required to run a worker")
    process.add_argument(
        "--hand-over",
        action="store_true",
        help=(
            "on shutdown, leave commands running for the next worker process to adopt; the service manager must stop "
            "only the main process"
        ),
    )
    _add_tasks_option(process)
    process.add_argument(
        "--own-cgroup",
        action="store_true",
        help=(
            "declare that the worker has a delegated cgroup to itself; an empty child cgroup then proves that its "
            "commands have stopped"
        ),
    )
    add_worker_actions(process)


def _add_console(commands: Commands) -> None:
    """Register the `console` command, which serves the web console."""
    description = "Serve the web console. Users sign in with their own credentials."
    console = add_command(commands, "console", description, Group.MONITOR)
    console.add_argument(
        "--config", type=Path, required=True, metavar="FILE", help="console configuration (console.toml)"
    )


def _add_join(commands: Commands) -> None:
    """Register the `join` command, which redeems an invitation."""
    join = add_command(
        commands, "join", "Redeem an invitation on this host. Reads the invitation from standard input.", Group.ACCESS
    )
    join.add_argument(
        "folder", metavar="DIR", type=Path, help="directory to write; must be new, empty or from an earlier join"
    )


def _add_import(commands: Commands) -> None:
    """Register the `import` command, which converts another scheduler's jobs."""
    description = "Convert cron, systemd, Kubernetes or dkron jobs. Prints a schedule file. Works offline."
    command = add_command(commands, "import", description, Group.START)
    sources = "output of `crontab -l`, `systemctl cat A.timer A.service`, `kubectl get cronjobs -A -o yaml` or dkron's /v1/jobs"
    command.add_argument(
        "file",
        metavar="FILE",
        type=Path,
        help=f"{sources}; a .timer file, a directory of timers, or /etc/cron.d; - for standard input",
    )
    formats = ["crontab", "supercronic", "anacrontab", "systemd", "kubernetes", "dkron"]
    command.add_argument("--format", choices=formats, help="input format (default: detected from the content)")
    command.add_argument(
        "--namespace",
        metavar="NS",
        help=(
            "namespace of the schedules; use one per source host (default: the Kubernetes namespace, or the source "
            "scheduler's name)"
        ),
    )
    command.add_argument(
        "--tz", metavar="ZONE", help="time zone of the source host (default: this host's; UTC for Kubernetes)"
    )
    command.add_argument(
        "--pool",
        metavar="POOL",
        default="default",
        help="worker pool that runs the schedules (default: default)",
    )
    scope = command.add_mutually_exclusive_group()
    scope.add_argument("--system", action="store_true", help="read a crontab with a user column, or system units")
    scope.add_argument("--user", action="store_true", help="read a crontab without a user column, or user units")
    command.add_argument(
        "--pods", action="store_true", help="run CronJobs as Kubernetes pods, keeping their whole pod template"
    )
    command.add_argument("--instance", metavar="NAME", action="append", help="instance of a template timer; repeatable")
    command.add_argument("--encoding", metavar="NAME", help="encoding of the input, such as latin-1 (default: UTF-8)")
    command.add_argument(
        "--shadow", action="store_true", help="set shadow = true: record occurrences without launching them"
    )
    command.add_argument(
        "--into", type=Path, metavar="DIR", help="write files of up to 1,000 schedules into a new directory"
    )


def _add_completion(commands: Commands) -> None:
    """Register the `completion` command, which prints a shell completion script."""
    description = "Print a shell completion script. Completes commands, options, files and schedule names."
    completion = add_command(commands, "completion", description, Group.START)
    completion.add_argument("shell", choices=("bash", "zsh", "fish"), help="shell to generate the script for")


def _add_calendar(commands: Commands) -> None:
    """Register the `calendar write` command."""
    calendar = add_command(
        commands, "calendar", "Generate date lists for schedules to exclude. Works offline.", Group.SCHEDULES
    )
    actions = calendar.add_subparsers(dest="action", required=True, metavar="ACTION")
    write = add_command(actions, "write", "Print a country's public holidays. Requires the `holidays` extra.")
    write.add_argument("country", metavar="COUNTRY", help="ISO 3166 code, such as DE")
    write.add_argument("--part", metavar="CODE", help="subdivision, such as BY (default: national holidays only)")
    write.add_argument("--years", required=True, metavar="Y..Y", help="range of years, such as 2026..2028")


def _add_voter(commands: Commands) -> None:
    """Register `voter prepare` and `voter replace`."""
    voter = add_command(commands, "voter", "Replace a voter's lost disk.", Group.RECOVERY)
    actions = voter.add_subparsers(dest="action", required=True, metavar="ACTION")
    prepare = add_command(
        actions, "prepare", "Create an empty data directory for the voter. Run this on the voter's host."
    )
    prepare.add_argument("--config", type=Path, required=True, metavar="FILE", help="voter configuration (nodeN.toml)")
    restored = "cluster generation, which each restore increments (default: as reported by another voter, or 1)"
    prepare.add_argument("--generation", type=between(1, MAX_GENERATION), metavar="N", help=restored)
    add_declared(actions, "voter")


def _add_restore(commands: Commands) -> None:
    description = (
        "Rebuild all voters from a backup. Refuses while any old voter responds. You must attest that all old "
        "voters are permanently gone."
    )
    restore = add_command(commands, "restore", description, Group.RECOVERY)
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


def _add_grow(commands: Commands) -> None:
    """Register the `grow` command, which converts one voter into three."""
    description = (
        "Convert a stopped single voter into a three-voter cluster. Keeps all data. Safe to repeat if interrupted."
    )
    grow = add_command(commands, "grow", description, Group.CLUSTER)
    where = f"cluster directory (default: {FOLDER}, as created by `fencepost dev`)"
    grow.add_argument("folder", metavar="DIR", type=Path, nargs="?", default=Path(FOLDER), help=where)
    description = "address of a voter; enables TLS. Give all three, or none to keep them on this machine"
    grow.add_argument("--host", type=_host_argument, action="append", default=[], metavar="NODE=ADDR", help=description)


def _add_migrate(commands: Commands) -> None:
    """Register the `migrate` command, which converts the data of release 052dd86."""
    description = (
        "Convert the data of a stopped cluster from release 052dd86. Needs the data directory of every voter and keeps"
        " the old ones. Safe to repeat if interrupted. See docs/how-to/upgrade-from-052dd86.md."
    )
    where = "cluster directory, with the configuration of at least one voter"
    add_command(commands, "migrate", description, Group.CLUSTER).add_argument(
        "folder", metavar="DIR", type=Path, help=where
    )


def _add_doctor(commands: Commands) -> None:
    description = "Diagnose problems on this host and suggest fixes. Changes nothing. Exits with 1 if a check fails."
    doctor = add_command(commands, "doctor", description, Group.MONITOR)
    doctor.add_argument(
        "--config",
        type=Path,
        action="append",
        metavar="FILE|DIR",
        help=(
            "configuration file or directory; repeatable (default: the directory of $FENCEPOST_CONFIG, then "
            ".fencepost, then /etc/fencepost and /etc/fencepost-worker)"
        ),
    )
    doctor.add_argument("--json", action="store_true", help="print JSON")


def _add_mcp(commands: Commands) -> None:
    description = (
        "Serve MCP tools to AI agents on standard input and output. Read-only by default. Requires the `mcp` extra."
    )
    mcp = add_command(commands, "mcp", description, Group.MONITOR)
    mcp.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help=f"client configuration ({DEFAULT_CONFIG})",
    )
    mcp.add_argument("--allow-changes", action="store_true", help="also offer trigger, cancel, disable and freeze")
    mcp.add_argument(
        "--recovery",
        type=Path,
        metavar="FILE",
        help="recovery.toml; with --allow-changes, lets the agent relay a person's attestation",
    )


def _cluster_id_argument(text: str) -> str:
    """Return the argument if it is a lower-case UUID; otherwise raise a usage error."""
    with suppress(ValueError):
        if str(uuid.UUID(text)) == text:
            return text
    raise argparse.ArgumentTypeError("expected the lower-case UUID that `fencepost restore` prints")


def _host_argument(text: str) -> tuple[str, str]:
    """Parse a NODE=ADDR argument; raise a usage error if it is invalid."""
    node, equals, host = text.partition("=")
    if not node or not equals or not is_host(host):
        raise argparse.ArgumentTypeError('expected a node, "=" and an IP address or host name, such as node1=10.0.0.5')
    return node, host
