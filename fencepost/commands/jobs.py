"""`fencepost jobs` and `fencepost job`: list, show, postpone and cancel one-off jobs."""

from argparse import Namespace
from contextlib import nullcontext
from typing import get_args

from fencepost.cli import selection, whole_days
from fencepost.cli.declared import Option, add_mutation, add_subject
from fencepost.cli.parser import Commands, add_command
from fencepost.cli.run_lookup import read_job_by_printed_name
from fencepost.cli.shell import Shell, add_read
from fencepost.cli.text.job_text import job_fields, job_table
from fencepost.client import api
from fencepost.errors import Exit
from fencepost.models.calls import Subject
from fencepost.models.common import RUN_STATES
from fencepost.models.jobs import CANCEL_JOB, RESCHEDULE_JOB, SCHEDULED, JobOrder


def register(commands: Commands) -> None:
    listing = add_read(commands, "jobs", "List one-off jobs.", _list_jobs)
    selection.add_filters(listing)
    states = [SCHEDULED, *RUN_STATES]
    listing.add_argument("--state", type=str.capitalize, choices=states, help="show only jobs in this state")
    description = "id: by namespace and ID (default); newest: latest due time first"
    listing.add_argument("--order", choices=get_args(JobOrder), default="id", help=description)
    job = add_command(commands, "job", "Show, postpone or cancel a one-off job.")
    actions = job.add_subparsers(dest="action", required=True, metavar="ACTION")
    add_subject(add_read(actions, "show", "Show a job's state, due time and run ID.", _show_job), Subject.JOB)
    description = "Cancel a job. If it has launched, it stays Cancelling until the work is confirmed stopped."
    add_mutation(actions, "cancel", CANCEL_JOB, description)
    at = Option("--at", "at", "future_time", "new due time: a timestamp, or a duration from now such as 2h", "TIME")
    add_mutation(actions, "reschedule", RESCHEDULE_JOB, "Postpone a job that is not due yet.", at)


def _list_jobs(arguments: Namespace, shell: Shell) -> Exit:
    call = api.jobs(state=arguments.state, limit=1_000).with_query(**selection.filters(arguments, shell))
    whole_days.warn_of_listing(shell, "--until", arguments.until)
    unfinished = api.unfinished(call, only_jobs=True)
    with shell.counting_unfinished(arguments, unfinished) if arguments.outstanding else nullcontext():
        return shell.show_all(arguments, call.with_query(order=arguments.order), job_table)


def _show_job(arguments: Namespace, shell: Shell) -> Exit:
    return shell.show(arguments, read_job_by_printed_name(arguments.job, shell), job_fields)
