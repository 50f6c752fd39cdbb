"""The question "Was it done?", as the console and `fencepost recover` ask it: what to show, and what to send."""

import json
from collections.abc import Sequence

from msgspec.structs import replace

from fencepost.client.records import may_be_complete
from fencepost.client.rerun_dependants import describe_starts, describe_warnings
from fencepost.models.bulk import RerunBatchBody
from fencepost.models.jobs import JobForm
from fencepost.models.reason_codes import CODES
from fencepost.models.reason_text import describe_reasons
from fencepost.models.reasons import ReasonForm
from fencepost.models.runs import ShowForm


def version_of(run: ShowForm) -> str:
    """Identify what an answer is about. A rerun that launches changes it, even if the run has the same state again."""
    return str(max((attempt.n for attempt in run.attempts), default=0))


def describe_call(job: JobForm | None) -> str:
    """Return a job's task, with its arguments if the user may read them; empty for other work."""
    if job is None or job.call is None:
        return (job and job.task) or ""
    return f"{job.task} {json.dumps(job.call.args, ensure_ascii=False)}"


def needed_override(run: ShowForm) -> str | None:
    """Return the flag that a rerun needs, and for which no answer stands."""
    if run.endpoint:
        return None
    if may_be_complete(run):
        return "--succeeded"
    return "--force" if run.restored else None


def describe_period(run: ShowForm) -> str | None:
    """Return a sentence on who holds a run's period, if that is why it was skipped or cannot run."""
    period = run.period
    return as_sentence(period.summary) if period and period.summary and (period.is_blocked or period.verdict) else None


def is_blocked_by_period(run: ShowForm) -> bool:
    """Return whether a rerun would get no permit, because another run holds its period or may have."""
    return bool(run.period and run.period.is_blocked)


def describe_doubts(run: ShowForm) -> list[str]:
    """Return sentences on the reports that a person needs for any answer."""
    applies = {
        "Its worker reported that the work may be complete.": may_be_complete(run),
        "It may have run again after the backup that was restored.": run.restored,
    }
    return [sentence for sentence, is_true in applies.items() if is_true]


def describe_rerun(run: ShowForm, *, in_group: bool = False) -> list[str]:
    """Return sentences on what a rerun would do that the person may not expect, beginning with its caution."""
    dependants = run.dependants or ()
    sentences = list(map(as_sentence, [*describe_starts(dependants), *describe_warnings(dependants)]))
    reasons = [text for each in run.reasons or () if (text := word_for_group(each) if in_group else each.text)]
    if run.caution and not reasons:  # from an older voter
        reasons = [run.caution]
    return [*reasons, *sentences]


def word_for_group(reason: ReasonForm) -> str | None:
    """Leave out how long an attempt ran, so that hundreds of runs can share one sentence."""
    if reason.attempt is None or reason.duration_s is None or reason.code not in CODES:
        return reason.text
    return describe_reasons([replace(reason, duration_s=None, text=None)])


def rerun_body(run_ids: Sequence[str], mark: str | None, *, current: bool = False) -> RerunBatchBody:
    """Build the rerun of runs for which a person has answered, so that each is included as in a single rerun.

    Unlike a single rerun, a batch passes over a run that a colleague has resolved.
    """
    return RerunBatchBody(list(run_ids), permanent=True, may_have_run=True, current=current, mark=mark)


def as_sentence(clause: str) -> str:
    return f"{clause[:1].upper()}{clause[1:].removesuffix('.')}."
