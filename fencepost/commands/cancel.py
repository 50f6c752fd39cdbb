"""`fencepost cancel`, for one run or for the runs of a schedule."""

from argparse import Namespace
from collections.abc import Sequence
from typing import Final

from fencepost.cli import run_text
from fencepost.cli.arguments import schedule_or_job_name
from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.run_lookup import RUN_HELP, read_job, resolve_run_for_change
from fencepost.cli.shell import PAGE, Shell, add_change, add_output_options
from fencepost.client import api
from fencepost.client.formatting import plural
from fencepost.errors import Exit, Failure, InputError, OutputError, Uncertain
from fencepost.models.jobs import CANCEL_JOB, JOB_HAS_NO_RUN, JobName
from fencepost.models.runs import CANCEL_RUN, CancelBody, RunForm

_MOVED_ON: Final = frozenset({"terminal", "not_pending", "no_such_run"})
"""Refusals of a run that has started, finished or been pruned since it was listed."""


class _Incomplete(Uncertain):
    """One of several cancellations is unconfirmed. Each has its own key, so no `--key` repeats them all."""

    def advice(self) -> str:
        return "repeat the command, which skips the runs that are already cancelled"


def register(commands: Commands) -> None:
    description = "Cancel a run, or a schedule's runs. Each stays Cancelling until its work is confirmed stopped."
    cancel = add_change(commands, "cancel", description, _cancel)
    subject = cancel.add_mutually_exclusive_group(required=True)
    subject.add_argument("run", nargs="?", metavar="RUN", type=text_argument, help=RUN_HELP)
    subject.add_argument("--schedule", metavar="NS/NAME", help="cancel all Pending and Active runs of this schedule")
    cancel.add_argument("--pending", action="store_true", help="cancel only Pending runs, and stop no running job")
    cancel.add_argument("--dry-run", action="store_true", help="list the schedule's runs without cancelling them")
    add_output_options(cancel, " (with --schedule)")


def _cancel(arguments: Namespace, shell: Shell) -> Exit:
    if arguments.run is not None:
        if arguments.dry_run:
            raise InputError("--dry-run needs --schedule; to inspect one run, use `fencepost show RUN`")
        try:
            run_id = resolve_run_for_change(arguments.run, arguments.key, shell)
        except Failure as error:
            if error.code != JOB_HAS_NO_RUN:
                raise
            job = read_job(arguments.run, shell).value
            return shell.change(arguments, CANCEL_JOB.call(JobName(job.namespace, job.id)))
        return shell.change(arguments, CANCEL_RUN.call(CancelBody(run_id, arguments.pending)))
    if arguments.key is not None:
        raise InputError("--key applies to one run; repeat the command without it")
    runs = _list_runs(schedule_or_job_name(arguments.schedule), shell, only_pending=arguments.pending)
    if arguments.dry_run:
        page = [*run_text.runs(runs), f"would cancel {plural(len(runs), 'run')}"]
        return shell.show_local(arguments, runs, page)
    return _cancel_all(runs, arguments, shell)


def _list_runs(schedule: str, shell: Shell, *, only_pending: bool) -> list[RunForm]:
    """Return the runs to cancel, Pending ones first and newest first, so that none starts because another is gone."""
    found: dict[str, RunForm] = {}
    # Pending is listed twice, because an Active run may fail and await its retry in between.
    for state in ("Pending",) if only_pending else ("Pending", "Active", "Pending"):
        cursor: str | None = ""
        while cursor is not None:
            page = shell.client.read(api.runs(schedule=schedule, state=state, before=cursor or None, limit=PAGE))
            if page.stale_index is not None:
                raise Failure("no owner is reachable to list the runs; nothing was cancelled")
            found |= {row.run_id: row for row in page.value if isinstance(row, RunForm)}
            cursor = page.next_page
    return sorted(found.values(), key=lambda run: (run.state == "Pending", run.run_id), reverse=True)


def _cancel_all(runs: Sequence[RunForm], arguments: Namespace, shell: Shell) -> Exit:
    """Cancel each run and print the results. An error stops the loop, and is reported with the progress so far."""
    states: dict[str, str] = {}
    code = Exit.DONE
    for run in runs:
        call = CANCEL_RUN.call(CancelBody(run.run_id, arguments.pending))
        progress = f"after {len(states)} of {plural(len(runs), 'run')}"
        try:
            states[run.run_id] = shell.client.change(call, shell.new_key(), arguments.because).value.state
        except Uncertain as error:
            raise _Incomplete(error.key, f"{progress}, cancelling {run.run_id} is unconfirmed: {error}") from error
        except Failure as error:
            if error.code in _MOVED_ON:
                shell.warn(f"run {run.run_id} was not cancelled: it has started or finished in the meantime")
                continue
            if not states:
                raise
            shell.warn(f"stopped {progress}; repeat the command for the rest: {error}")
            code = Exit.REFUSED
            break
    lines = [f"{run_id} {state}" for run_id, state in states.items()]
    value = [{"run_id": run_id, "state": state} for run_id, state in states.items()]
    summary = f"cancelled {plural(len(states), 'run')}"
    try:
        shell.show_local(arguments, value, [*lines, summary])
    except OutputError as error:  # the exit code describes the changes
        shell.warn(f"{summary}, but {error}")
    return code
