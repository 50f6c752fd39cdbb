"""`fencepost validate` and `fencepost schema`, which need no cluster."""

import time
from argparse import Namespace
from collections.abc import Sequence
from pathlib import Path

import msgspec

from fencepost.cli.output import Table, as_json, plain
from fencepost.cli.parser import Commands, Parser, add_command
from fencepost.cli.stdio import warn, write_stdout
from fencepost.client.application.task_notes import task_notes
from fencepost.errors import Exit, InputError
from fencepost.models.definitions import ApplyBody
from fencepost.schedules.schedule_set import load_schedule_files
from fencepost.worker.task import registered
lazy from fencepost.client.application.declared_schedules import declared_entries
lazy from fencepost.process.code_checks import check_decorators, code_warnings
lazy from fencepost.process.definitions import compare_second_import, load_definitions
lazy from fencepost.process.source_notes import source_notes
lazy from fencepost.schedules.django_zone import zone_notes
lazy from fencepost.schedules.json_schema import schedule_file_schema
lazy from fencepost.schedules.validation import NextOccurrence, Report, validate


def register(commands: Commands) -> None:
    description = (
        "Check schedule files and Python declarations without a cluster. Prints the next occurrence of each schedule, "
        "how often it runs, and whether it is required. Exits with 0 if they are valid and 2 otherwise."
    )
    validate = add_command(commands, "validate", description)
    files = "schedule file, or - for standard input; several files are checked as one set"
    validate.add_argument("file", metavar="FILE", type=Path, nargs="*", help=files)
    as_in_apply = "the same, as in `apply`; repeatable"
    validate.add_argument(
        "-f", "--file", dest="more_files", type=Path, action="append", default=[], metavar="FILE", help=as_in_apply
    )
    add_declarations_option(validate)
    validate.add_argument("--json", action="store_true", help="print JSON")
    validate.set_defaults(main=validate_files)
    schema = add_command(commands, "schema", "Print the JSON Schema of schedule files, for editors. Works offline.")
    schema.set_defaults(main=print_schema)


def add_declarations_option(command: Parser) -> None:
    description = "import this module for its fencepost.schedule declarations and its tasks' defaults; repeatable"
    command.add_argument("--tasks", action="append", default=[], metavar="MODULE", help=description)


def load_sources(files: Sequence[Path], modules: Sequence[str], *, allow_empty: bool = False) -> ApplyBody:
    """Load the definitions that a command line names; raise InputError if it names none or they are invalid."""
    if modules:
        return load_definitions(files, modules, allow_empty=allow_empty)
    if not files:
        raise InputError("a schedule file or --tasks MODULE is required (see `fencepost apply --help`)")
    return load_schedule_files(files, allow_empty=allow_empty)


def notes_on_sources(body: ApplyBody, modules: Sequence[str]) -> list[str]:
    """Return the notes that a cluster cannot give. Files alone need no check of the tasks' settings."""
    if modules:
        return source_notes(body, has_modules=True)
    return list(task_notes(msgspec.json.encode(body)))


def validate_files(arguments: Namespace) -> Exit:
    """Check schedule files offline, print each next occurrence and any warnings and notes; raise InputError if invalid."""
    files = [*arguments.file, *arguments.more_files]
    body = load_sources(files, arguments.tasks, allow_empty=not files)
    if not (files or body.schedules or registered()):
        raise InputError(
            f"--tasks {', '.join(arguments.tasks)} declares no tasks or schedules; name the module that uses"
            " @fencepost.task or fencepost.schedule"
        )
    report, definition_notes = validate(body, time.time_ns() // 1_000_000)
    if arguments.tasks:
        check_decorators()
        report.warnings.extend([*code_warnings(body), *compare_second_import(arguments.tasks)])
    write_stdout(format_report(report, json=arguments.json))
    for warning in report.warnings:
        warn(f"warning: {warning}")
    zones = zone_notes(body, files, declared_entries()) if arguments.tasks else []
    for note in (*notes_on_sources(body, arguments.tasks), *zones, *definition_notes):
        warn(f"note: {note}")
    return Exit.DONE


def print_schema(_: Namespace) -> Exit:
    write_stdout(as_json(schedule_file_schema()))
    return Exit.DONE


def format_report(report: Report, *, json: bool) -> str:
    if json:
        return as_json(msgspec.to_builtins(report))
    has_shift = any(row.shifted_local for row in report.schedules)
    rows = [
        (
            row.schedule,
            f"after {row.after}" if row.after else "manual" if row.manual else row.at,
            row.local,
            row.frequency or None,
            *([row.shifted_local or None] if has_shift else []),
            _describe_required(row),
        )
        for row in report.schedules
    ]
    headings = ("SCHEDULE", "NEXT", "LOCAL", "FREQUENCY", *(["SHIFTED TO"] if has_shift else []), "REQUIRED")
    return plain([Table(headings, rows, empty="valid; no schedules")])


def _describe_required(row: NextOccurrence) -> str:
    if row.required is None:
        return "depends on its upstream"
    answer = "yes" if row.required else "no"
    return answer if row.required_is_declared else f"{answer}, by default"
