"""Commands that need no cluster."""

import io
import os
import sys
import time
from argparse import Namespace
from functools import cache

from fencepost.cli.commands import parser
from fencepost.cli.output import as_json
from fencepost.cli.shell import schedule_name
from fencepost.cli.stdio import warn, write_stdout
from fencepost.commands.validate import format_report
from fencepost.errors import Exit, InputError
from fencepost.schedules.json_schema import schedule_file_schema
from fencepost.schedules.public_holidays import holidays_file_text, parse_years
from fencepost.schedules.schedule_set import load_schedule_files
from fencepost.schedules.validation import validate


def validate_files(arguments: Namespace) -> Exit:
    """Check schedule files offline, print each next occurrence and any warnings; raise InputError if invalid."""
    report = validate(load_schedule_files(arguments.file), time.time_ns() // 1_000_000)
    write_stdout(format_report(report, json=arguments.json))
    for warning in report.warnings:
        warn(f"warning: {warning}")
    return Exit.DONE


def print_schema(_: Namespace) -> Exit:
    """Print the JSON Schema of schedule files."""
    write_stdout(as_json(schedule_file_schema()))
    return Exit.DONE


def import_jobs(arguments: Namespace) -> Exit:
    """Print another scheduler's jobs as a schedule file, or write files with --into. Counts go to stderr.

    Printing switches stdout to UTF-8, and raises InputError if the jobs need more than one file.
    """
    from fencepost.schedules.importing import files, formats, host  # noqa: PLC0415 - keeps other commands fast
    from fencepost.schedules.importing.job import Defaults  # noqa: PLC0415 - the same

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
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace")  # TOML is UTF-8 in any locale
        write_stdout(written.files[0])
    warn(written.summary)
    return Exit.DONE


def print_calendar(arguments: Namespace) -> Exit:
    """Print a country's public holidays as a calendar file."""
    write_stdout(holidays_file_text(arguments.country, arguments.part, parse_years(arguments.years)))
    return Exit.DONE


def print_completion(arguments: Namespace) -> Exit:
    """Print a shell completion script."""
    from fencepost.commands.completion import script  # noqa: PLC0415 - keeps other commands fast

    write_stdout(script(parser(), arguments.shell))
    return Exit.DONE
