"""The question "Was it done?", as the console and `fencepost recover` ask it: what to show, and what to send."""

import json
from collections.abc import Iterable, Sequence
from typing import Final

from fencepost.client.records import is_manual, may_be_complete, parameter_assignments
from fencepost.client.rerun_dependants import describe_starts, describe_warnings
from fencepost.error_digest import may_be_truncated
from fencepost.models.bulk import RerunBatchBody
from fencepost.models.jobs import JobForm
from fencepost.models.outstanding.resolutions import PARTLY_DONE
from fencepost.models.rerun.verdicts import SUCCEEDED, ReasonForm
from fencepost.models.runs import EventForm, ShowForm

RUN_MEANS: Final = "none of it was done"
"""What a person states by running work again. A plain "no" is also true of half a batch, which a rerun repeats."""
STILL_WANTED: Final = "Is it still wanted?"
"""The question before cancelled work is run. That it was not done may be just what its canceller wanted."""
TRUNCATED: Final = (
    "The error was too long to store whole, so errors that look alike may differ in the part that was cut."
    " The worker's log has a task's whole error, and the run's output has a command's."
)


def has_truncated_error(run: ShowForm) -> bool:
    return any(may_be_truncated(each.tail) for each in run.attempts)


def version_of(run: ShowForm) -> str:
    """Identify what an answer is about. A rerun that launches changes it, even if the run has the same state again."""
    return str(max((attempt.n for attempt in run.attempts), default=0))


def describe_call(job: JobForm | None) -> str:
    """Return a job's task, with its arguments if the user may read them; empty for other work."""
    if job is None or job.call is None:
        return (job and job.task) or ""
    return f"{job.task} {json.dumps(job.call.args, ensure_ascii=False)}"


def find_cancellation(run: ShowForm) -> EventForm | None:
    """Return the event that cancelled a run or its latest rerun. The run may have ended in any state after it."""
    latest = next((each for each in run.events if each.op in {"cancel", "rerun", "redeliver"}), None)
    return latest if latest is not None and latest.op == "cancel" else None


def describe_canceller(run: ShowForm, *, in_group: bool = False) -> str | None:
    """Return a sentence on who cancelled a run, and why; None if nobody did. A group's has no time, so runs can share it."""
    if (event := find_cancellation(run)) is None:
        return "It was cancelled; its events no longer show by whom." if run.state == "Cancelled" else None
    when = "" if in_group else f" at {event.at}"
    if event.evidence:
        return f'Cancelled by {event.actor}{when}: "{_without_backticks(event.evidence)}".'
    return f"Cancelled by {event.actor}{when}: {event.why or 'no reason was given'}."


def _without_backticks(text: str) -> str:
    """Backticks would present a user's text as a suggested command."""
    return text.replace("`", "'")


def describe_awaited(run_id: str) -> str:
    """Return why work cannot be run while it has `awaits_run`."""
    return f"Run {run_id} has the same parameters and is unfinished, so wait for its result."


def cited_run_ids(reasons: Iterable[ReasonForm]) -> list[str]:
    """Return the other runs that a caution names."""
    return list(dict.fromkeys(each.run_id for each in reasons if each.run_id))


def describe_parameters(cited: ShowForm) -> str | None:
    """Return a sentence by which to tell a manual run's work from other work; None if it has no visible parameters."""
    assignments = parameter_assignments(cited) if is_manual(cited) else []
    return f"Run {cited.run_id} has {_without_backticks(' '.join(assignments))}." if assignments else None


def needed_override(run: ShowForm) -> str | None:
    """Return the flag that a rerun needs, and for which no answer stands."""
    if run.endpoint:
        return None
    if may_be_complete(run) or run.repeats:
        return "--succeeded"
    return "--force" if run.restored else None


def describe_period(run: ShowForm) -> str | None:
    """Return a sentence on who holds a run's period, if that is why it was skipped or cannot run."""
    period = run.period
    return as_sentence(period.summary) if period and period.summary and (period.is_blocked or period.verdict) else None


def is_blocked_by_period(run: ShowForm) -> bool:
    """Return whether a rerun would get no permit, because another run holds its period or may have."""
    return bool(run.period and run.period.is_blocked)


def describe_evidence(run: ShowForm) -> list[str]:
    """Return the evidence for its verdict, and then what else a rerun would do that the person may not expect."""
    partly = [_describe_partly_done(each) for each in run.events if each.op == PARTLY_DONE]
    is_unexplained = may_be_complete(run) and run.verdict != SUCCEEDED
    dependants = run.dependants or ()
    return [
        *partly,
        *["Its worker reported that the work may be complete."] * is_unexplained,
        *(each.text for each in run.assessment.reasons if each.text and not (partly and each.code == PARTLY_DONE)),
        *map(as_sentence, [*describe_starts(dependants), *describe_warnings(dependants)]),
    ]


def _describe_partly_done(event: EventForm) -> str:
    words = f': "{_without_backticks(event.evidence)}"' if event.evidence else ""
    return f"It was reported as partly done by {event.actor} at {event.at}{words}."


def rerun_body(run_ids: Sequence[str], mark: str | None, *, current: bool = False) -> RerunBatchBody:
    """Build the rerun of runs for which a person has answered, so that each is included as in a single rerun.

    Unlike a single rerun, a batch passes over a run that a colleague has resolved.
    """
    return RerunBatchBody(list(run_ids), permanent=True, may_have_run=True, current=current, mark=mark)


def as_sentence(clause: str) -> str:
    return f"{clause[:1].upper()}{clause[1:].removesuffix('.')}."
