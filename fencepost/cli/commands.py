"""The commands of `fencepost`, put together; a runner's standard input takes those that have a `do`."""

import argparse
import uuid
from collections.abc import Sequence
from contextlib import suppress
from importlib.metadata import version
from pathlib import Path

from fencepost.cli.apply import add_apply
from fencepost.cli.attest import add_attest, add_statement
from fencepost.cli.backup import add_backup
from fencepost.cli.changes import add_changes, add_clock, add_endpoint, add_notify, add_replace
from fencepost.cli.credentials import add_credentials, add_worker_actions
from fencepost.cli.listen import add_listen
from fencepost.cli.logs import add_logs
from fencepost.cli.parser import Commands, Help, Parser, between
from fencepost.cli.reads import add_reads
from fencepost.cli.top import add_top
from fencepost.config.address import HIGHEST_PORT, is_host
from fencepost.config.layout import CONSOLE_OFFSET, FOLDER, LOOPBACK, MAX_WORKERS, VOTERS
from fencepost.runner.checkpoint.states.attempt_numbers import MAX_GENERATION


def parser() -> Parser:
    """Return the parser; what it puts into `command` names the command, and `do` carries out one of a client."""
    top = Parser(
        prog="fencepost",
        description="A Raft-replicated schedule runner that never launches the same work twice, and says Unknown when it cannot know.",
        epilog="Exit codes: 0 done, 1 refused, failed or not launched, 2 usage, 3 outcome unknown, 10 apply --dry-run found changes.",
    )
    top.add_argument("--version", action=_Version, help="print the version")
    commands = top.add_subparsers(dest="command", required=True, metavar="COMMAND")
    _add_one_machine(commands)
    _add_processes(commands)
    add_apply(commands)
    add_changes(commands)
    add_attest(commands)
    add_reads(commands)
    add_top(commands)
    add_logs(commands)
    add_endpoint(commands)
    add_notify(commands)
    add_listen(commands)
    add_clock(commands)
    add_credentials(commands)
    add_backup(commands)
    _add_import(commands)
    _add_completion(commands)
    _add_calendar(commands)
    _add_voter(commands)
    _add_restore(commands)
    _add_grow(commands)
    _add_doctor(commands)
    _add_mcp(commands)
    return top


class _Version(argparse.Action):
    """Prints which version this is, like a help."""

    def __init__(self, option_strings: Sequence[str], dest: str, help: str) -> None:  # noqa: A002 - argparse's own
        super().__init__(option_strings, dest, nargs=0, default=argparse.SUPPRESS, help=help)

    def __call__(self, *_: object) -> None:
        raise Help(f"fencepost {version('fencepost')}")


def _add_one_machine(commands: Commands) -> None:
    follows = "takes the file up again whenever it is saved, and goes on where it was the next time"
    for name, what in (
        ("dev", "run the schedules of a file on this machine, and show what becomes of them"),
        ("up", "the same without showing it, for a service manager"),
    ):
        command = commands.add_parser(name, help=what, description=f"{what}; {follows}")
        command.add_argument("file", metavar="FILE", type=Path)
        command.add_argument(
            "--data", metavar="DIR", type=Path, help="where it keeps everything (default: .fencepost beside the file)"
        )
        _add_tasks(command)


def _add_tasks(command: Parser) -> None:
    what = "import this module, so that schedules can call the functions that it marks with @task; may be repeated"
    command.add_argument("--tasks", action="append", default=[], metavar="MODULE", help=what)


def _add_processes(commands: Commands) -> None:
    init = commands.add_parser("init", help="create a new cluster's folder")
    init.add_argument("folder", metavar="DIR", type=Path, help="must not exist, or be empty")
    init.add_argument("--voters", type=int, choices=VOTERS, default=3)
    init.add_argument("--workers", type=between(0, MAX_WORKERS), default=1, metavar="N")
    init.add_argument(
        "--cluster-id",
        type=_cluster_id,
        metavar="ID",
        help="of a lost cluster whose backup comes next (default: a new one)",
    )
    init.add_argument(
        "--base-port",
        type=between(1, HIGHEST_PORT - CONSOLE_OFFSET - VOTERS[-1]),
        default=7100,
        metavar="PORT",
        help="node I takes PORT+I, PORT+100+I and PORT+200+I, the console PORT+401 (default 7100)",
    )
    init.add_argument(
        "--host",
        type=_host,
        action="append",
        default=[],
        metavar="NODE=ADDR",
        help=f"where a voter and its workers' door are reached and listen (default {LOOPBACK}), with TLS; management stays on loopback",
    )
    stdin = "It takes line commands on its standard input unless that is /dev/null: `help` lists them."
    for name, what, more in (("runner", "run one voter with its runner", stdin), ("worker", "run one worker", "")):
        process = commands.add_parser(name, help=what, description=more or None)
        process.add_argument("--config", type=Path, required=name == "runner", metavar="FILE")
    process.add_argument(
        "--hand-over",
        action="store_true",
        help="when told to end, leave running commands to the next start; needs a host that ends this process alone",
    )
    _add_tasks(process)
    process.add_argument(
        "--own-cgroup",
        action="store_true",
        help="this process is alone in its cgroup and may divide it; then an empty one proves that no command is left",
    )
    add_worker_actions(process)
    what = "serve the web page of a cluster; everybody signs in with their own credential"
    console = commands.add_parser("console", help=what, description=what)
    console.add_argument("--config", type=Path, required=True, metavar="FILE", help="console.toml")
    join = commands.add_parser("join", help="take up an invitation on this host: it comes from standard input")
    join.add_argument("folder", metavar="DIR", type=Path, help="must not exist, be empty, or have joined before")


def _add_import(commands: Commands) -> None:
    what = "write a schedule file for what cron, systemd, Kubernetes or dkron runs; asks no voter"
    other = commands.add_parser("import", help=what, description=what)
    sources = "output of `crontab -l`, `systemctl cat A.timer A.service`, `kubectl get cronjobs -A -o yaml` or dkron's /v1/jobs"
    other.add_argument(
        "file",
        metavar="FILE",
        type=Path,
        help=f"{sources}; a .timer, a folder of them, or /etc/cron.d; - for standard input",
    )
    formats = ["crontab", "systemd", "kubernetes", "dkron"]
    other.add_argument("--format", choices=formats, help="whose file it is (default: told by what it holds)")
    other.add_argument(
        "--namespace",
        metavar="NS",
        help="of the schedules, one for each old host (default: as in Kubernetes, else the program's name)",
    )
    other.add_argument(
        "--tz", metavar="ZONE", help="whose clock the old host has (default: this host's; UTC for Kubernetes)"
    )
    other.add_argument(
        "--pool",
        metavar="POOL",
        default="default",
        help="of the schedules: only its workers run them (default: default)",
    )
    other.add_argument("--system", action="store_true", help="of a crontab: each line names a user, as in /etc/crontab")
    other.add_argument(
        "--shadow", action="store_true", help="write shadow = true: they launch nothing while the old scheduler runs"
    )
    other.add_argument(
        "--into", type=Path, metavar="DIR", help="write files of at most 1,000 schedules into a new folder"
    )


def _add_completion(commands: Commands) -> None:
    what = "write what a shell needs to complete commands, options, files and names of schedules"
    completion = commands.add_parser("completion", help=what, description=f"{what}; README.md says where to put it")
    completion.add_argument("shell", choices=("bash", "zsh", "fish"))


def _add_calendar(commands: Commands) -> None:
    calendar = commands.add_parser("calendar", help="lists of dates for schedules to exclude; asks no voter")
    actions = calendar.add_subparsers(dest="action", required=True, metavar="ACTION")
    write = actions.add_parser("write", help="write a country's public holidays as a list (extra `holidays`)")
    write.add_argument("country", metavar="COUNTRY", help="ISO 3166 code, such as DE")
    write.add_argument("--part", metavar="CODE", help="a part of it, such as BY (default: what holds in all of it)")
    write.add_argument("--years", required=True, metavar="Y..Y", help="such as 2026..2028")


def _add_voter(commands: Commands) -> None:
    voter = commands.add_parser("voter", help="put a new disk in the place of a voter's lost one")
    actions = voter.add_subparsers(dest="action", required=True, metavar="ACTION")
    prepare = actions.add_parser("prepare", help="create the data folder of a voter whose disk is lost, on its host")
    prepare.add_argument("--config", type=Path, required=True, metavar="FILE", help="the voter's own configuration")
    restored = "of the cluster, which each restore raises (default: as another voter says, or 1)"
    prepare.add_argument("--generation", type=between(1, MAX_GENERATION), metavar="N", help=restored)
    add_replace(actions)


def _add_restore(commands: Commands) -> None:
    what = "make a backup the data folders of all voters, once none of the old ones is left"
    restore = commands.add_parser(
        "restore",
        help=what,
        description=f"{what}; refuses while one answers. Three options state that they are gone (docs/how-to/backup.md).",
    )
    restore.add_argument("backup", metavar="BACKUP", type=Path, help="a file that `fencepost backup` wrote")
    restore.add_argument("folder", metavar="DIR", type=Path, help="of the cluster, as `fencepost init` made it")
    add_statement(restore)
    restore.add_argument(
        "--generation",
        type=between(2, MAX_GENERATION),
        metavar="N",
        help="higher than every one before (default: the next one, as what is left of the old voters tells)",
    )


def _add_grow(commands: Commands) -> None:
    what = "make three voters of one that is alone and stopped; nothing on record is lost"
    grow = commands.add_parser(
        "grow", help=what, description=f"{what} (docs/how-to/grow.md). Cut off, it can be repeated."
    )
    where = f"the cluster's folder (default {FOLDER}, as `fencepost dev` made it)"
    grow.add_argument("folder", metavar="DIR", type=Path, nargs="?", default=Path(FOLDER), help=where)
    what = "where a voter is reached and listens, with TLS; name all three, or none if they stay on this machine"
    grow.add_argument("--host", type=_host, action="append", default=[], metavar="NODE=ADDR", help=what)


def _add_doctor(commands: Commands) -> None:
    what = "say what is wrong on this host, and what to do: before a first start, and in an incident"
    doctor = commands.add_parser(
        "doctor", help=what, description=f"{what}; it changes nothing. Exit code 1: something is."
    )
    doctor.add_argument(
        "--config",
        type=Path,
        action="append",
        metavar="FILE|DIR",
        help="a configuration file, or a folder of them; may be repeated (default: the folder of the environment's"
        " FENCEPOST_CONFIG, else /etc/fencepost)",
    )
    doctor.add_argument("--json", action="store_true", help="for programs")


def _add_mcp(commands: Commands) -> None:
    what = "offer commands to agents: an MCP server on standard input and output (extra `mcp`)"
    mcp = commands.add_parser("mcp", help=what, description=f"{what}; it only reads unless told otherwise")
    mcp.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help="operator.toml (default: the environment's FENCEPOST_CONFIG, else"
        " .fencepost/operator.toml, else /etc/fencepost/operator.toml)",
    )
    mcp.add_argument("--allow-changes", action="store_true", help="also trigger, cancel, disable and freeze")
    mcp.add_argument(
        "--recovery", type=Path, metavar="FILE", help="recovery.toml: with --allow-changes also attest, for a person"
    )


def _cluster_id(text: str) -> str:
    with suppress(ValueError):
        if str(uuid.UUID(text)) == text:
            return text
    raise argparse.ArgumentTypeError("the id that `fencepost restore` names is right, a UUID in lower case")


def _host(text: str) -> tuple[str, str]:
    node, equals, host = text.partition("=")
    if not node or not equals or not is_host(host):
        raise argparse.ArgumentTypeError('a node, "=" and an IP address or host name is right, such as node1=10.0.0.5')
    return node, host
