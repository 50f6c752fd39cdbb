"""What `show` says about running a run's work again."""

from collections.abc import Iterator

from fencepost.cli.output import Part, ShellCommand
from fencepost.client.formatting import cell
from fencepost.client.records import describe_unrequested_failure, describe_withdrawal, may_be_complete
from fencepost.client.review import is_blocked_by_period, needed_override
from fencepost.models.common import ActionForm
from fencepost.models.outstanding.resolutions import DONE, RESOLVABLE
from fencepost.models.runs import ShowForm


def repeat_warnings(details: ShowForm) -> Iterator[str]:
    """Yield a paragraph for each fact that matters for a rerun and that neither its state nor its verdict shows."""
    if withdrawal := describe_withdrawal(details):
        yield withdrawal
    if is_blocked_by_period(details):
        return  # `once` would skip a rerun
    if may_be_complete(details) or (details.resolution and details.resolution.outcome == DONE):
        command = "redeliver --delivered" if details.endpoint else "rerun --succeeded"
        yield f"The work may be complete, so only `fencepost {command}` repeats it."
    if details.resolution:
        return
    if not_retried := describe_unrequested_failure(details):
        yield not_retried
    if dependants := [each.schedule for each in details.dependants or () if each.starts]:
        yield f"A successful rerun also starts {', '.join(dependants)}."


def offer_rerun(details: ShowForm) -> Iterator[Part]:
    """Yield the verdict on work that is not outstanding, with its evidence and the marked rerun of an ordinary failure."""
    if details.outstanding or details.state not in RESOLVABLE or is_blocked_by_period(details):
        return
    is_undecided = details.state == "Failed" and not details.resolution and not details.endpoint
    is_offered = is_undecided and bool(details.mark) and not details.still_running and not needed_override(details)
    yield from ("", details.assessment.describe(is_offered=is_offered))
    yield from (f"- {row}" for row in details.assessment.rows)
    if details.definition_changed and not details.endpoint:
        yield "- The schedule has been edited since; check which definition is right, and add --current for the new one."
    if is_offered:
        action = ActionForm(verb="rerun", run_id=details.run_id, mark=details.mark)
        yield ShellCommand(f"  {cell(action.command)}")
