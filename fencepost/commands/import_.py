"""`fencepost import`."""

import os
import time
from argparse import Namespace
from functools import cache
from pathlib import Path

from fencepost.cli.arguments import schedule_name
from fencepost.cli.parser import Commands, add_command
from fencepost.cli.stdio import use_utf8_stdout, warn, write_stdout
from fencepost.errors import Exit, InputError
lazy from fencepost.schedules.importing import files, formats, host
lazy from fencepost.schedules.importing.job import Defaults


def register(commands: Commands) -> None:
    description = "Convert cron, systemd, Kubernetes or dkron jobs. Prints a schedule file. Works offline."
    command = add_command(commands, "import", description)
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
    command.add_argument(
        "--encoding",
        metavar="NAME",
        help="convert a single file without a byte order mark from this encoding, such as cp1252 (default: UTF-8)",
    )
    command.add_argument(
        "--shadow", action="store_true", help="for a trial: record when each job is due, but run nothing"
    )
    command.add_argument(
        "--into", type=Path, metavar="DIR", help="write files of up to 1,000 schedules into a new directory"
    )
    command.set_defaults(main=import_jobs)


def import_jobs(arguments: Namespace) -> Exit:
    """Print another scheduler's jobs as a schedule file, or write files with --into. Counts go to stderr.

    Printing raises InputError if the jobs need more than one file.
    """
    namespace = arguments.namespace and schedule_name(f"{arguments.namespace}/x", "namespace").namespace
    system = False if arguments.user else arguments.system or files.is_system_crontab(arguments.file) or None
    defaults = Defaults(
        namespace=namespace,
        timezone=arguments.tz,
        system=system,
        host_timezone=host.timezone(os.environ),
        shadow=arguments.shadow,
        pool=arguments.pool,
        is_user=cache(host.is_user),
        is_program=cache(host.is_program),
        instances=tuple(arguments.instance or ()),
        pods=arguments.pods,
        in_etc_crontab=arguments.file.absolute().parts[-2:] == ("etc", "crontab"),
    )
    source = files.read_source(arguments.file, system=bool(system), encoding=arguments.encoding)
    try:
        written = formats.schedule_files(source, arguments.format, defaults, time.time_ns() // 1_000_000)
    except InputError as error:
        raise InputError(f"{arguments.file}: {error}") from error
    if arguments.into is not None:
        files.write_into(arguments.into, written.files)
    elif len(written.files) > 1:
        problem = f"{written.active} schedules exceed the limits of one `fencepost apply`"
        raise InputError(
            f"{arguments.file}: {problem}; --into DIR writes {len(written.files)} files to a new directory"
        )
    else:
        use_utf8_stdout()
        write_stdout(written.files[0])
    if written.secret_files:
        warn(f"secrets were left out; create these files on each worker: {', '.join(written.secret_files)}")
    warn(written.summary)
    return Exit.DONE
