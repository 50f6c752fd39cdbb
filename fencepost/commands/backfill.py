"""`fencepost backfill`."""

from argparse import Namespace

from fencepost.cli.arguments import MARK_HELP, add_time_range, bound_argument, mark_argument, schedule_name
from fencepost.cli.declared import add_subject
from fencepost.cli.parser import Commands
from fencepost.cli.restore_wait import send_after_reports
from fencepost.cli.shell import Shell, add_change, add_output_options
from fencepost.cli.text import change_text
from fencepost.client import api
from fencepost.errors import Exit
from fencepost.models.calls import Subject
from fencepost.models.schedules import BACKFILL_SCHEDULE, BackfillBody


def register(commands: Commands) -> None:
    backfill = add_change(
        commands,
        "backfill",
        "Run past occurrences that never launched. Keeps their scheduled times and idempotency keys.",
        _backfill,
    )
    add_subject(backfill, Subject.SCHEDULE)
    add_time_range(backfill)
    description = "also run skipped occurrences; excluded and shadow ones are never run"
    backfill.add_argument("--include-skipped", action="store_true", help=description)
    description = (
        "also run occurrences that MAY ALREADY HAVE RUN: no longer on record, before a restore, or due under earlier"
        " times or in shadow mode; and those beyond max_runs"
    )
    backfill.add_argument("--force", action="store_true", help=description)
    description = (
        "like --force, and even if a manual run did their work, or a worker reported its success after a restore"
    )
    backfill.add_argument("--succeeded", action="store_true", help=description)
    backfill.add_argument(
        "--dry-run", action="store_true", help="show the effect on each occurrence without changing anything"
    )
    backfill.add_argument("--as-of", metavar="MARK", help=MARK_HELP)
    add_output_options(backfill, " (with --dry-run)")


def _backfill(arguments: Namespace, shell: Shell) -> Exit:
    name = schedule_name(arguments.schedule)
    body = BackfillBody(
        namespace=name.namespace,
        name=name.name,
        first=bound_argument(arguments.first, "--from"),
        last=bound_argument(arguments.last, "--to"),
        include_skipped=arguments.include_skipped,
        force=arguments.force,
        succeeded=arguments.succeeded,
        mark=mark_argument(arguments.as_of),
    )
    if not arguments.dry_run:
        return send_after_reports(shell, lambda: shell.change(arguments, BACKFILL_SCHEDULE.call(body)))
    preview = send_after_reports(shell, lambda: shell.client.read(api.preview_backfill(body)))
    return shell.show(arguments, preview, change_text.backfill_preview)
