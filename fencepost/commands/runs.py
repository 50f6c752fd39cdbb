"""`fencepost runs`."""

from argparse import Namespace
from functools import partial

from fencepost.cli import selection, whole_days
from fencepost.cli.arguments import schedule_or_job_name
from fencepost.cli.parser import Commands
from fencepost.cli.shell import Shell, add_paging_options, add_read
from fencepost.cli.text import outstanding_text, run_text
from fencepost.client import api
from fencepost.errors import Exit
from fencepost.models.common import RUN_STATES


def register(commands: Commands) -> None:
    runs = add_read(
        commands,
        "runs",
        "List runs and skipped occurrences, newest first.",
        _list_runs,
    )
    runs.add_argument("--schedule", metavar="NS/NAME", help="show only this schedule")
    runs.add_argument(
        "--not", dest="without", action="append", metavar="NS/NAME", help="exclude this schedule; repeatable"
    )
    selection.add_filters(runs)
    runs.add_argument("--state", type=str.capitalize, choices=RUN_STATES, help="show only runs in this state")
    add_paging_options(runs)


def _list_runs(arguments: Namespace, shell: Shell) -> Exit:
    call = api.runs(
        schedule=None if arguments.schedule is None else schedule_or_job_name(arguments.schedule),
        exclude=",".join(map(schedule_or_job_name, arguments.without or ())) or None,
        state=arguments.state,
    ).with_query(**selection.filters(arguments, shell))
    whole_days.warn_of_listing(shell, "--until", arguments.until)
    is_filtered = any(call.query.values()) or arguments.before is not None
    if arguments.outstanding:
        with shell.counting_unfinished(arguments, api.unfinished(call)):
            return shell.show_page(arguments, call, outstanding_text.listing, following="newer")
    return shell.show_page(arguments, call, partial(run_text.runs, is_filtered=is_filtered))
