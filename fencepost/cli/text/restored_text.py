"""Output for the attested runs of a restore."""

from collections.abc import Sequence

from fencepost.cli.output import Part, ShellCommand, Table
from fencepost.client.formatting import cell, plural
from fencepost.client.records import printed_name
from fencepost.models.common import ActionForm
from fencepost.models.outstanding.resolve_commands import format_resolve
from fencepost.models.recovery.restored import LIST_COMMAND, RestoredDetails, UndecidedRun
from fencepost.models.runs import RunForm


def next_steps(details: RestoredDetails) -> list[Part]:
    """Format the rerun of idempotent work under its caution, and the work that is left to a person."""
    summary = details.summary
    page: list[Part] = []
    if summary.command is not None:
        runs = plural(summary.rerunnable, "idempotent run")
        page += ["", f"{runs} may never have run. {cell(summary.caution)} If so, as an operator:"]
        page.append(ShellCommand(f"  {cell(summary.command)}"))
    page += undecided(details.undecided, details.mark)
    if omitted := summary.undecided - len(details.undecided):
        page.append(f"{plural(omitted, 'more run')} omitted; `{LIST_COMMAND}` lists all.")
    # Until their attestation, restored runs make their schedules skip later occurrences too.
    backfill = ActionForm(verb="backfill", include_skipped=True, force=True).offered(details.mark).command
    return [
        *page,
        "",
        "For required occurrences that were skipped, see `fencepost runs --outstanding`, and check the effects of each.",
        f"To run those that were not done, add their schedule, --from and --to to `{cell(backfill)}`.",
    ]


def undecided(runs: Sequence[UndecidedRun | RunForm], mark: str | None) -> list[Part]:
    """List the runs that `rerun --restored` leaves, with the ways to decide one."""
    if not runs:
        return []
    run_id = cell(runs[0].run_id) if len(runs) == 1 else "RUN"
    rerun = ActionForm(verb="rerun", force=True).offered(mark).command
    return [
        "",
        Table(("NEEDS A DECISION", "RUN"), [(printed_name(run), run.run_id) for run in runs]),
        f"Check each run's effects. To repeat one, add its ID to `{cell(rerun)}`. If its work was done:",
        ShellCommand(f"  {format_resolve(run_id)}"),
    ]
