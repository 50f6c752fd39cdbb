"""The warnings of `show` about running a run's work again."""

from collections.abc import Iterator

from fencepost.cli.output import Part, ShellCommand
from fencepost.client.formatting import cell
from fencepost.client.records import describe_unrequested_failure, describe_withdrawal, may_be_complete
from fencepost.client.review import is_blocked_by_period
from fencepost.models.common import ActionForm
from fencepost.models.outstanding.resolutions import DONE, RESOLVABLE
from fencepost.models.rerun.reason_codes import DEFINITIONS, EDITED_SINCE
from fencepost.models.rerun.reason_text import describe_reasons
from fencepost.models.runs import ShowForm


def repeat_warnings(details: ShowForm) -> Iterator[str]:
    """Yield a paragraph for each fact that matters for a rerun and that the run's state does not show."""
    if withdrawal := describe_withdrawal(details):
        yield withdrawal
    if is_blocked_by_period(details):
        return  # `once` would skip a rerun
    if details.resolution:
        yield from _resolved_warnings(details, is_done=details.resolution.outcome == DONE)
    else:
        yield from _unresolved_warnings(details)


def offer_rerun(details: ShowForm) -> Iterator[Part]:
    """Yield the marked rerun of an ordinary failure.

    Its caution is in the paragraph that introduces it, because a person who looks for the command reads only that.
    """
    if not _offers_rerun(details):
        return
    sentences = _cautions(details)
    if details.definition_changed:
        sentences.append(f"{EDITED_SINCE}; check which definition is right for this work.")
        sentences.append(f"To run the new one: `{_rerun_command(details, current=True)}`.")
        sentences.append("To run the old one:")
    else:
        sentences.append("If it was not done, to run it again:")
    yield ""
    yield " ".join(sentences)
    yield ShellCommand(f"  {_rerun_command(details, current=False)}")


def _offers_rerun(details: ShowForm) -> bool:
    if details.state != "Failed" or not details.mark or details.endpoint or is_blocked_by_period(details):
        return False
    if details.outstanding or details.resolution:  # the voter has advice for it, or a person has decided
        return False
    may_need_override = details.restored or details.still_running or details.repeats or may_be_complete(details)
    return not may_need_override


def _rerun_command(details: ShowForm, *, current: bool) -> str:
    return cell(ActionForm(verb="rerun", run_id=details.run_id, current=current, mark=details.mark).command)


def _resolved_warnings(details: ShowForm, *, is_done: bool) -> Iterator[str]:
    # A person has checked this run's effects, but another run may have done the work since.
    about_other_runs = [each for each in details.reasons or () if each.is_about_other_runs]
    if warning := describe_reasons(about_other_runs):
        yield warning
    if is_done or may_be_complete(details):
        command = "redeliver --delivered" if details.endpoint else "rerun --succeeded"
        yield f"The work is or may be complete, so only `fencepost {command}` repeats it.{_offer_current(details)}"


def _offer_current(details: ShowForm) -> str:
    """Return the sentence that follows any mention of `rerun --succeeded`, which alone would repeat a fixed mistake."""
    if not details.definition_changed or details.endpoint:
        return ""
    return f" {EDITED_SINCE}: that runs the old definition, and `fencepost rerun --succeeded --current` the new one."


def _unresolved_warnings(details: ShowForm) -> Iterator[str]:
    if not_retried := describe_unrequested_failure(details):
        yield not_retried
    if not _offers_rerun(details):  # `offer_rerun` prints these with its command
        yield from _cautions(details)
        if details.definition_changed and details.state in RESOLVABLE and not _has_advice_on_edit(details):
            yield f"{EDITED_SINCE}. `fencepost rerun --current` uses its current definition."
    if dependants := [each.schedule for each in details.dependants or () if each.starts]:
        yield f"A successful rerun also starts {', '.join(dependants)}."


def _cautions(details: ShowForm) -> list[str]:
    """Return the reasons for which an unresolved run's work may already be done."""
    is_webhook = bool(details.endpoint)
    cautions = []
    if details.restored:
        cautions.append("This result comes from a backup; the job may have run between that backup and the restore.")
    if details.maybe_delivered:
        cautions.append("This webhook may have been delivered. Check the receiver for its idempotency key.")
    if may_be_complete(details) and not is_webhook:
        check = "The work may be complete. Check its effects before `fencepost rerun --succeeded` repeats it."
        cautions.append(check + _offer_current(details))
    if details.outstanding:  # `show` prints the voter's caution later, in the note of outstanding work
        return cautions
    if details.caution:
        return [f"Before you run it again: {details.caution}", *cautions]
    return cautions


def _has_advice_on_edit(details: ShowForm) -> bool:
    """Return whether a caution or the note of outstanding work already says which definition a rerun uses."""
    if may_be_complete(details) and not details.endpoint:
        return True
    if not (work := details.outstanding):
        return False
    uses_current = bool(work.action and work.action.current)
    return uses_current or any(each.code in DEFINITIONS for each in work.reasons)
