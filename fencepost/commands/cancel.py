"""`fencepost cancel`."""

from argparse import Namespace

from fencepost.cli import selection
from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.run_lookup import RUN_HELP, read_job, resolve_run_for_change
from fencepost.cli.shell import Shell, add_change
from fencepost.errors import Exit, Failure, InputError
from fencepost.models.jobs import CANCEL_JOB, JOB_HAS_NO_RUN, SCHEDULED, JobName
from fencepost.models.runs import CANCEL_RUN, CancelBody


def register(commands: Commands) -> None:
    description = "Cancel a run, or all that match filters. Each stays Cancelling until its work is confirmed stopped."
    cancel = add_change(commands, "cancel", description, _cancel)
    cancel.add_argument("run", nargs="?", metavar="RUN", type=text_argument, help=RUN_HELP)
    description = "cancel only Scheduled jobs and Pending runs, and stop no running job"
    cancel.add_argument("--pending", action="store_true", help=description)
    description = "with filters, cancel only backfills and reruns, not regular or manual runs"
    cancel.add_argument("--backfilled", action="store_true", help=description)
    selection.add_bulk_options(cancel, "cancel")


def _cancel(arguments: Namespace, shell: Shell) -> Exit:
    if selection.is_bulk(arguments):
        if arguments.pending and "Active" in (arguments.state or ()):
            raise InputError("--pending excludes --state Active; remove one of them")
        states = arguments.state or ((SCHEDULED, "Pending") if arguments.pending else None)
        return selection.run_bulk_action("cancel", states, arguments, shell, backfilled=arguments.backfilled)
    if arguments.backfilled:
        raise InputError("--backfilled is not allowed with RUN; give one run, or filters")
    try:
        run_id = resolve_run_for_change(arguments, shell, lambda name: CANCEL_RUN.call(CancelBody(name)))
    except Failure as error:
        if error.code != JOB_HAS_NO_RUN:
            raise
        job = read_job(arguments.run, shell).value
        return shell.change(arguments, CANCEL_JOB.call(JobName(job.namespace, job.id)))
    return shell.change(arguments, CANCEL_RUN.call(CancelBody(run_id, arguments.pending)))
