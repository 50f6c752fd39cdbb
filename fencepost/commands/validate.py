"""`fencepost validate` and `fencepost schema`, which need no cluster."""

from pathlib import Path

import msgspec

from fencepost.cli.output import Table, as_json, plain
from fencepost.cli.parser import Commands, add_command
from fencepost.models.commands import Group
from fencepost.schedules.validation import Report


def add_validate(commands: Commands) -> None:
    """Register the `validate` and `schema` commands."""
    description = (
        "Check schedule files without a cluster. Prints the next occurrence of each schedule. Exits with 0 if the "
        "files are valid and 2 otherwise."
    )
    validate = add_command(commands, "validate", description, Group.START)
    files = "schedule file, or - for standard input; several files are checked as one set"
    validate.add_argument("file", metavar="FILE", type=Path, nargs="+", help=files)
    validate.add_argument("--json", action="store_true", help="print JSON")
    add_command(commands, "schema", "Print the JSON Schema of schedule files, for editors. Works offline.", Group.START)


def format_report(report: Report, *, json: bool) -> str:
    """Return the report as JSON, or as a plain table of each schedule's next occurrence."""
    if json:
        return as_json(msgspec.to_builtins(report))
    rows = [
        (row.schedule, f"after {row.after}" if row.after else "manual" if row.manual else row.at, row.local)
        for row in report.schedules
    ]
    return plain([Table(("SCHEDULE", "NEXT", "LOCAL"), rows, empty="valid; no schedules")])
