"""`cancel --schedule` for voters before 0.4.0, which have no bulk routes: one request per run."""

from argparse import Namespace

from fencepost.cli import run_text, selection
from fencepost.cli.arguments import schedule_or_job_name
from fencepost.cli.shell import PAGE, Shell
from fencepost.client import api
from fencepost.client.bulk import EXPECTED_REFUSALS, BulkResult
from fencepost.client.formatting import plural
from fencepost.errors import Exit, Failure, Uncertain
from fencepost.models.bulk import ItemResult, RefusalForm
from fencepost.models.runs import CANCEL_RUN, CancelBody, RunForm


class _Incomplete(Uncertain):
    """One of several cancellations is unconfirmed. Each has its own key, so no `--key` repeats them all."""

    def advice(self) -> str:
        return "repeat the command, which skips the runs that are already cancelled"


def can_cancel_each(arguments: Namespace) -> bool:
    """Return whether a bulk cancellation uses only the options of release 0.3.0."""
    given = {name for name in (*selection.BULK_ARGUMENTS, "key", "backfilled") if getattr(arguments, name)}
    return given - {"dry_run"} == {"schedule"}


def cancel_each(arguments: Namespace, shell: Shell) -> Exit:
    """Cancel a schedule's runs one by one. Exits with 1 if one was refused, unless it had started or finished."""
    runs = _list_runs(schedule_or_job_name(arguments.schedule), shell, only_pending=arguments.pending)
    if arguments.dry_run:
        return shell.show_local(arguments, runs, [*run_text.runs(runs), f"would cancel {plural(len(runs), 'run')}"])
    result = BulkResult("", len(runs))
    for run in runs:
        call = CANCEL_RUN.call(CancelBody(run.run_id, arguments.pending))
        try:
            state = shell.client.change(call, shell.new_key(), arguments.because).value.state
        except Uncertain as error:
            progress = f"after {len(result.changed)} of {plural(len(runs), 'run')}"
            raise _Incomplete(error.key, f"{progress}, cancelling {run.run_id} is unconfirmed: {error}") from error
        except Failure as error:
            result.add([ItemResult(run_id=run.run_id, refusal=RefusalForm(error.code or "", error.summary))])
            if error.code not in EXPECTED_REFUSALS:
                shell.warn(f"stopped at run {run.run_id}; repeat the command for the rest")
                selection.print_changes(result, "cancel", arguments, shell)
                return Exit.REFUSED
        else:
            result.add([ItemResult(run_id=run.run_id, state=state)])
    selection.print_changes(result, "cancel", arguments, shell)
    return Exit.DONE


def _list_runs(schedule: str, shell: Shell, *, only_pending: bool) -> list[RunForm]:
    """Return the runs to cancel, Pending ones first and newest first, so that none starts because another is gone."""
    found: dict[str, RunForm] = {}
    # Pending is listed twice, because an Active run may fail and await its retry in between.
    for state in ("Pending",) if only_pending else ("Pending", "Active", "Pending"):
        cursor: str | None = ""
        while cursor is not None:
            page = shell.client.read(api.runs(schedule=schedule, state=state, before=cursor or None, limit=PAGE))
            found |= {row.run_id: row for row in page.value if isinstance(row, RunForm)}
            cursor = page.next_page
    return sorted(found.values(), key=lambda run: (run.state == "Pending", run.run_id), reverse=True)
